/** `--etcd-servers` of the API server in the file that starts it: found as text, and changed as text. */
import { refusal, type Failure } from '../../../core/failure.ts';
import { parseBoundedYaml } from '../../../core/files/bounded-yaml.ts';
import type { EtcdServers } from '../../../core/operation/steps.ts';
import type { Workload } from '../../../core/operation/workload.ts';

/** The file that has the list: a manifest, a unit or its variables; undefined where nobody knows which it is. */
export function serversFileOf(workload: Workload): string | undefined {
  if (workload.by === 'static-pod') return workload.file;
  return workload.by === 'systemd' ? workload.configuration?.file : undefined;
}

/**
 * Replaces the list of servers in the text that starts an API server, and nothing else. Can be repeated. @throws {Failure}
 * `etcd-servers-not-editable` unless the list is there exactly once.
 */
export function withEtcdServers(text: string, change: EtcdServers, workload: Workload): string {
  const edited = exchanged(text, change);
  if (edited === undefined) throw notEditable(change, workload, `it does not have ${change.from} exactly once`);
  const values = (yaml: string) => JSON.stringify(parseBoundedYaml(yaml));
  if (workload.by === 'static-pod' && exchanged(values(text), change) !== values(edited))
    throw notEditable(change, workload, 'other settings would change too');
  return edited;
}

/** Whether the list stands there once, so that it could be another. */
export function listsServersOnce(text: string, list: string): boolean {
  return list !== '' && (placeOf(text, list, behindFlag) ?? placeOf(text, list, alone)) !== undefined;
}

/** A flag's value where there is one, else wherever the list stands alone (`SERVERS="..."`); never as a part of a longer one. */
function exchanged(text: string, { from, to }: EtcdServers): string | undefined {
  const flagged = placeOf(text, from, behindFlag);
  if (flagged === undefined && placeOf(text, to, behindFlag) !== undefined) return text;
  const at = flagged ?? placeOf(text, from, alone);
  if (at === undefined) return placeOf(text, to, alone) === undefined ? undefined : text;
  return text.slice(0, at) + to + text.slice(at + from.length);
}

const behindFlag = '--?etcd-servers[= ]["\']?';
const alone = '(?<![\\w.,:/-])';

/** Undefined where it stands there several times as well. */
function placeOf(text: string, servers: string, before: string): number | undefined {
  const list = servers.replace(/[^\w/:,-]/g, '\\$&');
  const [first, ...others] = text.matchAll(new RegExp(`(${before})${list}(?![\\w.,:/-])`, 'g'));
  return first === undefined || others.length > 0 ? undefined : first.index + (first[1] ?? '').length;
}

function notEditable({ to }: EtcdServers, workload: Workload, why: string): Failure {
  const file = serversFileOf(workload) ?? 'what starts the API server';
  return refusal({
    reason: 'etcd-servers-not-editable',
    what: `cannot change only --etcd-servers in ${file}`,
    why,
    next: `on the node: --etcd-servers=${to}`,
  });
}
