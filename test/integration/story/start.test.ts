/** Users wait for whatever a command loads at its start, and an idle agent keeps it in memory for weeks. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { builtModules, programFolder } from './built-modules.ts';

const large =
  /^(?:@kubernetes\/client-node|@aws-sdk\/|@smithy\/|@azure\/|@google-cloud\/|google-auth-library$|ssh2$|etcd3$)/;
const modules = builtModules();

/** The packages in the module built from `source` and in all modules that it imports statically. */
function packagesLoadedWith(source: string): string[] {
  const loaded = new Set(modules.filter((module) => module.source === source));
  if (loaded.size === 0) throw new Error(`no module starts at ${source}: is it still imported dynamically?`);
  for (const { imports } of loaded) for (const module of modules) if (imports.includes(module.file)) loaded.add(module);
  return [...new Set([...loaded].flatMap(({ packages }) => packages))].sort();
}

test.each([
  'plugin/status/show.ts',
  'plugin/commands/doctor/run-doctor.ts',
  'plugin/connect/from-kubeconfig.ts',
  'plugin/connect/agent/direct.ts',
  'plugin/deliver/machines/without-agents.ts',
  'plugin/deliver/machines/connect.ts',
  'plugin/backups/save/run-save.ts',
  'plugin/commands/snapshot/run-verify.ts',
  'plugin/commands/restore/run-restore.ts',
  'agent/main.ts',
  'agent/run-agent.ts',
  'agent/install/keeper.ts',
  'agent/http/bridge.ts',
])('%s loads none of the large packages', (source) => {
  expect(packagesLoadedWith(source).filter((name) => large.test(name))).toEqual([]);
});

test.each(['plugin/status/show.ts', 'plugin/commands/doctor/run-doctor.ts'])(
  '%s loads neither the protobuf nor the ASN.1 library',
  (source) => {
    expect(packagesLoadedWith(source).filter((name) => ['protobufjs', 'asn1js'].includes(name))).toEqual([]);
  },
);

test('--help loads only the packages that parse the command line and measure text', () => {
  const measuresText = /ansi|width|^cli-truncate$/;
  expect(packagesLoadedWith('plugin/main.ts').filter((name) => !measuresText.test(name))).toEqual(['commander']);
});

test('the Kubernetes client is a module of its own', () => {
  expect(packagesLoadedWith('plugin/connect/kubeconfig/client-node.ts')).toContain('@kubernetes/client-node');
});

test('the notices name every bundled package with its licence', () => {
  const notices = readFileSync(join(programFolder, 'THIRD-PARTY-NOTICES'), 'utf8');
  const named = new Set([...notices.matchAll(/^(\S+) \d\S* \(.+\)$/gm)].map(([, name]) => name));
  expect(modules.flatMap(({ packages }) => packages).filter((name) => !named.has(name))).toEqual([]);
});
