/**
 * Sends requests under every role to real agents: directly, forwarded and fanned out. All must agree. Tries the routes
 * that hide secrets, and with `--all` every route.
 */
import { describe, expect, test } from '@jest/globals';
import { createCipheriv, randomBytes } from 'node:crypto';
import { cpSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { zstdDecompressSync } from 'node:zlib';
import { sendPeerRequest } from '../../agent/access/peers.ts';
import { issueCertificate, generatePemKeyPair } from '../../core/cluster/access/certificates.ts';
import type { DialCredentials } from '../../core/cluster/access/dial.ts';
import type { FanOutReply } from '../../core/cluster/access/messages.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { allEndpoints } from '../../core/api/routes/all.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { forwardingApi, forwardedTo } from '../../core/api/routes/forwarding.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { keyApi } from '../../core/api/routes/keys.ts';
import { facts } from '../../core/api/facts.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { askAnyAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { agentPaths, rawGet } from '../support/local/raw-endpoints.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { everything, testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

const roles = ['read-only', 'backup', 'admin'] as const;
type Role = (typeof roles)[number];

const secrets = {
  webhook: 'token-of-the-webhook',
  password: 'password-in-a-secret',
  storeKey: 'key-of-the-store',
  privateKey: 'PRIVATE KEY',
};
const secretKey = '/registry/secrets/default/db';
const forwardedPath = (node: string, target: string) => forwardedTo(node, rawGet(target)).target;
const paths = agentPaths.filter((path) => !path.endsWith('/'));
const revealing = [accessApi.state.path, scheduleApi.list.path, `/v1/range?values=true&key=${secretKey}`];
const targets = everything ? [...paths, ...revealing, '/v1/operations/r-2345/file'] : revealing;

let work: string;
let cluster: LocalCluster;

useLocalCluster({ members: 2, tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  mkdirSync(join(work, 'store'));
  await storeEncryptedSecret();
  writeFileSync(join(work, 'aws'), `[default]\naws_access_key_id=id\naws_secret_access_key=${secrets.storeKey}\n`, {
    mode: 0o600,
  });
  for (const line of [
    `store add s3 s3://etcd/a --endpoint http://127.0.0.1:${await freePort()} --region r --credentials-file aws --no-encryption`,
    `store add nas node://${work}/store --no-encryption`,
    `schedule set main --every 1d --store nas --suspend --notify http://127.0.0.1:${await freePort()}/${secrets.webhook}`,
    ...roles.map((role) => `access save ${role}.json --name ${role} --role ${role}`),
  ]) {
    expectCode(await runPlugin(line.split(' '), { environment: { ...cluster.environment, HOME: work }, cwd: work }), 0);
  }
});

/** Stores a Secret that is encrypted at rest, and gives n2 an API server manifest that leads to the key. */
async function storeEncryptedSecret(): Promise<void> {
  const [key, iv] = [randomBytes(32), randomBytes(16)];
  const root = join(work, 'root');
  const providers = [{ aescbc: { keys: [{ name: 'k1', secret: key.toString('base64') }] } }];
  const container = {
    name: 'kube-apiserver',
    command: ['kube-apiserver', '--encryption-provider-config=/etc/kubernetes/encryption.yaml'],
    volumeMounts: [{ name: 'etc', mountPath: '/etc/kubernetes' }],
  };
  const spec = { containers: [container], volumes: [{ name: 'etc', hostPath: { path: '/etc/kubernetes' } }] };
  mkdirSync(join(root, 'etc/kubernetes/manifests'), { recursive: true });
  writeFileSync(
    join(root, 'etc/kubernetes/encryption.yaml'),
    JSON.stringify({ kind: 'EncryptionConfiguration', resources: [{ resources: ['secrets'], providers }] }),
  );
  writeFileSync(
    join(root, 'etc/kubernetes/manifests/kube-apiserver.yaml'),
    JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'kube-apiserver' }, spec }),
  );
  const description = join(cluster.member('n2').directory, 'etcd.json');
  cpSync(description, join(root, description));
  const cipher = createCipheriv('aes-256-cbc', key, iv);
  const value = [Buffer.from('k8s:enc:aescbc:v1:k1:'), iv, cipher.update(secrets.password), cipher.final()];
  const body = JSON.stringify({ key: btoa(secretKey), value: Buffer.concat(value).toString('base64') });
  await fetch(`${cluster.member('n2').clientUrl}/v3/kv/put`, { method: 'POST', body });
  await cluster.killAgent('n2');
  await cluster.restartAgent('n2', { KUBECTL_ETCD_HOST_ROOT: root });
}

