/** Users wait for whatever a command loads at its start, and an idle agent keeps it in memory for weeks. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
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

test.each([
  ['plugin/main.ts', []],
  ['plugin/commands/program.ts', ['commander']],
])('%s loads only the packages that parse the command line and measure text', (source, expected) => {
  const measuresText = /ansi|width|^cli-truncate$/;
  expect(packagesLoadedWith(source).filter((name) => !measuresText.test(name))).toEqual(expected);
});

test('the Kubernetes client is a module of its own, without the libraries of the methods that we never call', () => {
  const packages = packagesLoadedWith('plugin/connect/kubeconfig/client-node.ts');
  expect(packages).toContain('@kubernetes/client-node');
  expect(packages.filter((name) => ['undici', 'js-yaml', 'openid-client'].includes(name))).toEqual([]);
});

test('the built Kubernetes client still sets up proxies and the credentials of auth providers', () => {
  const file = modules.find(({ source }) => source === 'plugin/connect/kubeconfig/client-node.ts')?.file ?? '';
  const script = `
    const { ClientConfig } = await import(process.argv[1]);
    for (const [proxyUrl, name] of [[undefined, 'azure'], ['http://127.0.0.1:1', 'gcp'], ['socks5://127.0.0.1:1', 'gcp']]) {
      const [config, options] = [new ClientConfig(), {}];
      const authProvider = { name, config: { 'access-token': name, expiry: '2999-01-01T00:00:00Z' } };
      config.loadFromClusterAndUser({ name: 'a', server: 'https://127.0.0.1:1', proxyUrl }, { name: 'a', authProvider });
      await config.applyToHTTPSOptions(options);
      console.log(options.agent.constructor.name.replace(/^_|\\d+$/g, ''), options.headers.Authorization);
    }`;
  const args = ['--input-type=module', '--eval', script, pathToFileURL(join(programFolder, 'modules', file)).href];
  expect(execFileSync(process.execPath, args, { encoding: 'utf8' }).trim().split('\n')).toEqual([
    'Agent Bearer azure',
    'HttpsProxyAgent Bearer gcp',
    'SocksProxyAgent Bearer gcp',
  ]);
});

test('the notices name every bundled package with its licence', () => {
  const notices = readFileSync(join(programFolder, 'THIRD-PARTY-NOTICES'), 'utf8');
  const named = new Set([...notices.matchAll(/^(\S+) \d\S* \(.+\)$/gm)].map(([, name]) => name));
  expect(modules.flatMap(({ packages }) => packages).filter((name) => !named.has(name))).toEqual([]);
});
