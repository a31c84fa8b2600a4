/**
 * Disasters that need kubelets, API servers and a worker. Their tests run on the lab, with one or three control-plane
 * nodes, and use the symptom as their title: test/e2e/everything-expired.test.ts and readdress.test.ts with agents, and
 * from-nothing.test.ts with nothing installed beforehand.
 */
import type { Described } from './disaster.ts';

const error = 'x509: certificate has expired or is not yet valid';

export const onLab = {
  offFor14Months: {
    symptom: 'The cluster was off for 14 months, and every certificate has expired, including your access file',
    error,
    cure: 'Runs `certs renew --all`.',
  },
  allButKubeletsExpired: {
    symptom: "The certificates of etcd and the API server have expired, but not the kubelets'",
    error,
    cure: 'Runs `certs renew --all`.',
  },
  authoritiesExpired: { symptom: 'All three CAs have expired', error, cure: 'Runs `certs renew --all`.' },
  allMoved: {
    symptom: 'Every machine has a new address, including the workers',
    error: 'bind: cannot assign requested address',
    cure: 'Runs `readdress`.',
  },
  firstNodeMoved: {
    symptom: 'The control-plane node that the workers use has a new address',
    error: 'bind: cannot assign requested address',
    cure: 'Runs `readdress`.',
  },
} as const satisfies Record<string, Described>;