interface Answer {
  /** `answered`, or the reason of the failure. */
  readonly outcome: string;
  readonly text: string;
  readonly isJson: boolean;
}

async function ask(role: Role | 'agent', node: string, path: string, method = 'GET', json?: unknown): Promise<Answer> {
  const credentials = JSON.parse(readFileSync(join(work, `${role}.json`), 'utf8')) as DialCredentials;
  const target = { node, addresses: ['127.0.0.1'], port: cluster.member(node).agentPort };
  const done = new AbortController();
  const signal = AbortSignal.any([done.signal, AbortSignal.timeout(60_000)]);
  const sent = json === undefined ? {} : { body: Buffer.from(JSON.stringify(json)) };
  const { status, headers, bytes } = await sendPeerRequest({ target, credentials, method, path, signal, ...sent });
  // A watch never ends.
  if (status === 200 && path.endsWith(keyApi.watch.path)) {
    done.abort();
    return { outcome: 'answered', text: '', isJson: false };
  }
  const chunks: Buffer[] = [];
  for await (const chunk of bytes) chunks.push(Buffer.from(chunk));
  const body = Buffer.concat(chunks);
  // Keys and values arrive in compressed blocks.
  const block = path.includes('/v1/range') ? body.indexOf(Buffer.from('28b52ffd', 'hex')) : -1;
  const text = (block < 0 ? body : zstdDecompressSync(body.subarray(block))).toString();
  const outcome = status === 200 ? 'answered' : (JSON.parse(text) as { reason: string }).reason;
  return { outcome, text, isJson: headers['content-type'] === 'application/json' };
}

function revealedIn(text: string): string[] {
  return Object.entries(secrets).flatMap(([name, marker]) =>
    [marker, btoa(marker)].some((form) => text.includes(form)) ? [name] : [],
  );
}

test('an agent that forwards under its own certificate gets no secrets', async () => {
  const socket = await connectByAccessFile(cluster.socketAccessFile, AbortSignal.timeout(30_000));
  const asked = accessApi.getAuthority.request();
  const authority = await askAnyAgent(socket, asked, AbortSignal.timeout(30_000));
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({ authority, publicKey, role: 'agent', name: 'n1' });
  writeFileSync(join(work, 'agent.json'), JSON.stringify({ authority: authority.certificate, certificate, key }));
  for (const target of revealing) {
    const { outcome, text } = await ask('agent', 'n2', target);
    expect({ target, outcome, revealed: revealedIn(text) }).toEqual({ target, outcome: 'answered', revealed: [] });
    expect(revealedIn((await ask('agent', 'n1', forwardedPath('n2', target))).text)).toEqual([]);
  }
});

/** What an endpoint needs in order to answer. The test below fails for a new endpoint that needs more than a path. */
const requests: readonly AgentRequest[] = [
  rawGet(`${agentApi.range.path}?values=true&key=${secretKey}`),
  inspectionApi.facts.request({ query: { names: Object.keys(facts) } }),
  keyApi.history.request({ body: { source: 'database', etcdPrefix: '/registry', patterns: [{}] } }),
  rawGet('/v1/hash?revision=2'),
  scheduleApi.run.request({ body: { schedule: 'main' } }),
  backupApi.compare.request({ body: {} }),
];
/** Needs a stopped etcd. */
const unanswerable: readonly string[] = [agentApi.snapshotOfStopped.path];

