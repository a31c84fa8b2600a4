import type { Message } from '../../../core/base/errors/advice.ts';
import { CronSchedule, type CronSpec } from '../../../core/backups/cron.ts';
import {
  chooseEncoding,
  defaultEncryption,
  isEncrypted,
  type EncodingDefinitions,
} from '../../../core/backups/encoding.ts';
import { cronOf, scheduleSpecFromFlags, type SetFlags } from '../../../core/backups/flags/schedule-flags.ts';
import { redactedSchedule } from '../../../core/backups/notify-url.ts';
import { incrementalIntervalSeconds, type ScheduleSpec } from '../../../core/backups/schedule.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { nodeStateApi } from '../../../core/api/routes/node-state.ts';
import { advise, exitCode, Failure, type ExitCode, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { validateStoreName } from '../../../core/backups/store/store-name.ts';
import { formatDurationFlag } from '../../../core/base/time/time-flag.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandInput, CommandContext } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatTime } from '../../report/units.ts';
import { warnOfUnreachableNodes } from '../../report/unreachable-nodes.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { findStore } from '../../stores/store-connections.ts';
import { chooseRecipients } from '../choose-key.ts';
import { refusePlainAmongEncrypted, unencryptedPkiFailure } from '../destination.ts';
import { differentKeyNotes } from '../other-keys.ts';
import { formatRetentionRules } from '../rule-flags.ts';

/** `schedule set`: validates everything up front, so that mistakes don't first show up in an unattended backup. */
export async function runScheduleSet(
  options: CommandInput<ClusterAccessFlags & SetFlags & { readonly output?: string }> & { readonly name: string },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  // If the flags describe a complete schedule, validate it before connecting.
  if (cronOf(flags) !== undefined && flags.store !== undefined) await scheduleSpecFromFlags(options.name, flags);
  const open = once(options.open);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const listRequest = scheduleApi.list.request();
  const { schedules } = await askAnyAgent(await open(), listRequest, signal);
  const existingSchedule = schedules.find(({ name }) => name === options.name);
  const storeName = flags.store ?? existingSchedule?.store;
  const location =
    storeName === undefined
      ? parseStoreLocation(undefined)
      : { kind: 'name' as const, name: validateStoreName(storeName) };
  const resolvedStore = await findStore(location, { flags, context, open }, 'with --store NAME');
  const { definition, title } = resolvedStore;
  const spec = await scheduleSpecFromFlags(options.name, { ...flags, store: title }, existingSchedule);
  const { stores } = await loadKnownStores({ flags, context, open });
  const specWithKey = existingSchedule?.store === title ? spec : await withKey(spec, { stores, schedules }, context);
  const usesEncryption = isEncrypted(specWithKey, definition);
  if (specWithKey.withPki === true && !usesEncryption) throw unencryptedPkiFailure();
  const isResumed = existingSchedule?.paused === true && specWithKey.paused !== true;
  if (isResumed && (specWithKey.encryptTo ?? definition?.encryptTo) === undefined) {
    progress.wait(`looking at the backups in ${title}`);
    const what = `the backups of schedule ${specWithKey.name}`;
    await refusePlainAmongEncrypted(resolvedStore, { storeContext: { flags, context, open }, what });
  }
  const usesPkiDefault = existingSchedule === undefined && flags.withPki === undefined;
  const needsStates = usesPkiDefault || specWithKey.incrementMinutes !== undefined;
  const connection = await open();
  const states = needsStates ? await fetchNodeStates(connection, { isRequired: usesPkiDefault, signal }) : [];
  const hasPki = usesPkiDefault && states.some(hasPkiToSave);
  const withPki = hasPki && usesEncryption;
  const schedule = withPki ? { ...specWithKey, withPki } : specWithKey;
  const request = scheduleApi.set.request({ body: { schedule, by: defaultAccessFileOwner() } });
  // Only an agent beside a member can take increments, and so tell whether they will work.
  const hasMember = (name: string) => states.some(({ node, etcd }) => node === name && etcd !== undefined);
  const nodes = connection.nodes.toSorted((a, b) => Number(hasMember(b.name)) - Number(hasMember(a.name)));
  const reply = await askAnyAgent({ ...connection, nodes }, request, signal);
  progress.end();
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { ...reply, schedule: redactedSchedule(reply.schedule) }, format);
  } else {
    const nextRunMs = new CronSchedule(schedule).ticksAround(Date.now()).next;
    const nextRunText =
      nextRunMs === undefined || schedule.paused === true ? 'paused' : `next ${formatTime(new Date(nextRunMs))}`;
    const seconds = incrementalIntervalSeconds(schedule);
    const incrementsNote = seconds === undefined ? '' : `, increments every ${formatDurationFlag(seconds)}`;
    terminal.print(
      `Schedule ${schedule.name} is ${reply.unchanged === true ? 'unchanged' : 'set'}: ${schedule.cron} (${schedule.timeZone ?? 'UTC'}) to ${schedule.store}${incrementsNote}, keeps ${formatRetentionRules(schedule.keep)}; ${nextRunText}\n`,
    );
    if (existingSchedule !== undefined) {
      for (const line of describeScheduleChanges(existingSchedule, schedule)) terminal.print(`  ${line}\n`);
    }
  }
  if (specWithKey.encryptTo !== spec.encryptTo && usesEncryption) {
    terminal.note(`Store ${title} has no key, so the schedule has its own: ${specWithKey.encryptTo?.join(', ') ?? ''}`);
  }
  if (definition !== undefined && flags.encryption !== false) {
    for (const note of differentKeyNotes(schedule, definition, flags.encryptTo !== undefined)) terminal.note(note);
  }
  if (withPki) {
    terminal.note(
      "The backups include the control plane's PKI, which etcd doesn't hold and new machines would need. To leave it out: --no-with-pki",
    );
  } else if (hasPki) {
    terminal.note(
      "The cluster could not be rebuilt on new machines, because these backups lack the control plane's PKI. To include it, encrypt them with --encrypt-to age1...",
    );
  }
  if (schedule.incrementMinutes !== undefined && reply.noIncrements !== undefined) {
    terminal.doubt(advise`there will be no increments, only full backups: ${reply.noIncrements}`);
  }
  for (const warning of frequentCronWarning(schedule, flags)) terminal.note(warning);
  warnOfUnreachableNodes(terminal, reply.unreached, 'is not updated yet; it catches up when it is back');
  if (Object.keys(schedule.keep).length === 0) {
    terminal.note(
      'Nothing is ever deleted, because no rule limits what is kept. To change that: --keep-last, --keep-daily, --max-age and others.',
    );
  }
  return reply.unreached.length === 0 ? exitCode.done : exitCode.degraded;
}

