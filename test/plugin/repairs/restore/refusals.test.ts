import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { selectNodes } from '../../../../plugin/repairs/restore/node-selection.ts';
import { requireRestorableNodes, type RestoreInspection } from '../../../../plugin/repairs/restore/refusals.ts';
import { failureOf } from '../../../support/local/failures.ts';
import { manifestOf, prod, snapshotWith, nodeStateOf, test7, without } from './facts.ts';

const cp = (number: number, more: Partial<NodeState> = {}) => nodeStateOf(`cp${number}`, more);
const all = [cp(1), cp(2), cp(3)];

function inspection(more: Partial<RestoreInspection> = {}): RestoreInspection {
  const { nodeStates = all, unreachableNodes = new Map<string, Failure>() } = more;
  const knownNodes = [...nodeStates.map(({ node }) => node), ...unreachableNodes.keys()].map((name) => ({
    name,
    addresses: [],
  }));
  return {
    cluster: prod,
    snapshot: snapshotWith(),
    selection: selectNodes({ nodes: undefined, dead: [] }, { knownNodes, nodeStates }),
    differentCluster: undefined,
    ...more,
    nodeStates,
    unreachableNodes,
  };
}

const refusalOf = (looked: RestoreInspection) => failureOf(() => requireRestorableNodes(looked));

describe('fenced nodes', () => {
  const fenced = [2, 3].map((number) => without(cp(number, { fencedBy: 'r-2345' }), 'status'));
  const gone = new Map([['cp1', new Failure({ reason: 'agent-silent', what: 'it is silent', node: 'cp1' })]]);
  const knownNodes = ['cp1', 'cp2', 'cp3'].map((name) => ({ name, addresses: [] }));
  const asking = (dead: string[]) =>
    inspection({
      nodeStates: fenced,
      unreachableNodes: gone,
      selection: selectNodes({ nodes: ['cp2', 'cp3'], dead }, { knownNodes, nodeStates: fenced }),
    });

  test('are restored when all other nodes are declared dead', () => {
    expect(requireRestorableNodes(asking(['cp1'])).map(({ name }) => name)).toEqual(['cp2', 'cp3']);
  });

  const restoredOf = (nodeStates: NodeState[]) =>
    requireRestorableNodes(inspection({ nodeStates })).map(({ name }) => name);

  test('are left out by default', () => {
    expect(restoredOf([without(cp(1), 'status', 'raft', 'members'), ...fenced])).toEqual(['cp1']);
  });

  test('are refused in --nodes while another node answers or is merely silent', () => {
    expect(refusalOf(asking([])).message).toMatch(/this node is fenced by operation r-2345/);
    const nodeStates = [cp(1), ...fenced];
    const selection = selectNodes({ nodes: ['cp1', 'cp2', 'cp3'], dead: [] }, { knownNodes, nodeStates });
    expect(refusalOf(inspection({ nodeStates, selection })).message).toMatch(/this node is fenced by operation r-2345/);
  });
});

function onLocalhost(nodeState: NodeState): NodeState {
  if (nodeState.etcd === undefined) throw new Error('no etcd');
  return { ...nodeState, etcd: { ...nodeState.etcd, advertisedClientUrls: ['http://localhost:2379'] } };
}

const expired = {
  reason: 'certificate-expired',
  what: 'the certificate /etc/kubernetes/pki/etcd/server.crt has expired',
  exit: 1,
} as const;
const secrets = { resource: 'secrets', provider: 'aescbc', version: 'v1', keyName: 'key1', keys: 40 } as const;

