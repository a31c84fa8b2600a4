/** Checks that the schedules save everything needed to rebuild on new machines. */
import { listBackupRuns, newestScheduleRecords } from '../../../core/backup/assess.ts';
import { isEncrypted } from '../../../core/backup/encoding.ts';
import type { BackupState } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import type { Rule, Findings } from '../finding.ts';

const lostForGood =
  'if all control-plane machines were lost, the scheduled backups alone could not rebuild this cluster';

/** No schedule saves the PKI. This is only a note, because users may save it by other means. */
export const pkiNotSavedRule: Rule = (inspection) => {
  const states = inspection.nodes.flatMap(({ backups }) => backups ?? []);
  // A schedule that this version can't read may save the PKI.
  if (states.some(({ unreadable }) => unreadable.length > 0)) return [];
  // --with-pki would fail without a control plane, or if an installer keeps the PKI elsewhere.
  const nodes = reachableNodes(inspection).map(({ details }) => details);
  if (nodes.every(({ apiServer }) => apiServer === undefined) || detectEtcdInstaller(nodes.map(({ etcd }) => etcd)))
    return [];
  const schedules = newestScheduleRecords(states)
    .filter(({ paused }) => paused !== true)
    .map((schedule) => ({ ...schedule, encrypts: encrypts(schedule, inspection) }));
  if (schedules.some(({ encrypts }) => encrypts === undefined)) return [];
  const saving = schedules.filter((each) => each.encrypts === true && each.withPki === true);
  if (saving.length > 0) return incomplete(saving, states);
  const best = schedules.find((each) => each.encrypts) ?? schedules[0];
  if (best === undefined) return [];
  const command = { args: ['schedule', 'set', best.name, '--with-pki'] };
  return {
    severity: 'info',
    rule: 'pki-not-saved',
    where: [],
    what: lostForGood,
    evidence: [
      "no schedule saves an encrypted copy of the cluster's PKI (certificates and keys), which is not in etcd",
    ],
    commands: best.encrypts
      ? [command]
      : [
          {
            note: 'on a machine outside the cluster, create a key and keep it safe',
            run: 'age-keygen -o backup-key.txt',
          },
          {
            note: 'encrypt the backups with the public key from that command',
            args: [...command.args, '--encrypt-to', 'age1...'],
          },
        ],
  };
};

/** Reports only if every schedule's newest bundle is incomplete. A schedule that hasn't run yet may be fine. */
function incomplete(saving: readonly ScheduleRecord[], states: readonly BackupState[]): Findings {
  const newest = saving.map(({ name }) => ({
    name,
    lacks: listBackupRuns(states).find((run) => run.schedule === name && run.lacks !== undefined)?.lacks,
  }));
  const [best] = newest.toSorted((one, other) => (one.lacks?.length ?? 0) - (other.lacks?.length ?? 0));
  if (best?.lacks === undefined || best.lacks.length === 0) return [];
  return {
    severity: 'info',
    rule: 'pki-not-saved',
    where: [],
    what: lostForGood,
    evidence: best.lacks,
    commands: [
      { when: 'once the node has what is missing', args: ['schedule', 'run', best.name] },
      { note: 'to check the complete backup', args: ['drill', '--rebuild'] },
    ],
  };
}

/**
 * Whether a schedule encrypts its backups, to either its own recipients or its store's. Undefined if no node reports
 * the store.
 */
function encrypts({ encryptTo, store }: ScheduleRecord, { nodes }: Cluster): boolean | undefined {
  const known = nodes.flatMap(({ stores = [] }) => stores.filter(({ name }) => name === store));
  // A node that was down may have an outdated definition.
  const [newest] = known.toSorted((one, other) => other.version - one.version);
  if (newest === undefined && encryptTo === undefined) return undefined;
  const recipients = newest?.['encryptTo'];
  return isEncrypted({ encryptTo }, { encryptTo: Array.isArray(recipients) ? recipients.map(String) : [] });
}
