/** Generates an endless sequence of the writes that a busy cluster makes. */
import { environmentOf, podSpec, stored } from './kubernetes-objects.ts';
import type { Workload } from './kubernetes-objects.ts';
import {
  configMapWrite,
  deploymentWrite,
  endpointSliceWrite,
  eventWrite,
  leaseWrite,
  podWrite,
  replicaSetWrite,
  secretWrite,
} from './kubernetes-writes.ts';
import type { Application, Moment, Pod, WorkerNode, Write } from './kubernetes-writes.ts';
import { SeededRandom } from './seeded-random.ts';

const nodes = 40;
const applications = 150;
const namespaces = ['shop', 'payments', 'identity', 'search', 'logistics', 'observability', 'ingress', 'batch'];
const names = ['api', 'worker', 'gateway', 'cart', 'catalog', 'ledger', 'mailer', 'indexer', 'router', 'scheduler'];

/** Percentage of writes for each kind. */
const shares = [
  [34, 'lease'],
  [26, 'pod'],
  [16, 'event'],
  [8, 'endpointslice'],
  [6, 'deployment'],
  [6, 'replicaset'],
  [2, 'configmap'],
  [2, 'secret'],
] as const;

/**
 * The same seed gives the same writes. Keys start with `prefix` instead of /registry, so that the API server ignores
 * them.
 */
export function* kubernetesHistory(options: {
  readonly seed: string;
  readonly prefix: string;
}): Generator<Write, never> {
  const cluster = new BusyCluster(new SeededRandom(options.seed));
  for (;;) {
    const { key, value } = cluster.write();
    yield { key: `${options.prefix}${key}`, value };
  }
}

/** The objects of a large cluster, each written once. A tenant has 80 keys, and every fifth also a large Helm release. */
export function* largeCluster(tenants: number, prefix = '/registry'): Generator<Write, undefined> {
  const cluster = new BusyCluster(new SeededRandom('large'));
  for (let index = 0; index < tenants; index += 1) {
    for (const { key, value } of cluster.tenant(index)) yield { key: `${prefix}${key}`, value };
  }
}

class BusyCluster {
  readonly #random: SeededRandom;
  readonly #nodes: readonly WorkerNode[];
  readonly #applications: readonly Application[];
  #seconds = 1_790_000_000;
  #nanoseconds = 0;

  constructor(random: SeededRandom) {
    this.#random = random;
    this.#nodes = Array.from({ length: nodes }, (_, index) => ({
      name: `worker-${index + 1}.eu1.example.com`,
      uid: random.uid(),
    }));
    this.#applications = Array.from({ length: applications }, () => this.#newApplication());
  }

  write(): Write {
    this.#nanoseconds = this.#random.below(1_000_000_000);
    if (this.#random.below(30) === 0) this.#seconds += 1;
    let share = this.#random.below(100);
    const kind = shares.find(([width]) => (share -= width) < 0)?.[1] ?? 'lease';
    const application = this.#random.one(this.#applications);
    const at = this.#moment();
    switch (kind) {
      case 'lease':
        return leaseWrite(at, this.#random.one(this.#nodes));
      case 'pod':
        return this.#pod(application);
      case 'event':
        return eventWrite(at, application);
      case 'endpointslice':
        return endpointSliceWrite(at, application);
      case 'deployment':
        return deploymentWrite(at, application);
      case 'replicaset':
        return replicaSetWrite(at, application);
      case 'configmap':
        return configMapWrite(at, application);
      case 'secret':
        return secretWrite(at, application);
    }
  }

  /** A namespace, a Node, and two applications with ten pods each. */
  *tenant(index: number): Generator<Write> {
    const at = this.#moment();
    const namespace = index === 0 ? 'kube-system' : `team-${index}`;
    const node = { name: `worker-${index}`, uid: at.random.uid() };
    const bare = (kind: string, name: string) =>
      stored(
        'v1',
        kind,
        { name, namespace: '', uid: at.random.uid(), createdSeconds: at.seconds, managers: [] },
        () => undefined,
      );
    yield { key: `/namespaces/${namespace}`, value: bare('Namespace', namespace) };
    yield { key: `/minions/${node.name}`, value: bare('Node', node.name) };
    yield leaseWrite(at, node);
    for (const events of [23, 24]) {
      const application = this.#newApplication(namespace);
      while (application.pods.length < 10) application.pods.push(this.#newPod(application));
      for (const write of [deploymentWrite, replicaSetWrite, endpointSliceWrite, configMapWrite, secretWrite]) {
        yield write(at, application);
      }
      for (const pod of application.pods) yield podWrite(at, application, { pod, ready: true });
      for (let count = 0; count < events; count += 1) yield eventWrite(at, application);
    }
    if (index % 5 === 0) yield secretWrite(at, this.#newApplication(namespace), 700_000);
  }

  #newApplication(namespace = this.#random.one(namespaces)): Application {
    const random = this.#random;
    const name = `${random.one(names)}-${random.one(names)}-${random.suffix(3)}`;
    const hash = random.suffix(10);
    const workload: Workload = {
      namespace,
      name,
      image: `registry.example.com/${namespace}/${name}:v${random.below(4)}.${random.below(30)}.${random.below(20)}@sha256:${random.hex(64)}`,
      labels: { 'app.kubernetes.io/instance': name, 'app.kubernetes.io/name': name, 'pod-template-hash': hash },
      environment: environmentOf(random, name, namespace),
      port: 8000 + random.below(1000),
      uid: random.uid(),
      createdSeconds: this.#seconds - random.below(10_000_000),
    };
    const application: Application = {
      workload,
      replicaSet: { apiVersion: 'apps/v1', kind: 'ReplicaSet', name: `${name}-${hash}`, uid: random.uid() },
      templateSpec: podSpec(workload),
      pods: [],
      generation: 1,
    };
    const replicas = 1 + random.below(8);
    while (application.pods.length < replicas) application.pods.push(this.#newPod(application));
    return application;
  }

  #newPod({ replicaSet, workload }: Application): Pod {
    const random = this.#random;
    const node = random.one(this.#nodes).name;
    return {
      node,
      spec: podSpec(workload, node),
      name: `${replicaSet.name}-${random.suffix(5)}`,
      uid: random.uid(),
      address: `10.${random.below(64)}.${random.below(256)}.${random.below(256)}`,
      createdSeconds: this.#seconds,
      restarts: 0,
    };
  }

  /** Usually updates the status of an existing pod. Occasionally replaces a pod, under a new name. */
  #pod(application: Application): Write {
    const random = this.#random;
    const { pods } = application;
    const index = random.below(pods.length);
    if (random.below(12) === 0) pods[index] = this.#newPod(application);
    const pod = pods[index] ?? this.#newPod(application);
    const ready = random.below(5) > 0;
    if (!ready) pod.restarts += 1;
    return podWrite(this.#moment(), application, { pod, ready });
  }

  #moment(): Moment {
    return { random: this.#random, seconds: this.#seconds, nanoseconds: this.#nanoseconds };
  }
}