describe('individual refusals', () => {
  test.each<[reason: Reason, what: string, looked: Partial<RestoreInspection>, says: RegExp]>([
    [
      'node-not-reached',
      "a node's agent does not answer",
      {
        nodeStates: all.slice(1).map((nodeState) => without(nodeState, 'members')),
        unreachableNodes: new Map([
          ['cp1', new Failure({ reason: 'agent-silent', what: 'it is silent', node: 'cp1' })],
        ]),
      },
      /^cp1: its agent does not answer, and every member must be restored: .*it is silent/,
    ],
    [
      'etcd-not-found',
      'a node has no etcd',
      {
        nodeStates: [
          cp(1),
          cp(2),
          without(
            cp(3, {
              noEtcd: { reason: 'etcd-not-found', what: 'there is no etcd here', exit: 1 },
              workloads: [],
              members: [],
            }),
            'etcd',
            'places',
            'etcdVersion',
            'tool',
          ),
        ].map((nodeState) => without(nodeState, 'members')),
      },
      /^cp3: there is no etcd here/,
    ],
    [
      'snapshot-wants-user',
      'the snapshot has authentication enabled',
      { snapshot: snapshotWith({ authEnabled: true }) },
      /would refuse API servers/,
    ],
    [
      'no-etcd-tool',
      'a node has no etcd restore tool',
      {
        nodeStates: [
          cp(1),
          without(cp(2, { noTool: { reason: 'no-etcd-tool', what: 'no etcdutl', exit: 1 } }), 'tool'),
          cp(3),
        ],
      },
      /^cp2: no etcdutl/,
    ],
    [
      'certificate-expired',
      'a certificate has expired',
      { nodeStates: [cp(1, { obstacles: [expired] }), cp(2), cp(3)] },
      /^cp1: the certificate/,
    ],
    [
      'etcd-version-unknown',
      'the etcd version is unknown',
      { nodeStates: [without(cp(1), 'etcdVersion', 'tool', 'status'), cp(2), cp(3)] },
      /^cp1: /,
    ],
    [
      'operation-open',
      'another operation is open',
      { nodeStates: [cp(1), cp(2, { openOperation: 'r-2222' }), cp(3)] },
      /^cp2: operation r-2222 is not finished/,
    ],
    [
      'operation-open',
      "another operation has set etcd's manifest aside",
      {
        nodeStates: [
          cp(1),
          cp(2, { openOperation: 'r-2222', noEtcd: { reason: 'etcd-not-found', what: 'there is no etcd here' } }),
          cp(3),
        ],
      },
      /^cp2: operation r-2222 is not finished/,
    ],
    [
      'different-cluster',
      'the snapshot is from another cluster',
      { snapshot: snapshotWith({ clusterUid: test7.uid }) },
      /another cluster/,
    ],
    [
      'not-a-different-cluster',
      '--different-cluster is given for a snapshot of this cluster',
      { differentCluster: 'test7' },
      /is from this cluster, not from "test7"/,
    ],
    [
      'versions-differ',
      'the members are two minor versions of etcd apart',
      { nodeStates: [cp(1), cp(2, { etcdVersion: '3.7.1' }), cp(3)] },
      /cp1: 3\.5\.16, cp2: 3\.7\.1, cp3: 3\.5\.16/,
    ],
    [
      'snapshot-of-newer-etcd',
      'the snapshot was written by a newer etcd',
      { snapshot: snapshotWith({ etcdVersion: '3.6' }) },
      /written by etcd 3\.6, but 3\.5 runs on cp1, cp2, cp3/,
    ],
    [
      'node-fenced',
      'a node is still fenced by an earlier restore',
      {
        nodeStates: [
          cp(1, { members: [] }),
          cp(2, { members: [] }),
          without(
            cp(3, { fencedBy: 'r-2345', noEtcd: { reason: 'etcd-not-found', what: 'there is no etcd here' } }),
            ...(['etcd', 'places', 'etcdVersion', 'tool', 'members'] as const),
          ),
        ],
        selection: inspection().selection,
      },
      /^cp3: this node is fenced by operation r-2345/,
    ],
    [
      'not-enrolled',
      'an agent that must fence a node is not enrolled',
      {
        nodeStates: [cp(1, { enrolled: false }), cp(2, { enrolled: true })],
        selection: selectNodes(
          { nodes: undefined, dead: ['cp3'] },
          { knownNodes: ['cp1', 'cp2', 'cp3'].map((name) => ({ name, addresses: [] })), nodeStates: [cp(1), cp(2)] },
        ),
      },
      /^cp1: its agent cannot tell the other agents/,
    ],
    [
      'member-elsewhere',
      'a member is on none of the nodes being restored',
      { nodeStates: [cp(1), cp(2)] },
      /member cp3 \(a003\) is on none of the nodes/,
    ],
    [
      'client-urls-shared',
      'members advertise only localhost',
      { nodeStates: [cp(1), ...all.slice(1).map(onLocalhost)] },
      /^the members on cp2, cp3 advertise the same client URL.*localhost:2379/,
    ],
    [
      'snapshot-undecryptable',
      "no API server has the snapshot's encryption key",
      {
        snapshot: snapshotWith({ encryption: [secrets] }),
        nodeStates: [cp(1), ...all.slice(1).map((nodeState) => without(nodeState, 'encryption'))],
      },
      /40 secrets: aescbc key1/,
    ],
  ])('refuses with the reason %s if %s', (reason, _what, looked, says) => {
    const refused = refusalOf(inspection(looked));
    expect(refused).toMatchObject({ reason, exit: 5 });
    expect(refused.message).toMatch(says);
    expect(refused.message).not.toContain('reasons');
  });
});

