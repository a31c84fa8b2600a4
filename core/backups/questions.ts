/**
 * Describes the backup problems that need a decision from the cluster's owner, each with the commands for the possible
 * answers. Pure.
 */
import type { Advice } from '../base/errors/advice.ts';
import { isAnswered, shrinkId } from '../data/snapshot/answers.ts';
import { historyOf, type BackupHistory } from '../data/snapshot/lineage.ts';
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

/** Whether the history lacks both an answer to the question, and the backup in question. */
export function isOpen(question: StoreQuestion, history: BackupHistory | undefined): boolean {
  const { kind, isSigned, intended = '', writer = '', number = Infinity } = question;
  const isOurs = kind !== 'other-cluster' && isSigned && number <= (history?.writers[writer] ?? 0);
  return !isOurs && !isAnswered(history, intended);
}

/**
 * Builds the questions about backups that aren't part of this cluster's history. Uses every node's store check, because
 * agents that can't reach each other have different histories.
 */
export function questionsAboutWriters(
  schedule: Schedule,
  checks: readonly BackupChainStatus[],
  states: readonly BackupState[],
): OwnerQuestion[] {
  const history = historyOf(states);
  const asked = checks.flatMap(({ questions = [] }) => questions);
  const open = asked.filter((question) => isOpen(question, history));
  const forkQuestion = open.some(({ kind }) => kind !== 'left-behind')
    ? undefined
    : asked.find(
        (question) =>
          question.isFork === true && !open.includes(question) && !isAnswered(history, question.intended ?? ''),
      );
  const questions = [...Map.groupBy(open, ({ name }) => name).values()].flatMap((duplicates) => {
    // If nodes disagree about a backup, prefer the best-informed node. `rival` wins over `set-back`, because a node
    // that saw the backup appear can't have been reverted to before it.
    const rank = ({ kind, isSilent }: StoreQuestion) =>
      (isSilent === true ? 2 : 0) + { rival: 0, 'other-cluster': 0, 'set-back': 1, 'left-behind': 4 }[kind];
    const [question] = duplicates.sort((a, b) => rank(a) - rank(b));
    if (question === undefined) return [];
    const { evidence, next, ...description } = describeByKind[question.kind](question, schedule);
    return {
      ...description,
      evidence: [
        ...evidence,
        ...(question.differences === undefined ? [] : [`it has ${question.differences.join('; ')}`]),
      ],
      backup: question.name,
      next: [...next, ...chartValuesStep(question.intended, states)],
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

const ambiguousLatestText = 'with only the store, it is unclear which backup is the latest';

const describeByKind: Readonly<
  Record<StoreQuestion['kind'], (question: StoreQuestion, schedule: Schedule) => OwnerQuestion>
> = {
  rival: (question, { name, store }) => {
    const { node, isSigned, isSilent, intended } = question;
    const origin = isSigned ? 'a clone or a rehearsal' : 'an earlier installation, or a copy of this cluster';
    return {
      kind: 'backup-other-writer',
      nodes: isSilent === true ? [node] : [],
      what: `store ${store} has backups that this cluster's agents did not write, so they delete nothing`,
      evidence: [
        isSilent === true
          ? `${question.name} is from ${node}, which the other agents cannot reach, or from a copy of this cluster`
          : `the last one is ${question.name}, taken on ${node} at ${question.time} by ${origin}`,
        ambiguousLatestText,
      ],
      next: [
        ...(isSilent === true ? [{ note: `to see whether ${node} answers`, args: ['status'] }] : []),
        { when: 'if a copy is running, on the copy', args: ['schedule', 'set', name, '--suspend'] },
        { note: 'to see those backups', args: ['snapshot', 'list', store] },
        ...answerStep('if their writer has stopped, to keep them', name, intended),
        ...adoptStep(question, name),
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
    const { hasNewerSettings, isAhead, newerKey, intended, time } = question;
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
        isAhead === true
          ? { when: 'to get the later data back', args: ['restore', question.name, '--store', store] }
          : { note: 'to see whether any data is missing', args: ['snapshot', 'diff', question.name, '--store', store] },
        ...answerStep('once the data and the settings are right, and to keep the later backups', name, intended),
        ...adoptStep(question, name),
      ],
    };
  },

  'left-behind': (question, { name, store }) => ({
    kind: 'backup-left-behind',
    what: `store ${store} has backups ${question.isSigned ? 'that a rebuild has left behind' : 'from an earlier installation or CA'}, which never expire`,
    evidence: [`the last one is ${question.name}, from ${question.time}`],
    next: [
      { note: 'to see them', args: ['snapshot', 'list', store] },
      ...adoptStep(question, name),
      ...answerStep('to keep them permanently', name, question.intended),
    ],
  }),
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
