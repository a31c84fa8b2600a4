/**
 * Describes the backup problems that need a decision from the cluster's owner, each with the commands for the possible
 * answers. Pure.
 */
import type { Advice } from '../base/errors/advice.ts';
import { isAnswered, shrinkId } from '../data/snapshot/answers.ts';
import { historyOf } from '../data/snapshot/lineage.ts';
import type { ScheduleAssessment } from './assess.ts';
import type { BackupChainStatus, BackupState, StoreQuestion } from './node-state.ts';

type Schedule = Pick<ScheduleAssessment, 'name' | 'store'>;

interface OwnerQuestion {
  readonly kind: 'backup-other-writer' | 'backup-set-back' | 'backup-left-behind' | 'backup-holds-less';
  readonly nodes?: readonly string[];
  readonly what: string;
  readonly evidence: readonly string[];
  readonly next: readonly Advice[];
  readonly backup?: string;
}

/**
 * Builds the questions about backups that aren't part of this cluster's history. Uses every node's store check, because
 * agents that can't reach each other have different histories.
 */
export function questionsAboutLines(
  schedule: Schedule,
  checks: readonly BackupChainStatus[],
  states: readonly BackupState[],
): OwnerQuestion[] {
  const history = historyOf(states);
  const { claimed = [], open = [] } = Object.groupBy(
    checks.flatMap(questionsFromCheck).filter(({ intended = '' }) => !isAnswered(history, intended)),
    ({ kind, isSigned, writer = '', number = Infinity }) =>
      kind !== 'other-cluster' && isSigned && number <= (history?.writers[writer] ?? 0) ? 'claimed' : 'open',
  );
  const forkQuestion = open.some(({ kind }) => kind !== 'left-behind')
    ? undefined
    : claimed.find(({ isFork }) => isFork);
  const questions = [...Map.groupBy(open, ({ name }) => name).values()].flatMap((duplicates) => {
    // If nodes disagree about a backup, prefer the best-informed node. `rival` wins over `set-back`, because a node
    // that saw the backup appear can't have been reverted to before it.
    const rank = ({ kind, isSilent }: StoreQuestion) =>
      (isSilent === true ? 2 : 0) + { rival: 0, 'other-cluster': 0, 'set-back': 1, 'left-behind': 4 }[kind];
    const [question] = duplicates.sort((a, b) => rank(a) - rank(b));
    if (question === undefined) return [];
    const questionForOwner = describeByKind[question.kind](question, schedule);
    return {
      ...questionForOwner,
      evidence: [...questionForOwner.evidence, ...evidenceAgainstAdoption(question)],
      backup: question.name,
      next: [...questionForOwner.next, ...chartValuesStep(question.intended, states)],
    };
  });
  return forkQuestion === undefined ? questions : [splitHistoryQuestion(forkQuestion, schedule), ...questions];
}

/** Asks about all changed machines at once. An answer goes through a schedule, but holds for all of them. */
export function questionsAboutMachines([schedule]: readonly Schedule[], states: readonly BackupState[]) {
  const changes = states.flatMap(({ node, machineChange }) => (machineChange ? { node, ...machineChange } : []));
  const [nodes, ids] = [changes.map(({ node }) => node), changes.map(({ id }) => id)];
  if (schedule === undefined || changes.length === 0) return [];
  const question = {
    kind: 'backup-machine-changed' as const,
    schedule: null,
    nodes,
    what: `${nodes.join(', ')} may be ${nodes.length === 1 ? 'a clone' : 'clones'}, so the agents delete no backups`,
    evidence: changes.map(({ node, differences }) => `${node}: ${differences.join('; ')}`),
    next: [
      { when: 'if this is a copy, and the original still runs', args: ['schedule', 'set', schedule.name, '--suspend'] },
      {
        when: 'if the backups are ours, and no original needs them',
        args: ['schedule', 'run', schedule.name, ...ids.flatMap((id) => ['--accept', id])],
      },
      ...chartValuesStep(ids[0], states),
    ],
  };
  return [question];
}

export function questionAboutShrink(
  schedule: ScheduleAssessment,
  states: readonly BackupState[],
): OwnerQuestion | undefined {
  const { name, store, holdsLess: sizeDrop } = schedule;
  if (sizeDrop === null || isAnswered(historyOf(states), shrinkId(sizeDrop))) return undefined;
  return {
    kind: 'backup-holds-less',
    backup: sizeDrop.than,
    what: `the last backup for schedule ${name} holds far less data than an earlier one`,
    evidence: [`${sizeDrop.why} in ${sizeDrop.than}, which retention keeps until you accept the loss`],
    next: [
      { args: ['snapshot', 'diff', sizeDrop.than, '--store', store] },
      ...answerStep('if that much data was deleted on purpose', name, shrinkId(sizeDrop)),
      ...chartValuesStep(shrinkId(sizeDrop), states),
    ],
  };
}

/**
 * Builds the advice step that switches a schedule back to its newer encryption keys, which were lost when the node was
 * reverted to an earlier state.
 */
export function newerKeyStep(schedule: string, recipients: readonly string[]): Advice {
  return {
    note: 'to use the newer keys',
    args: ['schedule', 'set', schedule, ...recipients.flatMap((recipient) => ['--encrypt-to', recipient])],
  };
}

/**
 * The questions from a store check. A check that an earlier release stored names only other writers, which are converted to `rival`
 * questions, which have no IDs for `--accept`.
 */
function questionsFromCheck({ questions, otherWriter, unclaimed = [] }: BackupChainStatus): readonly StoreQuestion[] {
  const legacyQuestions =
    otherWriter === undefined ? unclaimed.map((backup) => ({ ...backup, isSilent: true })) : [otherWriter];
  return questions ?? legacyQuestions.map((question) => ({ kind: 'rival', isSigned: true, ...question }));
}