test('accepts all nodes of a healthy cluster', () => {
  expect(requireRestorableNodes(inspection()).map(({ name }) => name)).toEqual(['cp1', 'cp2', 'cp3']);
});

test('combines all refusals under the first reason, listing each problem and each fix once', () => {
  const refused = refusalOf(
    inspection({
      snapshot: snapshotWith({ clusterUid: test7.uid, manifest: manifestOf(test7) }),
      nodeStates: [
        cp(1, { obstacles: [expired] }),
        cp(2, { openOperation: 'r-open' }),
        cp(3, { openOperation: 'r-open' }),
      ],
    }),
  );
  expect(refused).toMatchObject({
    reason: 'certificate-expired',
    exit: 5,
    what: 'the restore cannot start, for 4 reasons',
    next: expect.stringContaining('nothing was touched'),
  });
  for (const node of ['cp1: the certificate', 'cp2: operation r-open', 'cp3: operation r-open', 'another cluster']) {
    expect(refused.why?.split(node)).toHaveLength(2);
  }
  expect(refused.next?.match(/kubectl etcd operation show/g)).toHaveLength(1);
  expect(refused.next).toContain('--different-cluster test7');
});

describe('the check that a snapshot belongs to this cluster', () => {
  const named = (name: string, uid?: string) => manifestOf({ name, uid });
  const anonymous = { name: 'prod-eu1', uid: undefined };
  test.each<
    [
      what: string,
      cluster: RestoreInspection['cluster'],
      inside: string | undefined,
      manifest: RestoreInspection['snapshot']['manifest'],
      said: string | undefined,
      refused: string | undefined,
    ]
  >([
    ["accepts a snapshot that contains this cluster's UID", prod, prod.uid, undefined, undefined, undefined],
    [
      "accepts a snapshot that contains this cluster's UID, whatever its manifest says",
      prod,
      prod.uid,
      named('test7', test7.uid),
      undefined,
      undefined,
    ],
    [
      "refuses a snapshot that contains another cluster's UID, whatever its manifest says",
      prod,
      test7.uid,
      named('prod-eu1', prod.uid),
      undefined,
      'different-cluster',
    ],
    [
      "accepts a snapshot with an unreadable UID if its manifest has this cluster's UID",
      prod,
      undefined,
      named('x', prod.uid),
      undefined,
      undefined,
    ],
    [
      "refuses a snapshot with an unreadable UID if its manifest has another cluster's UID",
      prod,
      undefined,
      named('prod-eu1', test7.uid),
      undefined,
      'different-cluster',
    ],
    [
      'accepts a snapshot without a UID if the cluster name matches',
      prod,
      undefined,
      named('prod-eu1'),
      undefined,
      undefined,
    ],
    [
      'refuses a snapshot without a UID if the cluster name differs',
      prod,
      undefined,
      named('test7'),
      undefined,
      'different-cluster',
    ],
    ['accepts a snapshot with neither a UID nor a manifest', prod, undefined, undefined, undefined, undefined],
    [
      "accepts a matching name if this cluster's UID is unknown",
      anonymous,
      prod.uid,
      named('prod-eu1', prod.uid),
      undefined,
      undefined,
    ],
    [
      "accepts another cluster's snapshot if --different-cluster gives its name",
      prod,
      test7.uid,
      named('test7', test7.uid),
      'test7',
      undefined,
    ],
    [
      "accepts another cluster's snapshot if --different-cluster gives its UID",
      prod,
      test7.uid,
      undefined,
      test7.uid,
      undefined,
    ],
    [
      "refuses another cluster's snapshot if --different-cluster gives a wrong name",
      prod,
      test7.uid,
      named('test7', test7.uid),
      'test8',
      'different-cluster',
    ],
    [
      "refuses --different-cluster for this cluster's own snapshot",
      prod,
      prod.uid,
      undefined,
      'test7',
      'not-a-different-cluster',
    ],
  ])('%s', (_what, cluster, clusterUid, manifest, differentCluster, refused) => {
    const looked = inspection({ cluster, snapshot: snapshotWith({ clusterUid, manifest }), differentCluster });
    if (refused === undefined) expect(requireRestorableNodes(looked)).toHaveLength(3);
    else expect(refusalOf(looked)).toMatchObject({ reason: refused, exit: 5 });
  });
});

