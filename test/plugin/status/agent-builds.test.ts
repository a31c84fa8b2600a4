import { expect, test } from '@jest/globals';
import { upgradeAgentsAdvice, upgradePluginAdvice } from '../../../core/versions/upgrade-advice.ts';
import { assessStatus } from '../../../plugin/status/assess.ts';
import { asText } from '../../support/local/as-text.ts';
import { inspected, membersOf, nodesNamed } from './cluster.ts';

const three = nodesNamed(['cp1', 'cp2', 'cp3']);

test.each([
  ['0.1.0', 'older', String(upgradeAgentsAdvice)],
  ['0.1.0+3.bbbb', 'newer', upgradePluginAdvice],
])("reports an agent of build %s, although its pod has the plugin's version", (build, order, next) => {
  const cluster = inspected(membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower']), three);
  const { document } = assessStatus({
    ...cluster,
    pluginVersion: '0.1.0+2.aaaa',
    agentBuilds: new Map([['cp2', build]]),
  });
  expect(asText(document.problems)).toEqual([
    { node: 'cp2', what: `the agent (${build}) is ${order} than this plugin (0.1.0+2.aaaa)`, next },
  ]);
});

test("goes by an older pod's label only if the agent has not reported its build", () => {
  const pluginVersion = '0.2.0+1.aaaa';
  const { document } = assessStatus({
    ...inspected(membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower']), three),
    pluginVersion,
    agentBuilds: new Map([
      ['cp1', pluginVersion],
      ['cp2', '0.1.0+2.bbbb'],
    ]),
  });
  expect(document.agents.otherVersion).toEqual(['cp2', 'cp3']);
  expect(document.members.map(({ agent }) => agent?.version)).toEqual(['0.2.0', '0.1.0', '0.1.0']);
});