const ambiguousLatestText = 'with only the store, it is unclear which backup is the latest';

const describeByKind: Readonly<
  Record<StoreQuestion['kind'], (question: StoreQuestion, schedule: Schedule) => OwnerQuestion>
> = {
  rival: (question, { name, store }) => {
    const { node, isSigned, isSilent, intended } = question;
    const suspendArgs = ['schedule', 'set', name, '--suspend'];
    const answerSteps = [...answerStep('once the copy has stopped', name, intended), ...adoptStep(question, name)];
    if (isSilent === true) {
      return {
        kind: 'backup-other-writer',
        nodes: [node],
        what: `it is unknown who wrote a recent backup in store ${store}`,
        evidence: [
          `${question.name} is from ${node}, which the other agents cannot reach, or from a copy of this cluster`,
        ],
        next: [
          { note: `to see whether ${node} answers`, args: ['status'] },
          { when: 'if there is a copy, on the copy', args: suspendArgs },
          ...answerSteps,
        ],
      };
    }
    return {
      kind: 'backup-other-writer',
      what: `another copy of this cluster, such as a clone or a rehearsal, writes backups to store ${store}`,
      evidence: [
        `this cluster's agents did not write ${question.name}, which ${isSigned ? 'has' : 'lacks'} their signature and names the node ${node}`,
        `this cluster neither restores nor deletes the copy's backups, but ${ambiguousLatestText}`,
      ],
      next: [
        { when: 'on the copy', args: suspendArgs },
        { note: "to see the copy's backups", args: ['snapshot', 'list', store] },
        ...answerSteps,
      ],
    };
  },

  'other-cluster': (question, { name, store }) => ({
    kind: 'backup-other-writer',
    what: `store ${store} also has the backups of another cluster, named ${question.cluster}`,
    evidence: [`its last backup is ${question.name}`, ambiguousLatestText],
    next: [
      { note: 'to see them', args: ['snapshot', 'list', store, '--all-clusters'] },
      'if that cluster is still running, give it a folder of its own',
      ...answerStep('once it no longer writes here', name, question.intended),
    ],
  }),

  'set-back': (question, { name, store }) => {
    const { hasNewerSettings, newerKey, intended, time } = question;
    return {
      kind: 'backup-set-back',
      what: 'this cluster seems to have been set back: a machine may have been reverted to an image, or cloned from one',
      evidence: [
        `store ${store} has later backups than the agents remember, up to ${question.name} from ${time}`,
        hasNewerSettings === true
          ? 'those were taken with newer settings, so the agents delete nothing'
          : "the agents' settings may be out of date too, so they delete nothing",
        ...(newerKey === undefined ? [] : ['the encryption keys have changed since, so the agents take no backups']),
      ],
      next: [
        { when: 'if this is a clone', args: ['schedule', 'set', name, '--suspend'] },
        ...(newerKey === undefined ? [] : [newerKeyStep(name, newerKey.recipients)]),
        { note: 'check the keys and the retention rules', args: ['schedule', 'list'] },
        { when: 'to get the later data back', args: ['restore', question.name, '--store', store] },
        ...answerStep('once the data and the settings are right, and to keep the later backups', name, intended),
        ...adoptStep(question, name),
      ],
    };
  },

  'left-behind': (question, { name, store }) => {
    const origin = question.isSigned ? 'that the agents have no record of' : 'from an earlier installation or CA';
    const mayBeRunning = question.adoptableAt !== undefined;
    return {
      kind: 'backup-left-behind',
      what: mayBeRunning
        ? `store ${store} has recent backups of another etcd cluster, which may still be running`
        : `store ${store} has backups ${origin}, which never expire`,
      evidence: [`the last one is ${question.name}, from ${question.time}`],
      next: [
        { note: 'to see them', args: ['snapshot', 'list', store] },
        ...(mayBeRunning ? ['if this cluster is a copy of that one, give it a folder of its own'] : []),
        ...adoptStep(question, name),
        ...answerStep('to keep them permanently', name, question.intended),
      ],
    };
  },
};

function splitHistoryQuestion({ name: backup, node }: StoreQuestion, { name, store }: Schedule): OwnerQuestion {
  return {
    kind: 'backup-other-writer',
    nodes: [node],
    what: `the agents cannot reach each other, so their backups in store ${store} look like those of two clusters`,
    evidence: [`another agent does not know that ${node} wrote ${backup}`, ambiguousLatestText],
    next: [{ args: ['schedule', 'run', name] }, "to keep this from recurring, open the agents' port between the nodes"],
  };
}

function evidenceAgainstAdoption({ differences, adoptableAt }: StoreQuestion): string[] {
  return [
    ...(differences === undefined ? [] : [`it has ${differences.join('; ')}`]),
    ...(adoptableAt === undefined
      ? []
      : [`if no more of those backups appear until ${adoptableAt}, you can then adopt them, so that they expire`]),
  ];
}

function adoptStep({ ours, count }: StoreQuestion, schedule: string): Advice[] {
  const subject = count === 1 ? 'that backup is' : `those ${count} backups are`;
  return answerStep(`if ${subject} this cluster's own, and may expire by its rules after a week`, schedule, ours);
}

function answerStep(when: string, schedule: string, id: string | undefined): Advice[] {
  return id === undefined ? [] : [{ when, args: ['schedule', 'run', schedule, '--accept', id] }];
}

function chartValuesStep(id: string | undefined, states: readonly BackupState[]): Advice[] {
  const isDeclared = id !== undefined && states.some(({ declaration }) => declaration !== undefined);
  return isDeclared ? ['instead of using --accept, you can add its ID to backups.accept in the values'] : [];
}
