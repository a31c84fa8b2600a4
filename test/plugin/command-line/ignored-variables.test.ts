import { PassThrough } from 'node:stream';
import { expect, test } from '@jest/globals';
import {
  adviceToUseVariables,
  checkVariables,
  noteOutputVariables,
} from '../../../plugin/command-line/ignored-variables.ts';
import { areMemberUrls } from '../../../plugin/command-line/named-etcd.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import type { RunningCommand } from '../../../plugin/report/running-command.ts';
import { Terminal } from '../../../plugin/report/terminal.ts';

function contextWith(variables: Record<string, string>) {
  const stderr = new PassThrough();
  const terminal = new Terminal({ stdin: new PassThrough(), stdout: new PassThrough(), stderr, env: {} });
  const environment = Object.fromEntries(Object.entries(variables).map(([name, value]) => [`ETCDCTL_${name}`, value]));
  return { stderr, terminal, environment, signal: new AbortController().signal, run: () => Promise.resolve() };
}

const cluster = { name: 'prod' };
const connections = {
  agents: { route: 'api-server', cluster } as ClusterConnection,
  endpoints: { route: 'endpoints', cluster, endpoints: [{ url: 'http://a:1' }] } as unknown as ClusterConnection,
};

test.each<[keyof typeof connections, object, Record<string, string>, string | undefined]>([
  ['agents', {}, { API: '3', ENDPOINTS: '' }, undefined],
  [
    'agents',
    { context: 'prod' },
    { ENDPOINTS: 'b:2', PASSWORD: 'secret' },
    'ETCDCTL_ENDPOINTS, ETCDCTL_PASSWORD; using the cluster prod',
  ],
  ['endpoints', {}, { ENDPOINTS: 'a:1', CACERT: 'ca' }, undefined],
  [
    'endpoints',
    { endpoints: ['a:1'] },
    { DISCOVERY_SRV: 'example' },
    'ETCDCTL_DISCOVERY_SRV; using the cluster prod at http://a:1',
  ],
])('connected to %s with %j and %j, names the ignored variables once', async (route, flags, variables, ignored) => {
  const context = contextWith(variables);
  await checkVariables(connections[route], { flags, context });
  await checkVariables(connections[route], { flags, context });
  expect(String(context.stderr.read() ?? '')).toBe(ignored === undefined ? '' : `Ignoring ${ignored}\n`);
});

test('without a cluster, names only the variables for output', () => {
  const context = contextWith({ ENDPOINTS: 'a:1', WRITE_OUT: 'json' });
  noteOutputVariables(context);
  expect(String(context.stderr.read())).toBe('Ignoring ETCDCTL_WRITE_OUT\n');
});

test('refuses to guess which etcd a DNS record names', async () => {
  const context = contextWith({ DISCOVERY_SRV: 'example' });
  await expect(checkVariables(connections.endpoints, { flags: {}, context })).rejects.toMatchObject({ exit: 2 });
});

test.each([
  ['https://10.0.0.1:2379,https://[fd00::2]:2379', true],
  ['https://localhost:2389', true],
  ['https://10.0.0.1:2383', false],
  ['https://10.0.0.1:2379,https://10.0.0.9:2379', false],
  ['https://127.0.0.1:2383', false],
])('%s leads only to members: %s', async (urls, expected) => {
  const members = [
    { hosts: ['cp1', '10.0.0.1'], port: '2379' },
    { hosts: ['silent', 'fd00::2'], port: undefined },
    { hosts: ['this-machine', '127.0.0.1'], port: '2389' },
  ];
  expect(await areMemberUrls(urls.split(','), members)).toBe(expected);
});

test.each<[string, RunningCommand['connection'], Record<string, string>, string]>([
  ['get x', [], { CACERT: 'ca', USER: 'a:secret' }, 'kubectl etcd get x --endpoints 127.0.0.1:2379'],
  ['get x', [], { ENDPOINTS: 'http://a:secret@b:1' }, '--endpoints URLS'],
  ['put x secret', [], { ENDPOINTS: 'b:1' }, 'add --endpoints b:1'],
  ['get x --token secret', [['--token', 'secret']], { ENDPOINTS: 'b:1' }, '--endpoints b:1 instead of --token'],
])('after `%s` has failed, says how to use the variables, and shows no secret', (line, connection, variables, text) => {
  const context = contextWith(variables);
  context.terminal.runningCommand = { args: line.split(' '), connection };
  const advice = String(adviceToUseVariables(context));
  expect(advice).toContain(text);
  expect(advice).not.toContain('secret');
});
