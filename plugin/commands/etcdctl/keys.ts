/** etcdctl's `get`, `put`, `del` and `watch`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, messageOf, wrongUsage } from '../../../core/base/errors/failure.ts';
import { etcdVersionHasBehavior } from '../../../core/base/versions/etcd-versions.ts';
import {
  callDirectly,
  watchDirectly,
  type DirectReply,
  type KeyValue,
  type WatchReply,
} from '../../../core/cluster/etcd/direct-client.ts';
import type { KeyRange } from '../../../core/cluster/etcd/member-client.ts';
import { nextPageKeyRange, rangeForKeyOrPrefix } from '../../../core/cluster/etcd/next-range.ts';
import { GrpcError, grpcStatus } from '../../../core/cluster/grpc/session.ts';
import {
  formatFields,
  goQuote,
  headerFields,
  hexEscapes,
  protoJson,
  type EtcdctlField,
  type EtcdctlStyle,
} from '../../report/etcdctl-format.ts';
import { jsonText } from '../../report/output.ts';
import { etcdVersionOf, type EtcdctlCall } from './call.ts';
import { badChoiceFailure, parseInteger } from './command-line.ts';

const zeroByte = Buffer.from([0]);
const newline = Buffer.from('\n');
const keysPerPage = 2_000n;
const rewatchMs = 500;
const timeToCancelMs = 2_000;

function rangeOf(call: EtcdctlCall): { readonly key: Buffer; readonly range_end?: Buffer } {
  const [name = '', end] = call.operands;
  const key = Buffer.from(name);
  if ([end !== undefined, call.has('prefix'), call.has('from-key')].filter(Boolean).length > 1) {
    throw wrongUsage("give only one of --prefix, --from-key and the range's end");
  }
  if (end !== undefined) return { key, range_end: Buffer.from(end) };
  const prefixRange = rangeForKeyOrPrefix(key.toString('latin1'), true);
  if (call.has('from-key')) return { key: prefixRange.from, range_end: zeroByte };
  return call.has('prefix') ? { key: prefixRange.from, range_end: prefixRange.end } : { key };
}

/** @returns the position of the flag's value in `choices`, which is its number in etcd's API. */
function choiceOf(call: EtcdctlCall, flag: string, choices: readonly string[]): number {
  const value = call.value(flag) ?? '';
  const index = value === '' ? 0 : choices.indexOf(value.toUpperCase());
  if (index === -1) throw badChoiceFailure(`--${flag} cannot be "${value}"`, choices.filter(Boolean));
  return index;
}

/** The pairs in the simple format, or in `fields` with this prefix before each name. */
function formatPairs(call: EtcdctlCall, style: EtcdctlStyle, pairs: readonly (KeyValue | null)[], prefix = ''): Buffer {
  const toFields = (pair: KeyValue): EtcdctlField[] => [
    [`${prefix}Key`, goQuote(pair.key)],
    [`${prefix}CreateRevision`, pair.create_revision],
    [`${prefix}ModRevision`, pair.mod_revision],
    [`${prefix}Version`, pair.version],
    [`${prefix}Value`, goQuote(pair.value)],
    [`${prefix}Lease`, pair.lease],
  ];
  const present = pairs.filter((pair) => pair !== null);
  if (call.format === 'fields') return Buffer.from(formatFields(present.flatMap(toFields), style));
  const lines = present.flatMap(({ key, value }) => (call.has('print-value-only') ? [value] : [key, value]));
  return Buffer.concat(lines.flatMap((line) => [call.has('hex') ? Buffer.from(hexEscapes(line)) : line, newline]));
}

export async function get(call: EtcdctlCall): Promise<void> {
  const { format } = call;
  if (call.has('count-only') && (call.has('keys-only') || format !== 'fields')) {
    throw wrongUsage('--count-only is only for `--write-out=fields`, without --keys-only');
  }
  if (call.has('print-value-only') && format !== 'simple') {
    throw wrongUsage('print-value-only is only for `--write-out=simple`');
  }
  await call.context.terminal.printAll(formatListing(call));
}