test.each(roles)(
  'an endpoint that lower roles may call gives secrets only to admins, whatever its method: %s',
  async (role) => {
    const endpoints = allEndpoints.filter(
      (endpoint) => endpoint.role === 'read-only' || (endpoint.role === 'backup' && role !== 'read-only'),
    );
    const revealed: string[] = [];
    const unanswered: string[] = [];
    for (const { method, path } of endpoints) {
      const { target, json } = requests.find(({ target }) => target.split('?')[0] === path) ?? rawGet(path);
      const { outcome, text } = await ask(role, 'n2', target, method, json);
      if (outcome !== 'answered' && !unanswerable.includes(path)) unanswered.push(`${path}: ${text}`);
      revealed.push(...revealedIn(text).map((secret) => `${path}: ${secret}`));
    }
    expect(unanswered).toEqual([]);
    // The replies to the admin prove that the secrets exist.
    const forAdmins = ['/v1/range: password', '/v1/changes: password', '/v1/schedules: webhook'];
    expect(revealed).toEqual(role === 'admin' ? expect.arrayContaining(forAdmins) : []);
  },
  120_000,
);

test("marks the backup role's backup as extra, so that it can't push others out of retention", async () => {
  const store = join(work, 'store');
  const manifests = () => globSync('**/*.json', { cwd: store });
  const before = manifests();
  const { target, json } = scheduleApi.run.request({ body: { schedule: 'main' } });
  await ask('backup', 'n1', target, 'POST', json);
  const added = manifests().filter((name) => !before.includes(name));
  expect(added.map((name) => JSON.parse(readFileSync(join(store, name), 'utf8')) as unknown)).toMatchObject([
    { schedule: { name: 'main', extra: true } },
  ]);
}, 60_000);

test("only an admin's access file holds the stores' secrets", () => {
  const withKey = roles.filter((role) => readFileSync(join(work, `${role}.json`), 'utf8').includes(secrets.storeKey));
  expect(withKey).toEqual(['admin']);
});

test.each(['read-only', 'backup'] as const)('checks the role %s again for each fact', async (role) => {
  const { target } = inspectionApi.facts.request({ query: { names: ['state'] } });
  expect(JSON.parse((await ask(role, 'n2', target)).text)).toMatchObject({ why: { reason: 'role-forbids' } });
});

describe.each(roles)('with the role %s', (role) => {
  test('a forwarded or fanned-out GET gets the same outcome and secrets as a direct one', async () => {
    const revealed = new Set<string>();
    for (const target of targets) {
      // One at a time: some routes refuse concurrent requests.
      const direct = await ask(role, 'n2', target);
      const forwarded = [await ask(role, 'n1', forwardedPath('n2', target))];
      if (everything) forwarded.push(await ask(role, 'n2', forwardedPath('n1', forwardedPath('n2', target))));
      const fanned = await ask(role, 'n1', forwardingApi.toAll.path + target.slice(1));
      const expected = { target, outcome: direct.outcome, revealed: revealedIn(direct.text) };
      for (const { outcome, text } of forwarded) {
        expect({ target, outcome, revealed: revealedIn(text) }).toEqual(expected);
      }
      // A fan-out fails if its own node does, and only n2 has an API server's manifest.
      const own = await ask(role, 'n1', target);
      if ([direct, own].every(({ outcome }) => outcome === 'answered') && direct.isJson) {
        expect({ target, outcome: fanned.outcome }).toEqual({ target, outcome: 'answered' });
        const { answers } = JSON.parse(fanned.text) as FanOutReply;
        expect(answers.map(({ node }) => node)).toContain('n1');
        expect({ ...expected, revealed: revealedIn(fanned.text) }).toEqual(expected);
      } else expect({ target, revealed: revealedIn(fanned.text) }).toEqual({ target, revealed: [] });
      for (const name of expected.revealed) revealed.add(name);
    }
    const forAdmins = everything ? ['password', 'storeKey', 'webhook'] : ['password', 'webhook'];
    expect([...revealed].sort()).toEqual(role === 'admin' ? forAdmins : []);
  }, 120_000);

  testAll(
    'no other method is forwarded or fanned out',
    async () => {
      const outcomes = new Set<string>();
      for (const method of ['POST', 'PUT', 'DELETE']) {
        for (const path of paths) {
          const ways = [forwardedPath('n1', path), forwardedPath('n2', path), forwardingApi.toAll.path + path.slice(1)];
          for (const { outcome } of await Promise.all(ways.map((way) => ask(role, 'n1', way, method)))) {
            outcomes.add(outcome);
          }
        }
      }
      expect(['role-forbids', 'unknown-request']).toEqual(expect.arrayContaining([...outcomes]));
    },
    120_000,
  );
});