describe('versions', () => {
  test.each<[verdict: string, written: string | undefined, runs: string, refused: boolean]>([
    ['accepts', '3.4', '3.5.16', false],
    ['accepts', '3.5', '3.5.0', false],
    ['accepts', '3.5.30', '3.5.0', false],
    ['refuses', '3.6', '3.5.16', true],
    ['refuses', '3.10', '3.9.1', true],
    ['accepts', '3.9', '3.10.1', false],
    ['refuses', '4.0', '3.6.1', true],
    ['accepts', undefined, '3.4.1', false],
  ])('%s a snapshot from etcd %s on a node that runs %s', (_, etcdVersion, runs, refused) => {
    const looked = inspection({
      snapshot: snapshotWith({ etcdVersion }),
      nodeStates: all.map((nodeState) => ({ ...nodeState, etcdVersion: runs })),
    });
    if (refused) expect(refusalOf(looked)).toMatchObject({ reason: 'snapshot-of-newer-etcd', exit: 5 });
    else expect(requireRestorableNodes(looked)).toHaveLength(3);
  });

  test('suggests both fixes for a 3.6 snapshot on 3.5', () => {
    const { message, next } = refusalOf(inspection({ snapshot: snapshotWith({ etcdVersion: '3.6.0' }) }));
    expect(message).toContain('written by etcd 3.6, but 3.5 runs on cp1, cp2, cp3');
    expect(next).toMatch(/on cp3: set etcd's image in .*\nor let etcd 3\.6 rewrite the snapshot for 3\.5: /);
  });

  test('in the middle of an upgrade, accepts the older data, and refuses the newer on the older nodes', () => {
    const nodeStates = [cp(1, { etcdVersion: '3.6.5' }), cp(2), cp(3, { etcdVersion: '3.6.5' })];
    const restoreOf = (etcdVersion: string) => inspection({ nodeStates, snapshot: snapshotWith({ etcdVersion }) });
    expect(requireRestorableNodes(restoreOf('3.5.0'))).toHaveLength(3);
    const { what, next } = refusalOf(restoreOf('3.6.0'));
    expect(what).toMatch(/but 3\.5 runs on cp2$/);
    expect(next).toContain("on cp2: set etcd's image in /etc/kubernetes/manifests/etcd.yaml to an image of etcd 3.6.5");
  });

  test('allows different patch versions', () => {
    expect(
      requireRestorableNodes(inspection({ nodeStates: [cp(1), cp(2, { etcdVersion: '3.5.9' }), cp(3)] })),
    ).toHaveLength(3);
  });
});
