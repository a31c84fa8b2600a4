/**
 * Which objects may go to the kubeconfig's cluster. test/integration/undelete.conda.test.ts has the plain cases on a
 * real API server.
 */
import { expect, jest, test } from '@jest/globals';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { ApiStatusError } from '../../../core/data/kubernetes/api-status.ts';
import * as askAgents from '../../../plugin/connect/agent/ask-agents.ts';
import { apiFailure } from '../../../plugin/connect/kubeconfig/api-failure.ts';
import type { ObjectOrigin } from '../../../plugin/objects/object-origin.ts';
import { manifestOf } from '../repairs/restore/facts.ts';

interface Target {
  readonly name?: string;
  /** The namespaces that the user may read. */
  readonly uids?: Readonly<Record<string, string>>;
  /** The names that the agents know for their cluster. Absent if no agent answers. */
  readonly knownNames?: readonly string[];
  readonly differentCluster?: string;
}

let knownNames: readonly string[] = [];
jest.unstable_mockModule('../../../plugin/connect/agent/ask-agents.ts', () => ({
  ...askAgents,
  askAnyAgent: () => Promise.resolve({ members: [] }),
  askEachAgent: () => {
    const [name, ...formerNames] = knownNames;
    return Promise.resolve(new Map([['cp1', { register: { cluster: { name, formerNames } } }]]));
  },
}));
const { assertOwnCluster } = await import('../../../plugin/objects/object-origin.ts');

const etcd: ObjectOrigin = { title: 'etcd', name: 'prod', uid: 'a', namespace: { name: 'shop', uid: 's' } };
const snapshot = { ...etcd, title: 'prod.db', manifest: manifestOf({ name: 'prod', uid: 'a' }) };
const [different, unknown] = ['different-cluster', 'snapshot-cluster-unknown'];
const other = { 'kube-system': 'b' };

test.each<[what: string, origin: ObjectOrigin, target: Target, reason: string | undefined]>([
  ['the same cluster, without asking an agent', snapshot, { name: 'prod' }, undefined],
  ['a rebuilt cluster that has no agents yet', snapshot, {}, undefined],
  ['a renamed cluster', snapshot, { name: 'eu1', knownNames: ['eu1', 'prod'] }, undefined],
  ['a renamed cluster, with an older access file', etcd, { name: 'eu1', knownNames: ['eu1', 'prod'] }, undefined],
  ['a clone', snapshot, { name: 'copy', knownNames: ['copy'] }, unknown],
  ['a clone whose agents do not answer', snapshot, { name: 'copy' }, unknown],
  ["a clone, with the original's access file", etcd, { name: 'copy', knownNames: ['prod'] }, unknown],
  ['another cluster with the same name', etcd, { name: 'prod', uids: other }, different],
  ['another cluster, if the user names the source', etcd, { uids: other, differentCluster: 'prod' }, undefined],
  ['another cluster, if the user names a third', etcd, { uids: other, differentCluster: 'test' }, different],
  ['their own namespace, for a user who may read only that', snapshot, { uids: { shop: 's' } }, undefined],
  ['another namespace of that name, for such a user', snapshot, { uids: { shop: 't' } }, unknown],
  ['any cluster, from a source without UIDs', { title: 'a.db', name: undefined, uid: undefined }, {}, unknown],
])(
  'objects for %s',
  async (_, origin, { name, uids = { 'kube-system': 'a' }, differentCluster, ...target }, reason) => {
    knownNames = target.knownNames ?? [];
    const api = {
      server: 'https://api',
      discover: () => Promise.resolve({ name, uid: uids['kube-system'] }),
      read: ({ metadata }: { metadata: { name: string } }) =>
        metadata.name in uids
          ? Promise.resolve({ metadata: { uid: uids[metadata.name] } })
          : Promise.reject(apiFailure(new ApiStatusError(403, 'forbidden'), 'get', 'https://api')),
    };
    const open = () =>
      knownNames.length > 0
        ? Promise.resolve({ nodes: [] })
        : Promise.reject(new Failure({ reason: 'agent-unreachable', what: 'no answer' }));
    const input = { flags: { differentCluster }, open, context: {} };
    const result = await catchFailure(assertOwnCluster(origin, api as never, input as never));
    expect(result instanceof Failure ? result.reason : undefined).toBe(reason);
  },
);
