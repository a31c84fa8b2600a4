import { defineGroup } from '../command.ts';
import { check } from './check.command.ts';
import { renew } from './renew.command.ts';

export const certs = defineGroup({
  name: 'certs',
  summary: "Check and renew etcd's certificates",
  details: 'When they expire, API servers no longer reach etcd, and its members no longer reach each other.',
  examples: { 'Check how long the certificates are valid': 'kubectl etcd certs check' },
  commands: [check, renew],
});
