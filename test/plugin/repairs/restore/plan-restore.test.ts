import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import * as v from 'valibot';
import { restoredClusterIdentity } from '../../../../core/cluster/operation/identity.ts';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps, plan as planSchema } from '../../../../core/cluster/operation/plan.ts';
import type { Plan } from '../../../../core/cluster/operation/plan.ts';
import type { StepKind, StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import type { Workload } from '../../../../core/cluster/operation/workload.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import { factsOf, podOf, snapshotWith, nodeStateOf, without } from './facts.ts';

const three = ['cp1', 'cp2', 'cp3'].map((node) => nodeStateOf(node));
const short = (component: string) => component.replace('kube-', '');

/** Formats phases as `phase!: cp1 receive, build; cp2 build`, with each step's workloads in parentheses. */
function lines({ phases }: Plan): string[] {
  return phases.map(({ name, steps, touches, servesNewData }) => {
    const nodes = new Map<string, string[]>();
    for (const { node, does } of steps) {
      const on = 'workloads' in does ? `(${does.workloads.map(({ component }) => short(component)).join(' ')})` : '';
      const from = does.kind === 'receive' && does.from !== undefined ? `<${does.from}` : '';
      nodes.set(node, [...(nodes.get(node) ?? []), `${does.kind}${on}${from}`]);
    }
    const marks = `${touches === true ? '!' : ''}${servesNewData === true ? '!' : ''}`;
    return `${name}${marks}: ${[...nodes].map(([node, does]) => `${node} ${does.join(', ')}`).join('; ')}`;
  });
}

function stepsOf<Kind extends StepKind>(plan: Plan, kind: Kind): { node: string; does: StepOfKind<Kind> }[] {
  return allSteps(plan).filter((step): step is typeof step & { does: StepOfKind<Kind> } => step.does.kind === kind);
}

/** Each node builds its own data from a snapshot that is this small. */
const withSmallSnapshot: typeof factsOf = (...args) => {
  const facts = factsOf(...args);
  return { ...facts, snapshot: { ...facts.snapshot, sizeBytes: 1024 } };
};

describe('phases', () => {
  const everything = '(etcd apiserver controller-manager scheduler)';
  const controlPlane = '(apiserver controller-manager scheduler)';
  test('restores three kubeadm nodes', () => {
    expect(lines(planRestore(withSmallSnapshot(three)))).toEqual([
      'stage: cp1 receive',
      `prepare: cp1 safeguard, build, rehearse${everything}; cp2 receive<cp1, build, rehearse${everything}; cp3 receive<cp1, build, rehearse${everything}`,
      `stop-control-plane!: cp1 stop${controlPlane}; cp2 stop${controlPlane}; cp3 stop${controlPlane}`,
      'stop-etcd!: cp1 stop(etcd); cp2 stop(etcd); cp3 stop(etcd)',
      'exchange!: cp1 exchange; cp2 exchange; cp3 exchange',
      'start-etcd!: cp1 start(etcd); cp2 start(etcd); cp3 start(etcd)',
      'check!: cp1 check, write',
      'start-api-server!!: cp1 start(apiserver)',
      `start-control-plane!!: cp1 start(controller-manager scheduler), canary; cp2 start${controlPlane}; cp3 start${controlPlane}`,
      'save-old-data!!: cp1 save-old-data',
      'record!!: cp1 record-settings',
    ]);
  });

  test('starts members one at a time if they compare their data at startup', () => {
    const comparing = three.map((nodeState) => ({
      ...nodeState,
      ...(nodeState.etcd && { etcd: { ...nodeState.etcd, comparesFirst: true, metricsUrl: 'http://127.0.0.1:2381' } }),
    }));
    const phaseIn = ({ phases }: Plan, wanted: string) => phases.find(({ name }) => name === wanted);
    expect(phaseIn(planRestore(factsOf(three)), 'start-etcd')?.inTurn).toBeUndefined();
    expect(phaseIn(planRestore(factsOf(three)), 'stop-etcd')?.undoneInTurn).toBeUndefined();
    const plan = planRestore(factsOf(comparing));
    const [start, stop] = [phaseIn(plan, 'start-etcd'), phaseIn(plan, 'stop-etcd')];
    expect(start).toMatchObject({ inTurn: true, touches: true });
    // The members stop together, but a rollback restarts them one at a time.
    expect(stop).toMatchObject({ undoneInTurn: true, touches: true });
    expect(stop?.inTurn).toBeUndefined();
    const kinds = [start, stop].flatMap((phase) => phase?.steps ?? []).map(({ does }) => does);
    expect(kinds).toHaveLength(6);
    for (const does of kinds) expect(does).toMatchObject({ servesAt: 'http://127.0.0.1:2381' });
  });

  test('restarts kubelets on request', () => {
    const phases = lines(planRestore({ ...factsOf(three), restartKubelets: true }));
    expect(phases.at(-3)).toBe('restart-kubelets!!: cp1 restart-kubelet; cp2 restart-kubelet; cp3 restart-kubelet');
    expect(phases).toHaveLength(12);
  });

  test('restores a single node', () => {
    expect(lines(planRestore(factsOf([nodeStateOf('cp1')])))).toEqual([
      'stage: cp1 receive',
      `prepare: cp1 safeguard, build, rehearse${everything}`,
      `stop-control-plane!: cp1 stop${controlPlane}`,
      'stop-etcd!: cp1 stop(etcd)',
      'exchange!: cp1 exchange',
      'start-etcd!: cp1 start(etcd)',
      'check!: cp1 check, write',
      'start-api-server!!: cp1 start(apiserver)',
      'start-control-plane!!: cp1 start(controller-manager scheduler), canary',
      'save-old-data!!: cp1 save-old-data',
      'record!!: cp1 record-settings',
    ]);
  });

  test('omits empty phases for plain processes without Kubernetes', () => {
    const process: Workload = { by: 'process', component: 'etcd' };
    const plan = planRestore(factsOf(three.map((state) => without({ ...state, workloads: [process] }, 'apiServer'))));
    expect(lines(plan).map((line) => line.split(':')[0])).toEqual([
      'stage',
      'prepare',
      'stop-etcd!',
      'exchange!',
      'start-etcd!',
      'check!',
      'save-old-data!!',
    ]);
  });

  test('fences a left-out node before etcd starts, and omits it from the new cluster', () => {
    const leftOut = [{ node: 'cp3', declaredDead: true, hasAgent: true as const }];
    const plan = planRestore(withSmallSnapshot(three.slice(0, 2), { leftOut }));
    expect(lines(plan)).toEqual([
      'stage: cp1 receive',
      `prepare: cp1 safeguard, build, rehearse${everything}; cp2 receive<cp1, build, rehearse${everything}`,
      `stop-control-plane!: cp1 stop${controlPlane}; cp2 stop${controlPlane}`,
      'stop-etcd!: cp1 stop(etcd); cp2 stop(etcd)',
      'exchange!: cp1 exchange; cp2 exchange',
      'fence!: cp1 fence; cp2 fence',
      'start-etcd!: cp1 start(etcd); cp2 start(etcd)',
      'check!: cp1 check, write',
      'start-api-server!!: cp1 start(apiserver)',
      `start-control-plane!!: cp1 start(controller-manager scheduler), canary; cp2 start${controlPlane}`,
      'save-old-data!!: cp1 save-old-data',
      'record!!: cp1 record-settings',
    ]);
    expect(plan).toMatchObject({ nodes: ['cp1', 'cp2'], leftOut });
    expect(stepsOf(plan, 'fence')[0]?.does).toEqual({ kind: 'fence', nodes: ['cp3'], by: 'anna@laptop' });
    for (const { does } of [...stepsOf(plan, 'build'), ...stepsOf(plan, 'check')]) {
      expect(does.identity.members.map(({ name }) => name)).toEqual(['cp1', 'cp2']);
    }
    for (const { does } of stepsOf(plan, 'start')) {
      if (does.etcdFlags !== undefined) expect(does.etcdFlags['initial-cluster']).not.toContain('cp3');
    }
    expect(plan.aftermath?.[0]?.what).toMatch(/^cp3 was left out, and is fenced/);
    expect(plan.aftermath?.[1]?.what).toMatch(/^pods on cp3 move to other nodes only after five minutes/);
  });

  test('lifts an earlier fence once the data has been exchanged, and uses the manifests that the fence set aside', () => {
    const leftOut = [{ node: 'cp1', declaredDead: true }];
    const plan = planRestore(factsOf([nodeStateOf('cp2', { fencedBy: 'r-2345' })], { leftOut, uploadNode: 'cp2' }));
    const names = plan.phases.map(({ name }) => name);
    expect(names.slice(names.indexOf('exchange'), names.indexOf('check'))).toEqual([
      'exchange',
      'lift-fence',
      'fence',
      'start-etcd',
    ]);
    for (const { does } of stepsOf(plan, 'stop')) expect(does.startsAgain).toBe(false);
    for (const { does } of [...stepsOf(plan, 'stop'), ...stepsOf(plan, 'start')]) {
      for (const workload of does.workloads) {
        expect(workload).toMatchObject({ aside: `/etc/kubernetes/kubectl-etcd/${workload.component}.yaml` });
      }
    }
  });

  test('omits `leftOut` when all nodes are restored', () => {
    const plan = planRestore(factsOf(three));
    expect(plan).not.toHaveProperty('leftOut');
    expect(v.is(planSchema, JSON.parse(JSON.stringify(plan)))).toBe(true);
  });

  test('clears a NOSPACE alarm in the snapshot before any API server starts', () => {
    const snapshot = snapshotWith({ alarms: [{ memberId: 'a001', alarm: 'NOSPACE' }] });
    const phases = lines(planRestore(factsOf(three, { snapshot })));
    expect(phases.find((line) => line.includes('disarm'))).toBe('check!: cp1 check, defragment, disarm, write');
  });

  test('stops an etcd under systemd without editing its flags', () => {
    const unit: Workload = { by: 'systemd', component: 'etcd', unit: 'etcd.service' };
    const plan = planRestore(factsOf([nodeStateOf('cp1', { workloads: [unit, podOf('kube-apiserver', 'cp1')] })]));
    expect(lines(plan)).toContain('stop-etcd!: cp1 stop(etcd)');
    expect(JSON.stringify(plan)).not.toContain('etcdFlags');
  });

  test.each([
    ['an upload', false, 'stage: cp1 receive; cp2 receive<cp1; cp3 receive<cp1', 'cp1'],
    ['a fetched backup', true, 'stage: cp1 receive', 'cp1'],
  ])('shares the work on a large snapshot: %s', (_what, isFetched, stage, by) => {
    const input = factsOf(three);
    const plan = planRestore({ ...input, isFetched, snapshot: { ...input.snapshot, sizeBytes: 1e9 } });
    expect(lines(plan)[0]).toBe(stage);
    expect(stepsOf(plan, 'build').map(({ does }) => does.shared?.by)).toEqual([by, by, by]);
    expect(stepsOf(plan, 'safeguard')).toHaveLength(1);
  });

  test('gives etcd a grace period, but not the control plane', () => {
    const graces = stepsOf(planRestore(factsOf(three)), 'stop').map(({ does }) => does.graceSeconds);
    expect(graces).toEqual([0, 0, 0, 1, 1, 1]);
  });

  test('stages the snapshot on the chosen first node, whatever the node order', () => {
    const plan = planRestore(factsOf(three, { uploadNode: 'cp3' }));
    expect(lines(plan)[0]).toMatch(/^stage: cp3 receive;/);
    expect(stepsOf(plan, 'receive').map(({ node, does }) => `${node}<${does.from ?? ''}`)).toEqual([
      'cp3<',
      'cp1<cp3',
      'cp2<cp3',
    ]);
  });
});

describe('step contents', () => {
  const plan = planRestore(factsOf(three));
  const identity = restoredClusterIdentity(
    three.map(({ node, etcd }) => ({ name: node, peerUrls: etcd?.peerUrls ?? [] })),
    'r-7kq2m',
  );

  test('builds the same member list on all nodes, and checks for exactly those members', () => {
    for (const { node, does } of stepsOf(plan, 'build')) {
      expect(does).toMatchObject({ identity, token: 'r-7kq2m', name: node, etcdVersion: '3.5.16', bumpRevision: 1400 });
      expect(does.places.besideData).toBe('/var/lib/etcd-kubectl-etcd/r-7kq2m');
    }
    const [check] = stepsOf(plan, 'check');
    expect(check?.does).toMatchObject({ identity, revisionAtLeast: 2400, liveKeys: 900 });
    expect(check?.does.endpoints).toEqual([
      { name: 'cp1', url: 'https://10.0.0.1:2379' },
      { name: 'cp2', url: 'https://10.0.0.2:2379' },
      { name: 'cp3', url: 'https://10.0.0.3:2379' },
    ]);
  });

  test('lists all members in the manifests, so that etcd fails on an empty directory', () => {
    const flags = {
      'initial-cluster': 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380,cp3=https://10.0.0.3:2380',
      'initial-cluster-state': 'existing',
    };
    const started = stepsOf(plan, 'start').filter(({ does }) =>
      does.workloads.some(({ component }) => component === 'etcd'),
    );
    expect(started.map(({ does }) => does.etcdFlags)).toEqual([flags, flags, flags]);
    for (const { does } of stepsOf(plan, 'start')) {
      if (!does.workloads.some(({ component }) => component === 'etcd')) expect(does.etcdFlags).toBeUndefined();
    }
  });

  test("sets manifests aside in the operation's own folder, outside the kubelet's manifest directory", () => {
    for (const { does } of [...stepsOf(plan, 'stop'), ...stepsOf(plan, 'start')]) {
      for (const workload of does.workloads) {
        expect(workload).toMatchObject({ aside: `/etc/kubernetes/kubectl-etcd/r-7kq2m/${workload.component}.yaml` });
      }
    }
  });

  test("without a revision bump, restarts kubelets and expects the snapshot's own revision", () => {
    const unbumped = planRestore(factsOf(three, { bump: undefined }));
    // Kubelets would miss changes that reuse a revision they have already seen.
    expect(lines(planRestore({ ...factsOf(three, { bump: undefined }), restartKubelets: undefined })).at(-3)).toMatch(
      /^restart-kubelets/,
    );
    for (const { does } of stepsOf(unbumped, 'build')) expect(does).not.toHaveProperty('bumpRevision');
    expect(stepsOf(unbumped, 'check')[0]?.does.revisionAtLeast).toBe(1000);
  });

  test('moves a separate WAL directory along with the data', () => {
    const places = nodeStateOf('cp1').places;
    if (places === undefined) throw new Error('no places');
    const walled = planRestore(
      factsOf([nodeStateOf('cp1', { places: { ...places, walDir: '/wal', besideWal: '/wal/.kubectl-etcd' } })]),
    );
    for (const { does } of allSteps(walled)) {
      if ('places' in does) {
        expect(does.places).toEqual({
          dataDir: '/var/lib/etcd',
          besideData: '/var/lib/etcd-kubectl-etcd/r-7kq2m',
          walDir: '/wal',
          besideWal: '/wal/.kubectl-etcd/r-7kq2m',
        });
      }
    }
  });

  test("doesn't let a rollback start etcd on a node that had no member", () => {
    const places = nodeStateOf('cp2').places;
    if (places === undefined) throw new Error('no places');
    const wiped = planRestore(
      factsOf([nodeStateOf('cp1'), nodeStateOf('cp2', { places: { ...places, hasMember: false } })]),
    );
    expect(stepsOf(wiped, 'exchange').map(({ does }) => does.hadMember)).toEqual([true, false]);
    const etcd = stepsOf(wiped, 'stop').filter(({ does }) => does.workloads[0]?.component === 'etcd');
    expect(etcd.map(({ does }) => does.startsAgain)).toEqual([true, false]);
  });
});

describe('the safety snapshot', () => {
  const status = (node: string, raftAppliedIndex: number, leader = '0') => {
    const nodeState = nodeStateOf(node);
    return nodeState.status === undefined
      ? nodeState
      : { ...nodeState, status: { ...nodeState.status, raftAppliedIndex, leader } };
  };
  const damaged = (nodeState: NodeState) => ({
    ...nodeState,
    damage: { foundAt: '2026-11-21T10:00:00Z', why: 'page 7' },
  });
  const silent = (node: string) => without(nodeStateOf(node), 'status', 'members');
  const places = nodeStateOf('cp1').places;
  const empty = (node: string) => ({
    ...silent(node),
    ...(places === undefined ? {} : { places: { ...places, hasMember: false } }),
  });
  test.each<[what: string, nodeStates: NodeState[], saved: string[]]>([
    [
      'comes from the most up-to-date answering member',
      [status('cp1', 7), status('cp2', 9), status('cp3', 8)],
      ['cp2'],
    ],
    [
      'comes from the first node if it keeps up with its leader',
      [status('cp1', 7, 'a002'), status('cp2', 9, 'a002')],
      ['cp1'],
    ],
    ['does not come from a first node that lags', [status('cp1', 7, 'a002'), status('cp2', 900, 'a002')], ['cp2']],
    ['does not come from a first node that is cut off', [status('cp1', 7), status('cp2', 9, 'a002')], ['cp2']],
    ['does not come from a damaged first node', [damaged(status('cp1', 9, 'a002')), status('cp2', 9, 'a002')], ['cp2']],
    ['comes from an undamaged member if possible', [status('cp1', 7), damaged(status('cp2', 9))], ['cp1']],
    ['comes from a damaged member if no other answers', [silent('cp1'), damaged(status('cp2', 9))], ['cp2']],
    ['comes from the only answering member', [silent('cp1'), status('cp2', 1), silent('cp3')], ['cp2']],
    ['comes from every node with data if none answers', [silent('cp1'), empty('cp2'), silent('cp3')], ['cp1', 'cp3']],
    ['is skipped if no node has data', [empty('cp1'), empty('cp2'), empty('cp3')], []],
  ])('%s', (_what, nodeStates, saved) => {
    expect(stepsOf(planRestore(withSmallSnapshot(nodeStates)), 'safeguard').map(({ node }) => node)).toEqual(saved);
  });

  test('is never put off if no member answers', () => {
    const plan = planRestore(withSmallSnapshot([silent('cp1'), silent('cp2')]));
    expect(stepsOf(plan, 'safeguard').map(({ does }) => does.canWait)).toEqual([undefined, undefined]);
    expect(stepsOf(plan, 'save-old-data')).toEqual([]);
  });
});

test('every plan passes the schema, has unique step IDs, and runs only on its own nodes', () => {
  const anyNodeState = fc
    .record({
      number: fc.integer({ min: 1, max: 9 }),
      static: fc.boolean(),
      answers: fc.boolean(),
      hasMember: fc.boolean(),
      apiServer: fc.boolean(),
      walDir: fc.boolean(),
    })
    .map(({ number, answers, hasMember, walDir, apiServer, static: isStatic }) => {
      const nodeState = nodeStateOf(`cp${number}`);
      const process: Workload = { by: 'process', component: 'etcd' };
      const { places } = nodeState;
      if (places === undefined) throw new Error('no places');
      const wal = walDir ? { walDir: '/wal', besideWal: '/wal-kubectl-etcd' } : {};
      const changed = {
        ...nodeState,
        places: { ...places, ...wal, hasMember },
        ...(isStatic ? {} : { workloads: [process] }),
      };
      return without(
        changed,
        ...(answers ? [] : (['status', 'members'] as const)),
        ...(apiServer && isStatic ? [] : (['apiServer'] as const)),
      );
    });
  fc.assert(
    fc.property(
      fc.uniqueArray(anyNodeState, { minLength: 1, maxLength: 5, selector: ({ node }) => node }),
      fc.option(fc.integer({ min: 1, max: 1e12 }), { nil: undefined }),
      (nodeStates, bump) => {
        const input = factsOf(nodeStates, { bump, uploadNode: nodeStates[0]?.node ?? '' });
        const plan = planRestore(input);
        // Round-trip through JSON, which drops undefined fields.
        expect(v.parse(planSchema, JSON.parse(JSON.stringify(plan)))).toEqual(JSON.parse(JSON.stringify(plan)));
        const steps = allSteps(plan);
        expect(new Set(steps.map(({ id }) => id)).size).toBe(steps.length);
        expect(plan.nodes).toEqual(plan.nodes.toSorted());
        for (const { node } of steps) expect(plan.nodes).toContain(node);
        // The order of the nodes doesn't matter.
        expect(planRestore({ ...input, nodes: input.nodes.toReversed() })).toEqual(plan);
        // Everything is built before anything stops, and every stopped workload is started again.
        const at = (kind: string) =>
          plan.phases.flatMap(({ steps: own }, place) => (own.some(({ does }) => does.kind === kind) ? [place] : []));
        expect(Math.max(...at('build'), ...at('receive'), ...at('rehearse'))).toBeLessThan(Math.min(...at('stop')));
        expect(Math.max(...at('stop'))).toBeLessThan(Math.min(...at('exchange')));
        expect(Math.max(...at('exchange'))).toBeLessThan(Math.min(...at('start')));
        const workloads = (kind: 'stop' | 'start') =>
          stepsOf(plan, kind)
            .flatMap(({ node, does }) => does.workloads.map(({ component }) => `${node} ${component}`))
            .sort();
        expect(workloads('start')).toEqual(workloads('stop'));
        for (const phase of plan.phases) {
          if (phase.steps.some(({ does }) => ['stop', 'exchange', 'start'].includes(does.kind))) {
            expect(phase.touches).toBe(true);
          }
        }
      },
    ),
  );
});
