import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { rebuildFlags } from './flags.ts';

export const rebuild = defineCommand({
  name: 'rebuild',
  summary: 'Set up the control plane anew, on new machines or in place',
  details:
    'Use this when no control-plane machine is left. Needs any snapshot of a kubeadm cluster, and machines with kubeadm, a kubelet and a container runtime. Their names and addresses may be new.\n\nWith the old keys, from a recovery bundle or --pki, the workers keep running. Without them, the cluster gets new keys, and so do the workers in --ssh.\n\nChecks the machines first and lists what they lack. If it is interrupted, run it again.\n\nWith --in-place, the last resort for a cluster that is down for any reason: takes the best copy of the data on its own machines or in its stores, writes the configuration anew with the keys that still exist, and rehearses the result before it stops anything. The old files and data stay on the nodes, so you can roll back.',
  connect: 'operation',
  logins: ({ inPlace, ssh = [] }) => (inPlace === true ? ssh : []),
  flags: rebuildFlags,
  examples: {
    'The machines are there, but nothing brings the cluster back':
      'kubectl etcd rebuild --in-place --ssh root@cp1,root@cp2,root@cp3',
    'Check the machines and show the plan':
      'kubectl etcd rebuild --snapshot s3://etcd-backups/prod-eu1 --ssh root@cp1,root@cp2,root@cp3 --identity key.txt --dry-run',
    'Rebuild the cluster':
      'kubectl etcd rebuild --snapshot s3://etcd-backups/prod-eu1 --ssh root@cp1,root@cp2,root@cp3 --identity key.txt',
    'Rehearse on an isolated machine':
      'kubectl etcd rebuild --snapshot s3://etcd-backups/prod-eu1 --ssh root@test1 --identity key.txt --rehearse',
    'From an etcdctl snapshot and a copy of the PKI':
      'kubectl etcd rebuild --snapshot nightly.db --pki pki.tar.gz --ssh ubuntu@new1',
    'From a snapshot on the machine itself':
      'kubectl etcd rebuild --snapshot node://cp1/var/backups/nightly.db --ssh root@cp1',
    'The keys are lost too': 'kubectl etcd rebuild --snapshot nightly.db --ssh ubuntu@new1,ubuntu@worker1',
    'The API servers get a new address':
      'kubectl etcd rebuild --snapshot s3://etcd-backups/prod-eu1 --ssh root@new1,root@new2,root@new3 --endpoint new.example.com:6443',
  },
  exits: {
    done: 'the cluster works and has a new backup, or the rehearsal is up',
    degraded: 'the data is restored, but a node is not Ready, a check fails, or there is no new backup yet',
    ...operationExitCodes,
  },
  run: async (input) =>
    input.flags.inPlace === true
      ? (await import('./run-in-place.ts')).runInPlace(input)
      : (await import('./run-rebuild.ts')).runRebuild(input),
});
