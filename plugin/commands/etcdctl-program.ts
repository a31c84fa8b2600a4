/** The commands that we have when we are started as `etcdctl` or `etcdutl`. See etcdctl/DESIGN.md. */
import { constants } from 'node:os';
import { raceAbort } from '../../core/base/async/abort.ts';
import { exitCode, Failure, type ExitCode } from '../../core/base/errors/failure.ts';
import { minorOf } from '../../core/base/versions/etcd-versions.ts';
import { programVersion, standInNotice } from '../../core/base/versions/version.ts';
import type { CommandContext } from '../connect/context.ts';
import type { EtcdctlFormat } from '../report/etcdctl-format.ts';
import { renderEtcdctlFailure } from '../report/failure.ts';
import { EtcdctlCall } from './etcdctl/call.ts';
import {
  assertOperands,
  badChoiceFailure,
  globalFlags,
  notCoveredFailure,
  parseCommandLine,
  withVariables,
  withWatchRange,
  type Syntax,
} from './etcdctl/command-line.ts';
import { del, get, put, watch } from './etcdctl/keys.ts';
import { compact, disarmAlarms, hashKeys, listAlarms } from './etcdctl/maintenance.ts';

type ToolName = 'etcdctl' | 'etcdutl';

interface StandInCommand extends Syntax {
  /** Default: the command prints the same in every format. */
  readonly formats?: readonly EtcdctlFormat[];
  /** Set if the command needs no etcd. It then reads no variables, and etcdutl has it too. */
  readonly isOffline?: true;
  /** Set if the command writes files, and must remove them after a signal. */
  readonly cleansUp?: true;
  /** The exit code of a failure, if it isn't 1. */
  readonly failsWith?: number;
  readonly run: (call: EtcdctlCall, tool: ToolName) => Promise<ExitCode> | Promise<void>;
}

/** From pkg/cobrautl/error.go. */
const etcdctlExit = { badConnection: 2, badFeature: 4, interrupted: 5, badArguments: 128 };
/** The only minor version in which both tools can restore, like ours. Scripts that check the version still work. */
const claimedVersion = '3.5.30';

const keyFormats = ['simple', 'json', 'fields'] as const;
const allFormats = [...keyFormats, 'table'] as const;

const onEndpoints = (run: 'runEndpointHealth' | 'runEndpointStatus') => async (call: EtcdctlCall) =>
  (await import('./endpoint/run-endpoint.ts'))[run]({
    flags: {},
    context: call.context,
    open: () => call.connect('all'),
    standIn: { format: call.format, isHex: call.has('hex') },
  });
const memberChange = (does: 'add' | 'remove' | 'update' | 'promote' | 'move-leader', operands: string, flags = '') =>
  ({
    operands,
    flags,
    formats: does === 'move-leader' ? ['simple'] : ['simple', 'json'],
    run: async (call) => (await import('./etcdctl/members.ts')).changeMember(call, does),
  }) satisfies StandInCommand;

const commands: Readonly<Record<string, StandInCommand>> = {
  version: { operands: '', isOffline: true, run: printVersion },
  'snapshot save': {
    operands: 'FILE',
    cleansUp: true,
    failsWith: etcdctlExit.interrupted,
    run: async (call) => (await import('./etcdctl/save.ts')).save(call),
  },
  'snapshot status': {
    operands: 'FILE',
    formats: allFormats,
    isOffline: true,
    run: async ({ operands: [file = ''], format, context }) =>
      (await import('./snapshot/as-etcdutl.ts')).printPlainStatus(file, format, context),
  },
  'snapshot restore': {
    operands: 'FILE',
    flags:
      'data-dir= wal-dir= name= initial-cluster= initial-cluster-token= initial-advertise-peer-urls= skip-hash-check bump-revision= mark-compacted initial-memory-map-size=',
    isOffline: true,
    cleansUp: true,
    run: async (call) => (await import('./snapshot/as-etcdutl.ts')).restorePlainFile(call.operands[0] ?? '', call),
  },
  'endpoint health': { operands: '', flags: 'cluster', formats: allFormats, run: onEndpoints('runEndpointHealth') },
  'endpoint status': { operands: '', flags: 'cluster', formats: allFormats, run: onEndpoints('runEndpointStatus') },
  'endpoint hashkv': { operands: '', flags: 'cluster rev=', formats: allFormats, run: hashKeys },
  'member list': {
    operands: '',
    flags: 'consistency=',
    formats: allFormats,
    run: async (call) => (await import('./etcdctl/members.ts')).listMembers(call),
  },
  'member add': memberChange('add', 'NAME', 'peer-urls= learner'),
  'member remove': memberChange('remove', 'ID'),
  'member update': memberChange('update', 'ID', 'peer-urls='),
  'member promote': memberChange('promote', 'ID'),
  'move-leader': memberChange('move-leader', 'ID'),
  'alarm list': { operands: '', formats: keyFormats, run: listAlarms },
  'alarm disarm': { operands: '', formats: keyFormats, run: disarmAlarms },
  compaction: { operands: 'REVISION', flags: 'physical', run: compact },
  defrag: {
    operands: '',
    flags: 'cluster',
    run: async (call) => (await import('./etcdctl/defrag.ts')).defragment(call),
  },
  get: {
    operands: 'KEY [END]',
    flags: 'prefix from-key rev= limit= keys-only count-only print-value-only consistency= order= sort-by=',
    formats: keyFormats,
    run: get,
  },
  put: { operands: 'KEY [VALUE]', flags: 'lease= prev-kv ignore-value ignore-lease', formats: keyFormats, run: put },
  del: { operands: 'KEY [END]', flags: 'prefix from-key range prev-kv', formats: keyFormats, run: del },
  watch: { operands: 'KEY [END]', flags: 'prefix rev= prev-kv', formats: keyFormats, run: watch },
};

