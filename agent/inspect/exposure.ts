import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import type { NodeDetails } from '../../core/protocol/inspection.ts';
import { isLoopback } from '../../core/url.ts';
import type { HostRoot } from '../host/fs/root.ts';
import type { EtcdOnHost } from '../host/host.ts';
import { isTrue } from '../host/options/options.ts';

type Exposure = NonNullable<NodeDetails['exposure']>;

/** Finds ways to access etcd's data without credentials. @param keyFiles host paths of private keys. */
export async function exposureOf(
  { etcd: { dataDir }, inEffect = new Map() }: EtcdOnHost,
  keyFiles: readonly string[],
  root: HostRoot,
): Promise<Exposure> {
  const files = [
    ...[...new Set(keyFiles)].map((path) => ({ path, holds: 'key' as const })),
    { path: posix.join(dataDir, 'member/snap/db'), holds: 'data' as const },
  ];
  const isOpen = await Promise.all(files.map(({ path }) => anyoneReads(path, root)));
  return { listeners: openListeners(inEffect), readable: files.filter((_, at) => isOpen[at]) };
}

export function openListeners(options: ReadonlyMap<string, string>): Exposure['listeners'] {
  const sides = [
    { serves: 'clients', prefix: '', flags: ['listen-client-urls', 'listen-client-http-urls'] },
    { serves: 'peers', prefix: 'peer-', flags: ['listen-peer-urls'] },
  ] as const;
  return sides.flatMap(({ serves, prefix, flags }) => {
    // Setting a trusted CA is enough to make etcd require client certificates.
    const demands =
      isTrue(options.get(`${prefix}client-cert-auth`)) || (options.get(`${prefix}trusted-ca-file`) ?? '') !== '';
    return flags
      .flatMap((flag) => (options.get(flag) ?? '').split(',').map((url) => url.trim()))
      .filter((url) => /^https?:/.test(url) && URL.canParse(url) && !isLoopback(url))
      .filter((url) => url.startsWith('http:') || !demands)
      .map((url) => ({ url, serves, lacks: url.startsWith('http:') ? ('tls' as const) : ('certificate' as const) }));
  });
}

/** Whether every user can read the file, which also requires access to each directory above it. False if unknown. */
async function anyoneReads(file: string, root: HostRoot): Promise<boolean> {
  const allows = async (path: string, bit: number) => ((await stat(await root.here(path))).mode & bit) !== 0;
  try {
    let path = await root.canonical(file);
    if (!(await allows(path, 0o004))) return false;
    while ((path = posix.dirname(path)) !== '/') if (!(await allows(path, 0o001))) return false;
    return true;
  } catch {
    return false;
  }
}
