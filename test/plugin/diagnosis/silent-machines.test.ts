/** Tests what doctor says while machines are off, before and after a recovery. */
import { describe, expect, test } from '@jest/globals';
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import type { Message } from '../../../core/base/errors/advice.ts';
import { type Cluster, clusterOf } from '../../../plugin/cluster/cluster.ts';
import { renderDiagnosis } from '../../../plugin/commands/doctor/view.ts';
import { noLoginFailure } from '../../../plugin/deliver/machines/connect.ts';
import { fitAdvice } from '../../../plugin/report/running-command.ts';
import { diagnose } from './checked.ts';
import { found, inDays, inspected, member } from './inspections.ts';

describe('with two of three machines off and no agents', () => {
  const unknownNodes = [1, 2, 3].map((number) => ({
    name: `cp${number}`,
    addresses: [],
    destination: `root@10.99.0.1${number}`,
    why: `cannot reach root@10.99.0.1${number} by SSH: no answer`,
  }));
  const failures = unknownNodes.slice(1).map((node) => noLoginFailure(node, { nodes: [], unknownNodes }));
  const ssh = ['--ssh', unknownNodes.map(({ destination }) => destination).join()] as const;
  const layOut = (message: Message) => String(fitAdvice(message, { args: ['doctor', ...ssh], connection: [ssh] }));
  const { diagnosis } = diagnose(
    inspected([{ member: member(0, undefined, { leader: '0', readMs: undefined }) }, ...failures]),
  );

  test('even the shortest report says why each machine is listed', () => {
    const neverFits = () => 'row\n'.repeat(30);
    expect(String(renderDiagnosis(diagnosis, { format: 'table', layOut: neverFits }))).toMatch(
      /cp2: cannot log in.*\n +cp3: cannot log in/,
    );
  });

  test('does not call the cause unknown', () => {
    expect(String(renderDiagnosis(diagnosis, { format: 'table' }))).not.toContain('the cause is unknown');
  });

  test('says once to run the command again', () => {
    expect(layOut(renderDiagnosis(diagnosis, { format: 'table' }))).toContain(
      '. if the node is up, then on a machine with SSH access to it: run this command again\n',
    );
  });
});

describe('after a recovery that left cp3 out', () => {
  function recovered(names: string[], cp3?: { readonly removed?: boolean }): Cluster {
    const record = (name: string) => ({ version: 1, name, addresses: [], port: 2378 });
    const nodes = [...names.map(record), ...(cp3 === undefined ? [] : [{ ...record('cp3'), ...cp3 }])];
    const fences = [{ node: 'cp3', operation: 'v-1', at: inDays(0), by: 'test' }];
    const register = { nodes, fences, certificates: [], revocations: [] };
    const access: AccessState = { node: 'cp1', listening: true, reached: ['cp3'], register };
    const cluster = inspected(
      names.map((_, at) => ({ member: member(at, names) })),
      { ofNodes: [{ access }] },
    );
    return clusterOf({ ...cluster, nodes: cluster.nodes.slice(0, names.length) });
  }

  test.each([
    [
      'without an agent',
      undefined,
      /^switch cp3 on while any other left-out node stays off.* doctor --fix --ssh root@cp1,root@cp3$/,
    ],
    ['with an agent', {}, /^switch cp3 on or reconnect it.* doctor --fix$/],
  ])('advises bringing back cp3 %s before adding a node', (_, cp3, firstStep) => {
    expect(found(recovered(['cp1', 'cp2'], cp3), 'even-number').commands).toEqual([
      expect.stringMatching(firstStep),
      expect.stringMatching(/^if cp3 is gone for good, add a control-plane node/),
      'if cp3 is gone for good: kubectl etcd member add NODE',
    ]);
  });

  test('does not advise bringing back a retired machine', () => {
    const { commands } = found(recovered(['cp1', 'cp2'], { removed: true }), 'even-number');
    expect(commands.join()).not.toContain('cp3');
  });

  test('counts a single member in the headline', () => {
    const { diagnosis } = diagnose(recovered(['cp1']));
    expect(String(renderDiagnosis({ ...diagnosis, findings: [] }, { format: 'table' }))).toContain(
      'no problems found (1 voting member)',
    );
  });
});