/** The real tools' other commands. */
const notCovered: Readonly<Record<ToolName, string>> = {
  etcdctl: 'auth check completion diagnosis downgrade elect lease lock make-mirror role txn user',
  etcdutl: 'backup completion defrag hash hashkv iterate-bucket list-bucket migrate',
};

/** @returns the exit code. Reports its own failures. */
export async function runAsEtcdTool(tool: ToolName, args: readonly string[], context: CommandContext): Promise<number> {
  const { terminal, signal, environment } = context;
  const ownCommands = Object.fromEntries(
    Object.entries(commands).filter(([, { isOffline }]) => tool === 'etcdctl' || isOffline),
  );
  let command: StandInCommand | undefined;
  try {
    const api = environment['ETCDCTL_API'] || '3';
    if (tool === 'etcdctl' && api !== '3') throw notCoveredFailure(`ETCDCTL_API=${api}`);
    const line = parseCommandLine(
      args[0] === 'help' ? [...args.slice(1), '--help'] : args,
      ownCommands,
      notCovered[tool].split(' '),
    );
    const found = ownCommands[line.name];
    if (found === undefined || line.flags.get('help') === 'true') {
      terminal.print(
        formatHelp(
          tool,
          Object.entries(ownCommands).filter(([name]) => name.startsWith(line.name)),
        ),
      );
      return exitCode.done;
    }
    const { flags, unknownVariables } = withVariables(line.flags, found.isOffline ? {} : environment);
    for (const name of unknownVariables) terminal.note(`warning: unrecognized environment variable ${name}`);
    const wholeLine = withWatchRange({ ...line, flags }, environment);
    assertOperands(wholeLine, found);
    const call = new EtcdctlCall(wholeLine, chooseFormat(flags.get('write-out'), found), context);
    command = found;
    const work = Promise.resolve(command.run(call, tool)).then((exit) => exit ?? exitCode.done);
    return await (command.cleansUp ? work : raceAbort(work, signal));
  } catch (error) {
    const cause: unknown = signal.reason instanceof Failure && signal.reason.cause;
    // etcdctl doesn't handle signals, so the shell reports the signal.
    if (cause === 'SIGINT' || cause === 'SIGTERM' || cause === 'SIGHUP') return 128 + constants.signals[cause];
    terminal.note(renderEtcdctlFailure(error));
    return exitCodeOf(error) ?? command?.failsWith ?? exitCode.failed;
  }
}

function exitCodeOf(error: unknown): number | undefined {
  if (!(error instanceof Failure)) return undefined;
  if (error.reason === 'unknown-output-format') return etcdctlExit.badFeature;
  // Without a user, etcdctl doesn't log in, and only its request fails.
  const hasNoUser = error.why?.includes('user name is empty') === true;
  if (error.reason === 'endpoint-login-refused' && !hasNoUser) return etcdctlExit.badConnection;
  if (error.reason === 'watch-ended') return etcdctlExit.interrupted;
  return error.exit === exitCode.usage ? etcdctlExit.badArguments : undefined;
}

/** Unlike etcdctl, refuses a format before the command has changed anything. */
function chooseFormat(given = 'simple', { formats = allFormats }: StandInCommand): EtcdctlFormat {
  const format = formats.find((each) => each === given);
  if (format === undefined) throw badChoiceFailure(`${given} not supported as output format`, formats);
  return format;
}

function printVersion({ context: { terminal } }: EtcdctlCall, tool: ToolName): Promise<void> {
  terminal.print(`${tool} version: ${claimedVersion}\nAPI version: ${minorOf(claimedVersion)}\n`);
  terminal.note(`${standInNotice} ${programVersion}, standing in for ${tool}.`);
  return Promise.resolve();
}

function formatHelp(tool: ToolName, shown: readonly (readonly [string, StandInCommand])[]): string {
  const spell = (flags = '') => flags.replace(/\S+/g, '--$&').replaceAll('=', '=…');
  return [
    `${standInNotice} ${programVersion}, standing in for ${tool}. Only these commands and flags are supported.`,
    '',
    ...shown.map(
      ([name, { operands, flags }]) => `  ${[tool, name, operands, spell(flags)].filter(Boolean).join(' ')}`,
    ),
    '',
    `Global flags: ${spell(tool === 'etcdctl' ? globalFlags : 'write-out=')}\n`,
  ].join('\n');
}