/**
 * Gives a new or moved schedule a key if neither it nor its store has one. A moved schedule keeps the key that it used
 * before. We record the result in the schedule, because agents look only at the schedule and its store.
 * @param definitions the definitions before the change.
 * @throws {Failure} the failures of `chooseRecipients`.
 */
export async function withKey(
  spec: ScheduleSpec,
  definitions: EncodingDefinitions,
  context: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<ScheduleSpec> {
  const storeOf = ({ store }: { readonly store: string }) => definitions.stores.find(({ name }) => name === store);
  const store = storeOf(spec);
  if (spec.encryptTo !== undefined || store === undefined || isEncrypted({}, store)) return spec;
  const previous = definitions.schedules.find(({ name }) => name === spec.name);
  const previousKey = previous === undefined ? [] : chooseEncoding(previous, storeOf(previous)).encryptTo;
  const decision = defaultEncryption(store, definitions, { continuesBackups: false });
  const encryptTo =
    previousKey.length > 0 ? previousKey : await chooseRecipients(decision, `schedule ${spec.name}`, context);
  // Leave the choice of plain text in the store, so that the schedule follows if the store gets a key.
  return encryptTo.length === 0 && store.encryptTo !== undefined ? spec : { ...spec, encryptTo: [...encryptTo] };
}

/**
 * Asks every agent, because with an external etcd, some have only a member and others only an API server.
 * @throws {Failure} if a state is required and no agent reports one. A new schedule would otherwise leave out the PKI without a word.
 */
async function fetchNodeStates(
  connection: ClusterConnection,
  { isRequired, signal }: { readonly isRequired: boolean; readonly signal: AbortSignal },
): Promise<NodeState[]> {
  const replies = await askEachAgent(connection, nodeStateApi.current.request(), signal);
  const states = [...replies.values()].flatMap((reply) => (reply instanceof Failure ? [] : reply));
  const [firstReply] = replies.values();
  if (isRequired && states.length === 0 && firstReply instanceof Failure) throw firstReply;
  return states;
}

/**
 * Whether a bundle can save the node's PKI, which requires static pods. Installers keep their PKI elsewhere and back it
 * up themselves.
 */
function hasPkiToSave({ workloads, etcd }: NodeState): boolean {
  return (
    etcd?.managedBy === undefined &&
    workloads.some(({ by, component }) => by === 'static-pod' && component === 'kube-apiserver')
  );
}

/** This many runs an hour is probably a mistake. */
const suspiciousRunsPerHour = 20;

/** One line per changed setting, such as `drill: 0 5 * * 0 -> none`. */
export function describeScheduleChanges(before: ScheduleSpec, after: ScheduleSpec): string[] {
  const newSettings = describeSettings(after);
  return Object.entries(describeSettings(before)).flatMap(([setting, oldValue]) =>
    oldValue === newSettings[setting] ? [] : [`${setting}: ${oldValue} -> ${newSettings[setting] ?? ''}`],
  );
}

function describeSettings(schedule: ScheduleSpec): Record<string, string> {
  const { cron, timeZone = 'UTC', store, encryptTo, compress, withPki, keep, drill, defrag, paused } = schedule;
  const { jitterSeconds, limitSeconds } = schedule;
  const interval = incrementalIntervalSeconds(schedule);
  const formatSeconds = (value: number | undefined) => (value === undefined ? 'default' : formatDurationFlag(value));
  return {
    time: `${cron} (${timeZone})`,
    store,
    keeps: formatRetentionRules(keep),
    'encrypted to': encryptTo === undefined ? 'same as the store' : encryptTo.join(', ') || 'nobody',
    compression: compress ?? 'same as the store',
    'with the PKI': withPki === true ? 'yes' : 'no',
    increments: interval === undefined ? 'none' : `every ${formatDurationFlag(interval)}`,
    drill: drill?.cron ?? 'none',
    defragments: defrag === undefined ? 'never' : `when ${defrag.freePercent} % is free`,
    jitter: formatSeconds(jitterSeconds),
    timeout: formatSeconds(limitSeconds),
    notifies: redactedSchedule(schedule).notify?.join(', ') ?? 'nobody',
    state: paused === true ? 'suspended' : 'active',
  };
}

/** Catches a common mistake: `* *\/5 * * *` when the user means every five hours. Checks only expressions that the user has just typed. */
export function frequentCronWarning(
  { cron, timeZone, drill }: ScheduleSpec,
  flags: Pick<SetFlags, 'cron' | 'drill'>,
): string[] {
  const warnIfTooFrequent = (activity: string, cronSpec: CronSpec) => {
    const runsPerHour = new CronSchedule(cronSpec).maxTicksPerHour(Date.now());
    if (runsPerHour < suspiciousRunsPerHour) return [];
    const hourlyCron = cronSpec.cron.trim().replace(/^\S+/, '0');
    return [
      `warning: "${cronSpec.cron}" means ${runsPerHour} ${activity} an hour; for one in each of these hours, use "${hourlyCron}"`,
    ];
  };
  return [
    ...(flags.cron === undefined ? [] : warnIfTooFrequent('backups', { cron, timeZone })),
    ...(drill === undefined || flags.drill === undefined ? [] : warnIfTooFrequent('drills', drill)),
  ];
}

/** Longer than the one minute that an agent allows a notification program to run. */
const notifyTimeoutMs = 75_000;

/**
 * Has every agent send a test message to the schedule's `--notify` targets. We test all nodes because any of them may
 * have to send a real notification, and their firewalls and programs can differ.
 * @returns exit code 3 unless every target has accepted every node's message.
 */
export async function testNotifications(
  connection: ClusterConnection,
  scheduleName: string,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<ExitCode> {
  const { schedules } = await askAnyAgent(connection, scheduleApi.list.request(), signal);
  if ((schedules.find(({ name }) => name === scheduleName)?.notify ?? []).length === 0) {
    terminal.doubt(
      advise`no test message was sent, because the schedule notifies nobody. To add a webhook: $ kubectl etcd schedule set ${scheduleName} --notify FILE --test-notify`,
    );
    return exitCode.degraded;
  }
  using progress = new Progress(terminal, 'sending a test message from each node');
  const request = {
    ...scheduleApi.testNotify.request({ body: { schedule: scheduleName } }),
    timeoutMs: notifyTimeoutMs,
  };
  const replies = await askEachAgent(connection, request, signal);
  progress.end();
  const failureMessages: Message[] = [];
  for (const [node, reply] of replies) {
    if (reply instanceof Failure) {
      failureMessages.push(advise`${node} sent no test message: ${formatFailureSummary(reply)}`);
    } else if (reply.deliveries.length === 0) {
      failureMessages.push(`${node} sent no test message: it is not updated yet`);
    } else {
      for (const { to: target, why } of reply.deliveries) {
        if (why === undefined) terminal.note(`${node}: ${target} accepted the test message`);
        else failureMessages.push(`${node} cannot notify ${target}: ${why}`);
      }
    }
  }
  if (failureMessages.length === 0) return exitCode.done;
  for (const failure of failureMessages) terminal.doubt(failure);
  terminal.note(advise`Once that is fixed, test again: $ kubectl etcd schedule set ${scheduleName} --test-notify`);
  return exitCode.degraded;
}
