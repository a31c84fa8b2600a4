import { expect, test } from '@jest/globals';
import { join } from 'node:path';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import { belongsToDaemonSet, removeOwnAgent } from '../../../agent/install/leave-with-daemonset.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { emptyRegistry, type AgentRegistry } from '../../../core/cluster/access/register.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const at = '2026-01-01T00:00:00.000Z';
const cluster = { version: 1, name: 'staging', apiServers: [] };
const stores = [{ version: 1, name: 'main' }];
const certificates = [{ serial: '01', name: 'anna@laptop', issuedAt: at, expiresAt: at, issuedBy: 'cp1' }];
const daemonSet = { acceptedAt: at, last: { id: '', uid: '', counter: 1, digest: '' }, seen: [] };
const rejected = { version: 1, clusterUid: '', otherNames: ['prod'], daemonSet, secrets: {} };
const followed = { ...rejected, inForce: { text: '', hasPki: false, secrets: {} } };

test.each<[agent: string, leaves: boolean, register: Partial<AgentRegistry>, nameInPod: string]>([
  ['that is not enrolled', true, {}, 'staging'],
  ['whose first declaration was rejected', true, { cluster, declaration: rejected }, 'staging'],
  ['that follows the declaration', true, { cluster, stores, certificates, declaration: followed }, 'staging'],
  ['that kustomize has deployed', true, { cluster, stores, declaration: followed }, ''],
  ['whose adoption has failed', false, { cluster, stores, declaration: rejected }, 'staging'],
  ["from install, under another cluster's DaemonSet", false, { cluster, certificates }, 'prod'],
  ["from Helm, under another cluster's DaemonSet", false, { cluster, stores, declaration: followed }, 'prod'],
])('an agent %s leaves with the DaemonSet: %s', (_agent, leaves, register, nameInPod) => {
  expect(belongsToDaemonSet({ ...emptyRegistry, ...register }, nameInPod)).toBe(leaves);
});

test("an agent whose adoption has failed doesn't remove itself either", async () => {
  const state = temporaryFolder();
  await new AccessStateStore(join(state, 'access')).writeAll(createCertificateAuthority({ clusterName: 'staging' }), {
    ...emptyRegistry,
    cluster,
    stores,
    declaration: rejected,
  });
  const configuration = readConfiguration({
    KUBECTL_ETCD_STATE: state,
    KUBECTL_ETCD_SOCKET: join(state, 'agent.sock'),
  });
  expect(await removeOwnAgent(configuration)).toBe(false);
});
