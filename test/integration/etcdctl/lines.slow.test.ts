/**
 * Runs each line through the real tools and through `kubectl etcd`, against three etcds that require client certificates.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { fillKeys, lines, linesWithoutQuorum, type Line } from './lines.ts';
import {
  initialClusterOf,
  makeOpenFolder,
  makeOpenPki,
  outputOf,
  planMembers,
  runLine,
  startMembers,
} from './stage.ts';

jest.setTimeout(90_000);

const stack = new AsyncDisposableStack();
let [tools, work, clusterName] = ['', '', ''];
let etcds: readonly ChildProcess[];
let placeholders: Record<string, string>;
/** The placeholders, and etcdctl's own variables. */
let allVariables: Record<string, string>;

const real = (line: string, cwd = work) => outputOf(line, { tools, cwd, variables: allVariables });

beforeAll(async () => {
  tools = await directoryOfEtcd('3.5');
  work = makeOpenFolder('/tmp/ke-lines-');
  stack.defer(() => rmSync(work, { recursive: true, force: true }));
  const pki = join(work, 'pki');
  const members = await planMembers(3, 'https');
  const flags = [`--initial-cluster=${initialClusterOf(members)}`, ...makeOpenPki(pki)];
  etcds = await startMembers(members, { tools, cwd: work, flags }, stack);
  const urls = members.map(({ clientUrl }) => clientUrl);
  const [endpoint = ''] = urls;
  const [ca, cert, key] = [`${pki}/ca.crt`, `${pki}/healthcheck-client.crt`, `${pki}/healthcheck-client.key`];
  placeholders = {
    TOOLS: tools,
    PKI: pki,
    ENDPOINT: endpoint,
    ENDPOINTS: urls.join(),
    CLOSED: `https://127.0.0.1:${await freePort()}`,
    SNAPSHOT: join(work, 'snapshot.db'),
  };
  allVariables = {
    ...placeholders,
    ETCDCTL_ENDPOINTS: endpoint,
    ETCDCTL_CACERT: ca,
    ETCDCTL_CERT: cert,
    ETCDCTL_KEY: key,
  };
  await real(`${fillKeys}; etcdctl snapshot save $SNAPSHOT`);
  const status = await outputOf('etcdctl status -o json', { tools: undefined, cwd: work, variables: allVariables });
  clusterName = /"name": "([^"]+)"/.exec(status)?.[1] ?? '';
});
afterAll(() => stack.disposeAsync());

/** etcdctl can't raise an alarm, so use etcd's JSON gateway. */
async function raiseAlarm(): Promise<void> {
  const [, memberID] = /"member_id":(\d+)/.exec(await real('etcdctl endpoint status -w json')) ?? [];
  const [ca, cert, key] = ['CACERT', 'CERT', 'KEY'].map((name) => readFileSync(allVariables[`ETCDCTL_${name}`] ?? ''));
  const call = request(`${placeholders['ENDPOINT']}/v3/maintenance/alarm`, {
    method: 'POST',
    agent: false,
    ca,
    cert,
    key,
  });
  call.end(JSON.stringify({ action: 'ACTIVATE', alarm: 'NOSPACE', memberID }));
  const [response] = (await once(call, 'response')) as [IncomingMessage];
  expect(await text(response)).toContain('NOSPACE');
}

async function play({ line, before, hasAlarm, output, effect, confirms, fails }: Line, who: 'theirs' | 'ours') {
  const cwd = makeOpenFolder(join(work, `${who}-`));
  if (before !== undefined) await real(before, cwd);
  if (hasAlarm === true) await raiseAlarm();
  const consent = who === 'ours' && confirms === true ? ` --yes --cluster-name ${clusterName}` : '';
  // etcdctl refuses a flag whose variable is set too.
  const variables = line.includes('--endpoints') ? placeholders : allVariables;
  const { code, stdout, stderr } = await runLine(line + consent, {
    tools: who === 'ours' ? undefined : tools,
    cwd,
    variables,
  });
  expect({ who, stderr, succeeds: code === 0 }).toEqual({ who, stderr, succeeds: fails !== true });
  expect(stderr).not.toMatch(/a bug in|unknown (?:option|flag|command)/);
  const effectText = effect && (await real(effect[0], cwd));
  if (effect !== undefined) expect({ who, effectText }).toEqual({ who, effectText: expect.stringMatching(effect[1]) });
  return { output: output?.(stdout), effect: effectText };
}

async function compare(line: Line): Promise<void> {
  const theirsBefore = await play(line, 'theirs');
  const ours = await play(line, 'ours');
  if (JSON.stringify(ours) === JSON.stringify(theirsBefore)) return;
  // etcd's figures may have changed between the two runs, after an election or a delayed commit.
  expect(ours).toEqual(await play(line, 'theirs'));
}

test.each(lines)('$line', compare);

test.each(linesWithoutQuorum)('without quorum: $line', async (line) => {
  for (const etcd of etcds.slice(1)) etcd.kill('SIGKILL');
  await compare(line);
});
