/**
 * Times reading keys from the running etcd in three ways: the plugin directly, the plugin through kubectl, and etcdctl
 * in etcd's pod.
 */
import { delimiter, dirname } from 'node:path';
import type { Lab } from '../lab/cluster.ts';
import { pluginProgram } from '../local/local-cluster.ts';
import { judged, seconds } from './results.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';
import { inTurns } from './start-up.ts';

const pki = '/etc/kubernetes/pki/etcd';
const reads = {
  'one key': {
    plugin: ['get', '/registry/namespaces/kube-system', '-o', 'raw'],
    etcdctl: ['/registry/namespaces/kube-system'],
  },
  'all names': { plugin: ['ls', '/registry/'], etcdctl: ['/registry/', '--prefix', '--keys-only'] },
};

export async function measureReadKey(options: {
  readonly kubectl: string;
  readonly lab: Lab;
  readonly rounds: number;
}): Promise<Table> {
  const { kubectl, lab, rounds } = options;
  const path = [dirname(pluginProgram), process.env['PATH']].join(delimiter);
  const env = { ...process.env, KUBECONFIG: lab.kubeconfig, PATH: path };
  const inPod = [kubectl, 'exec', '-n', 'kube-system', `etcd-${lab.nodes[0]?.name ?? ''}`, '--'];
  const etcdctl = ['etcdctl', `--cacert=${pki}/ca.crt`, `--cert=${pki}/server.crt`, `--key=${pki}/server.key`, 'get'];
  const rows: string[][] = [];
  const findings: string[] = [];
  for (const [what, asked] of Object.entries(reads)) {
    const took = await inTurns(
      {
        alone: () => runTimed([pluginProgram, ...asked.plugin], { env }),
        byKubectl: () => runTimed([kubectl, 'etcd', ...asked.plugin], { env }),
        etcdctl: () => runTimed([...inPod, ...etcdctl, ...asked.etcdctl], { env }),
      },
      rounds,
    );
    const { alone = NaN, byKubectl = NaN, etcdctl: other = NaN } = took;
    rows.push([what, seconds(alone), seconds(byKubectl), seconds(other)]);
    findings.push(judged(`${what}, against etcdctl`, alone / other, 1));
  }
  return {
    title: `Read keys of the lab (median of ${rounds}, in turns)`,
    columns: ['what', 'kubectl-etcd', 'kubectl etcd', 'kubectl exec etcd-NODE -- etcdctl'],
    rows,
    findings,
  };
}
