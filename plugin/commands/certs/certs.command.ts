import { defineGroup } from '../../command-line/command.ts';
import { auto } from './auto.command.ts';
import { check } from './check.command.ts';
import { kubeconfig } from './kubeconfig.command.ts';
import { publish } from './publish.command.ts';
import { renew } from './renew.command.ts';
import { workers } from './workers.command.ts';

export const certs = defineGroup({
  name: 'certs',
  summary: 'Check and renew the certificates of etcd and the control plane',
  details: 'When they expire, etcd, the API servers and the kubelets no longer accept each other.',
  examples: { 'Check how long the certificates are valid': 'kubectl etcd certs check' },
  commands: [check, renew, auto, kubeconfig, workers, publish],
});
