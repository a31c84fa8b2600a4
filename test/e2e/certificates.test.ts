import { afterAll, afterEach, beforeAll, describe, expect, test } from '@jest/globals';
import { testAll } from '../local/tier.ts';
import { expiredCertificate } from './expired-certificate.ts';
import { movedAside, replaced } from './injuries.ts';
import { caseTimeoutMs, openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { expectCode } from '../local/expect-code.ts';

const folder = '/etc/kubernetes/pki/etcd';
const clientPairs = [
  `${folder}/healthcheck-client.crt`,
  '/etc/kubernetes/pki/apiserver-etcd-client.crt',
  `${folder}/peer.crt`,
];
const node = 'cp2';

/** The agent rereads certificates for every request, while etcd's open connections keep the old ones. */
describe('etcd certificates on a node', () => {
  let stage: Stage;
  beforeAll(async () => (stage = await openStage()), caseTimeoutMs);
  afterAll(() => stage.close());
  afterEach(() => stage.lab.untilHealthy({ timeoutMs: 60_000 }), caseTimeoutMs);

  const saveFails = async () => {
    const ran = await stage.plugin(['snapshot', 'save', 'c.db', '--from', node]);
    expect({ code: ran.code, stdout: ran.stdout }).toEqual({ code: 1, stdout: '' });
    expect(ran.stderr).toMatch(/^ {2}next +(?:on the node: |kubectl etcd certs check)/m);
    return ran.stderr;
  };

  test(
    'reports an expired server certificate with file and date; status still shows the other members',
    async () => {
      const content = await expiredCertificate(stage, { node, path: `${folder}/server.crt` });
      await using _ = await replaced(stage, { node, path: `${folder}/server.crt`, content });
      const stderr = await saveFails();
      expect(stderr).toContain(`error: the certificate ${folder}/server.crt has expired\n  node  cp2\n`);
      expect(stderr).toMatch(/why +it was valid until 2020-12-31T00:00:00Z/);
      const { document, code } = await stage.status();
      // etcd rereads its certificate for every new connection, so the other agents see the expired one.
      expect({ code, healthy: document.quorum?.healthy }).toEqual({ code: 3, healthy: 2 });
      expect(document.members.find((member) => member.node === node)?.status).toMatch(/certificate has expired/);
    },
    caseTimeoutMs,
  );

  test(
    'falls back to another client certificate when the health-check certificate is missing',
    async () => {
      await using _ = await movedAside(stage, node, `${folder}/healthcheck-client.crt`);
      expectCode(await stage.plugin(['snapshot', 'save', 'next-pair.db', '--from', node]), 0);
    },
    caseTimeoutMs,
  );

  testAll(
    'falls back to another client certificate when the health-check certificate has expired',
    async () => {
      const path = `${folder}/healthcheck-client.crt`;
      await using _ = await replaced(stage, { node, path, content: await expiredCertificate(stage, { node, path }) });
      expectCode(await stage.plugin(['snapshot', 'save', 'expired-pair.db', '--from', node]), 0);
    },
    caseTimeoutMs,
  );

  testAll(
    'names the first client certificate and its expiry date when none is usable',
    async () => {
      await using injuries = new AsyncDisposableStack();
      for (const path of clientPairs)
        injuries.use(await replaced(stage, { node, path, content: await expiredCertificate(stage, { node, path }) }));
      injuries.use(await movedAside(stage, node, `${folder}/server.key`));
      const stderr = await saveFails();
      expect(stderr).toContain(`error: the certificate ${folder}/healthcheck-client.crt has expired\n  node  cp2\n`);
      expect(stderr).toContain('it was valid until 2020-12-31T00:00:00Z');
    },
    caseTimeoutMs,
  );

  test(
    'reports an invalid certificate file and a missing CA',
    async () => {
      {
        await using _ = await replaced(stage, { node, path: `${folder}/server.crt`, content: 'garbage' });
        expect(await saveFails()).toMatch(
          /error: cannot use \/etc\/kubernetes\/pki\/etcd\/server\.crt\n {2}node {2}cp2\n {2}why {3}it contains no certificate/,
        );
      }
      await using _ = await movedAside(stage, node, `${folder}/ca.crt`);
      expect(await saveFails()).toContain(`cannot use ${folder}/ca.crt`);
    },
    caseTimeoutMs,
  );
});