/** Reads page by page at one revision, so that memory doesn't grow with the range. etcd can sort only a single reply. */
async function* formatListing(call: EtcdctlCall): AsyncGenerator<Buffer | string, void, undefined> {
  const { format } = call;
  const request = {
    ...rangeOf(call),
    revision: parseInteger('--rev', call.value('rev')),
    sort_order: choiceOf(call, 'order', ['', 'ASCEND', 'DESCEND']),
    sort_target: choiceOf(call, 'sort-by', ['KEY', 'VERSION', 'CREATE', 'MODIFY', 'VALUE']),
    serializable: choiceOf(call, 'consistency', ['L', 'S']) === 1,
    keys_only: call.has('keys-only'),
    count_only: call.has('count-only'),
  };
  const limit = BigInt(parseInteger('--limit', call.value('limit')));
  const isPaged = limit <= 0n && request.sort_target === 0 && request.sort_order !== 2;
  const target = await call.target();
  const style = await call.fieldStyleOf(target.member);
  const read = (changes: object) =>
    callDirectly(target, 'KV.Range', { ...request, limit: String(isPaged ? keysPerPage : limit), ...changes });
  const firstPage = await read({});
  const { header, count } = firstPage;
  const revision = BigInt(request.revision) > 0n ? request.revision : String(header.revision);
  if (format === 'fields') yield formatFields(headerFields(header), style);
  if (format === 'json') yield `{"header":${jsonText(protoJson(header))}`;
  const hasKeys = firstPage.kvs.length > 0;
  const pages =
    isPaged && firstPage.more && request.range_end !== undefined
      ? readPages(firstPage, { from: request.key, end: request.range_end }, ({ from, end }) =>
          read({ key: from, range_end: end, revision }),
        )
      : [firstPage];
  let separator = ',"kvs":[';
  for await (const { kvs } of pages) {
    if (kvs.length === 0) continue;
    yield format === 'json' ? separator + jsonText(kvs.map(protoJson)).slice(1, -1) : formatPairs(call, style, kvs);
    separator = ',';
  }
  const more = !isPaged && firstPage.more;
  if (format === 'fields') yield formatFields(Object.entries({ More: more, Count: count }), style);
  const ending = [hasKeys ? ']' : '', more ? ',"more":true' : '', count > 0n ? `,"count":${count}` : ''];
  if (format === 'json') yield `${ending.join('')}}\n`;
}

type Page = DirectReply<'KV.Range'>;

/** Yields the first page and all that follow. Some may be empty. */
async function* readPages(
  firstPage: Page,
  fullRange: KeyRange,
  read: (range: KeyRange) => Promise<Page>,
): AsyncGenerator<Page, void, undefined> {
  for (let range: KeyRange | undefined = fullRange; range !== undefined;) {
    const page: Page = range === fullRange ? firstPage : await read(range);
    yield page;
    const [first, last] = [page.kvs[0]?.key, page.kvs.at(-1)?.key];
    const remainingKeys = page.more ? Math.max(1, Number(page.count) - page.kvs.length) : 0;
    range = nextPageKeyRange(range, first && last && { first, last, remainingKeys }, fullRange.end);
  }
}

export async function put(call: EtcdctlCall): Promise<void> {
  const [key = '', given] = call.operands;
  const [lease = '0', ignoresValue] = [call.value('lease'), call.has('ignore-value')];
  if (!/^[\da-f]{1,16}$/i.test(lease)) throw wrongUsage(`bad lease ID "${lease}", expecting ID in Hex`);
  if (ignoresValue && given !== undefined) throw wrongUsage('--ignore-value takes no value');
  const readsInput = given === undefined && !ignoresValue;
  const value = readsInput ? await buffer(call.context.terminal.takeInput()) : Buffer.from(given ?? '');
  if (readsInput && value.length === 0) throw wrongUsage('put needs a value, as an argument or on standard input');
  const target = await call.target();
  const style = await call.fieldStyleOf(target.member);
  const reply = await callDirectly(target, 'KV.Put', {
    key: Buffer.from(key),
    value,
    lease: String(BigInt.asIntN(64, BigInt(`0x${lease}`))),
    prev_kv: call.has('prev-kv'),
    ignore_value: ignoresValue,
    ignore_lease: call.has('ignore-lease'),
  });
  printChange(call, style, reply, { simple: 'OK', fields: headerFields(reply.header), oldPairs: [reply.prev_kv] });
}

export async function del(call: EtcdctlCall): Promise<void> {
  const request = { ...rangeOf(call), prev_kv: call.has('prev-kv') };
  const target = await call.target();
  const style = await call.fieldStyleOf(target.member);
  const [key = '', end] = call.operands;
  const mayMeanTwoKeys = end !== undefined && !call.has('range');
  if (mayMeanTwoKeys && !etcdVersionHasBehavior(await etcdVersionOf(target.member), 'deletesRangeAtOnce')) {
    call.context.terminal.note(
      `Warning: all keys from ${goQuote(key)} up to ${goQuote(end)} will be deleted in ${timeToCancelMs / 1000} seconds. Press Ctrl-C to cancel. --range skips this delay.`,
    );
    await sleep(timeToCancelMs, undefined, { signal: call.context.signal });
  }
  const reply = await callDirectly(target, 'KV.DeleteRange', request);
  const fields: EtcdctlField[] = [...headerFields(reply.header), ['Deleted', reply.deleted]];
  printChange(call, style, reply, { simple: String(reply.deleted), fields, oldPairs: reply.prev_kvs });
}

