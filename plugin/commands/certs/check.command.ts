import { defineCommand } from '../../command-line/command.ts';
import { etcdSelectorFlag, outputFlag } from '../../command-line/flags.ts';

export const check = defineCommand({
  name: 'check',
  summary: 'Check the certificates on every control-plane node',
  details:
    'Reads the files on the nodes. Checks validity period, key, authority, usage and host names. Covers etcd, the API server, the front proxy, the kubeconfigs in /etc/kubernetes, the kubelet, their CAs and the agents. Lists the problems; -o wide lists all.',
  flags: { ...etcdSelectorFlag, ...outputFlag('wide, json or yaml') },
  examples: {
    'Check all certificates': 'kubectl etcd certs check',
    'Print how many days are left': "kubectl etcd certs check -o json | jq '[.certificates[].daysLeft] | min'",
  },
  anyRole: true,
  exits: {
    done: 'all certificates are valid',
    failed: 'one has expired, is missing, or does not match its key or authority',
    degraded: 'one expires within 30 days (an authority: 180), or a node could not be reached',
  },
  run: async (given) => (await import('./run-check.ts')).runCheck(given),
});
