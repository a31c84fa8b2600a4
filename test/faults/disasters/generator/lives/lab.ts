/** The stage for a life on the lab: three kubeadm nodes, or one node and three machines with etcd under systemd. */
import { cp, glob } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { renumber } from '../../../../e2e/outages.ts';
import { sshToNodes } from '../../../../e2e/ssh-to-nodes.ts';
import { clusterName, openStage, wholeLab } from '../../../../e2e/stage.ts';
import type { Lab } from '../../../../lab/cluster.ts';
import { run } from '../../../../lab/command.ts';
import { discardLab, down } from '../../../../lab/down.ts';
import { apiServerAilment, leaders } from '../../../../lab/health.ts';
import { labShapeOf } from '../../../../lab/lab-shape.ts';
import { isEtcdMachine } from '../../../../lab/machines.ts';
import { namedNode, nodeVerbs } from '../../../../lab/node-verbs.ts';
import { currentState } from '../../../../lab/state.ts';
import { apiServerPort, bridge, checkout, urlOf } from '../../../../lab/where.ts';
import { userCgroup } from '../sweep/probe.ts';
import type { Chore } from '../world.ts';
import type { Stage } from './stage.ts';

/** A leader renews its lease every two seconds. */
const staleLeaseMs = 10_000;
const through = [join(checkout, 'test/lab/in-cgroup.sh'), '-', userCgroup];

/** Replaces any lab that is running, and leaves none. */
export async function openLab(setup: 'kubeadm' | 'systemd', stack: AsyncDisposableStack): Promise<Stage> {
  const isExternal = setup === 'systemd';
  await discardLab(labShapeOf(isExternal ? ['--external-etcd', 'systemd'] : ['3']));
  stack.defer(down);
  if (!isExternal) await useAddressAsEndpoint(await wholeLab());
  const stage = stack.adopt(await openStage(), ({ close }) => close());
  const { lab, work } = stage;
  const ssh = stack.use(await sshToNodes(stage));
  const state = await currentState();
  const names = lab.nodes.filter((node) => isEtcdMachine(node) === isExternal).map(({ name }) => name);
  const [first = ''] = names;
  const [off, addresses, chores] = [new Set<string>(), new Map<string, string>(), new Set<Chore>()];
  /** A machine keeps its new address through boots and reinstalls. */
  const nodeOf = (name: string) => {
    const node = namedNode(name, state);
    return { ...node, address: addresses.get(name) ?? node.address };
  };
  const pathOn = (name: string, path: string) => join(nodeOf(name).root, path);
  const switchedOn = () => lab.nodes.filter(({ name }) => !off.has(name)).map(({ name }) => nodeOf(name));
  const sshFlags = () => [
    '--ssh',
    switchedOn()
      .map(({ name }) => `deploy@ssh-${name}`)
      .join(),
  ];
  const plugin: Stage['plugin'] = (words, options) =>
    stage.plugin(words, { ...options, through, environment: { PATH: ssh.PATH, ...options.environment } });
  if (isExternal) {
    const { code, stderr } = await plugin(['install', '--ssh', names.map((name) => `deploy@ssh-${name}`).join()], {});
    if (code !== 0) throw new Error(`install ended with exit code ${code}: ${stderr}`);
  }
  // The judge keeps the first certificates, so it also notices a new CA.
  const pki = isExternal ? 'etc/etcd/ssl' : 'etc/kubernetes/pki/etcd';
  await cp(pathOn(first, pki), join(work, 'judge/pki'), { recursive: true });
  const installPrograms = async () => {
    for await (const program of glob(join(lab.etcdDirectory, 'etcd{,ctl,utl}'))) {
      for (const name of names) if (!off.has(name)) await run(['cp', '-n', program, pathOn(name, 'usr/local/bin')]);
    }
  };
  return {
    clusterName,
    hasKubernetes: true,
    names,
    isOn: (name) => !off.has(name),
    home: join(work, 'home'),
    hostAddress: bridge.address,
    chores,
    plugin,
    sshFlags,
    shell: async (name, line) => {
      if (name !== undefined) return await stage.shell(name, `export KUBECONFIG=/etc/kubernetes/admin.conf; ${line}`);
      // This computer isn't part of the lab.
      if (!/^kubectl [\w\s.:/=,@-]+$/.test(line)) throw new Error('only kubectl is run outside the lab');
      return await stage.kubectl(...line.split(' ').slice(1));
    },
    happens: async (what, struck) => {
      const strike = async (name: string) => {
        if (what === 'move') addresses.set(name, await renumber(stage, name, nodeOf(name).address));
        else await nodeVerbs[what](nodeOf(name), state);
        if (what === 'power-cut') off.add(name);
        else off.delete(name);
      };
      await Promise.all(struck.map(strike));
      const named = /put etcd's programs|etcd \S+ is not installed/;
      if (what === 'wipe' && isExternal) chores.add({ what: 'install etcd', named, perform: installPrograms });
    },
    memberOf: (name) => ({ clientUrl: urlOf(nodeOf(name), 2379), directory: join(work, 'judge') }),
    dataOf: (name) => pathOn(name, 'var/lib/etcd'),
    keysOf: (name) =>
      [`${pki}/ca`, ...(isExternal ? [] : ['ca', 'front-proxy-ca', 'sa'].map((key) => `${dirname(pki)}/${key}`))].map(
        (key) => pathOn(name, `${key}.key`),
      ),
    findAilment: async () => {
      const servers = switchedOn().filter((node) => !isEtcdMachine(node));
      const [ailment] = (await Promise.all(servers.map((node) => apiServerAilment(node)))).filter(Boolean);
      if (ailment !== undefined || servers[0] === undefined) return ailment;
      const flags = ['--server', urlOf(servers[0], apiServerPort), '--request-timeout=4s', '-n', 'kube-system'];
      const get = await lab.kubectl([...flags, 'get', 'leases', ...leaders, '-o', 'jsonpath={..renewTime}']);
      const times = get.stdout.split(' ');
      const idle = leaders.filter((_, at) => !(Date.now() - Date.parse(times[at] ?? '') < staleLeaseMs));
      return idle.length === 0 ? undefined : `nothing renews the lease of ${idle.join(', ')} ${get.stderr}`.trim();
    },
  };
}

/** As after a plain `kubeadm init`. The lab's name for the endpoint would hide an address that is out of date. */
async function useAddressAsEndpoint({ nodes, on }: Lab): Promise<void> {
  const sed = `sed 's#cp1:${apiServerPort}#${nodes[0]?.address}:${apiServerPort}#'`;
  const kubectl = 'kubectl --kubeconfig /etc/kubernetes/admin.conf';
  const records = ['kube-public cm cluster-info', 'kube-system cm kubeadm-config'].map(
    (record) => `${kubectl} get -o yaml -n ${record} | ${sed} | ${kubectl} replace -f -`,
  );
  for (const [at, { name }] of nodes.entries()) {
    const script = [`${sed} -i /etc/kubernetes/*.conf`, ...(at === 0 ? records : [])].join(' && ');
    const { code, stderr } = await on(name, ['sh', '-c', script]);
    if (code !== 0) throw new Error(stderr);
  }
}