function printChange(
  call: EtcdctlCall,
  style: EtcdctlStyle,
  reply: object,
  result: { readonly simple: string; readonly fields: EtcdctlField[]; readonly oldPairs: readonly (KeyValue | null)[] },
): void {
  const { terminal } = call.context;
  if (call.format === 'json') {
    terminal.print(`${jsonText(protoJson(reply))}\n`);
    return;
  }
  terminal.print(call.format === 'fields' ? formatFields(result.fields, style) : `${result.simple}\n`);
  terminal.print(formatPairs(call, style, result.oldPairs, 'Prev'));
}

export async function watch(call: EtcdctlCall): Promise<void> {
  await call.context.terminal.printAll(formatWatch(call));
}

/** After a lost connection, resumes at the next revision as soon as an endpoint answers, so that no event is missed. */
async function* formatWatch(call: EtcdctlCall): AsyncGenerator<Buffer | string, void, undefined> {
  const { signal, terminal } = call.context;
  const request = { ...rangeOf(call), prev_kv: call.has('prev-kv') };
  let nextRevision = BigInt(parseInteger('--rev', call.value('rev')));
  let hasBegun = false;
  while (!terminal.resultsClosed.aborted) {
    try {
      const { member } = await call.target();
      const style = await call.fieldStyleOf(member);
      for await (const reply of watchDirectly(member, { ...request, start_revision: String(nextRevision) }, signal)) {
        if (reply.canceled) throw watchEndedFailure(reply.cancel_reason || compactedText);
        hasBegun = true;
        if (nextRevision === 0n) nextRevision = reply.header.revision + 1n;
        nextRevision = (reply.events.at(-1)?.kv.mod_revision ?? nextRevision - 1n) + 1n;
        if (reply.events.length > 0) yield* formatEvents(call, style, reply);
        await runHandler(call, reply);
      }
    } catch (error) {
      if (error instanceof GrpcError && error.message === 'etcdserver: no leader') {
        throw watchEndedFailure(error.message);
      }
      const isCutOff =
        error instanceof GrpcError && (error.code === grpcStatus.unavailable || error.code === grpcStatus.canceled);
      const isDown = error instanceof Failure && error.reason === 'endpoint-unreachable';
      if (!hasBegun || !(isCutOff || isDown)) throw error;
    }
    await sleep(rewatchMs, undefined, { signal });
  }
}

/** Runs the command after `--` once for each event. A failure ends the watch. */
async function runHandler(
  { handler, environment, context }: EtcdctlCall,
  { header, events }: WatchReply,
): Promise<void> {
  const [program, ...args] = handler;
  if (program === undefined) return;
  await context.terminal.flush();
  for (const { type, kv } of events) {
    const env = {
      ...environment,
      ETCD_WATCH_REVISION: String(header.revision),
      ETCD_WATCH_EVENT_TYPE: goQuote(type === 0 ? 'PUT' : 'DELETE'),
      ETCD_WATCH_KEY: goQuote(kv.key),
      ETCD_WATCH_VALUE: goQuote(kv.value),
    };
    try {
      const ending: unknown[] = await once(
        spawn(program, args, { env, stdio: ['ignore', 'inherit', 'inherit'] }),
        'exit',
      );
      if (ending[0] !== 0) throw new Error(`exit status ${String(ending[0] ?? ending[1])}`);
    } catch (cause) {
      throw new Failure({
        reason: 'host-command-failed',
        what: `the command ${program} failed`,
        why: messageOf(cause),
        cause,
      });
    }
  }
}

const compactedText = 'etcdserver: mvcc: required revision has been compacted';

function watchEndedFailure(why: string): Failure {
  return new Failure({ reason: 'watch-ended', what: 'watch is canceled by the server', why });
}

function formatEvents(call: EtcdctlCall, style: EtcdctlStyle, { header, events }: WatchReply): (Buffer | string)[] {
  if (call.format === 'json') {
    const json = { Header: protoJson(header), Events: events.map(protoJson) };
    return [`${jsonText({ ...json, CompactRevision: 0, Canceled: false, Created: false })}\n`];
  }
  const isSimple = call.format === 'simple';
  const parts = events.flatMap(({ type, kv, prev_kv: oldPair }) => {
    const name = type === 0 ? 'PUT' : 'DELETE';
    const heading = isSimple ? `${name}\n` : formatFields([['Type', name]], style);
    return [Buffer.from(heading), formatPairs(call, style, [oldPair], 'Prev'), formatPairs(call, style, [kv])];
  });
  return [isSimple ? '' : formatFields(headerFields(header), style), Buffer.concat(parts)];
}
