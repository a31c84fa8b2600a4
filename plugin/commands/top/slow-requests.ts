/** Requests that etcd complains of in its log. Pure. */

export interface SlowRequest {
  readonly node: string;
  /** As the log has it. */
  readonly at: string;
  readonly took: string;
  /** `read-only range /registry/pods/`; a write names the key that it changes. */
  readonly request: string;
}

const complaint = /request.{0,4000}took too long/;

/** Undefined for all other lines. etcd writes JSON from 3.5 on, with spaces in it as --log-format=console; before, a sentence. */
export function slowRequestIn(line: string, node: string): SlowRequest | undefined {
  if (!complaint.test(line)) return undefined;
  const took = /"took": ?"([^"]+)"|took too long \(([^)]+)\)/.exec(line);
  const key = /key:\\*"(.*?)\\*"/.exec(line)?.[1];
  if (took === null || key === undefined) return undefined;
  const kind = /read-only range|read-only txn/.exec(line)?.[0] ?? 'write';
  const at = /\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d/.exec(line)?.[0].replace(' ', 'T') ?? '';
  return { node, at, took: (took[1] ?? took[2] ?? '').replace(/(\.\d)\d+/, '$1'), request: `${kind} ${key}` };
}
