import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { advise, refusalFailure } from '../../core/failure.ts';
import type { FileToArchive } from '../../core/files/archive/write-tar.ts';
import type { MemberTemplateRequest } from '../../core/operation/member-host.ts';
import { systemdNoStartDropIn } from '../../core/operation/workload.ts';
import { readEnvironmentFile } from '../config-files/environment-file.ts';
import { flagsForTargetMember, hostReplacements } from '../control/configuration-for.ts';
import { adaptServiceFileForMember, type ServiceFile } from '../control/service-for.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { readEtcdUnit } from '../setups/etcd-unit.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { filesNamedByService, type CopiedFile } from './service-certificates.ts';

/** etcd's binaries are 20 to 30 MB. */
const mostProgramBytes = 128 * 1024 * 1024;
const programs = ['etcd', 'etcdctl', 'etcdutl'];

/**
 * Archives this node's etcd service for a bare machine: programs, unit, drop-ins, configuration and certificates. The
 * archive starts with metadata: `accounts`, `folders` and `contexts` (one entry per line), and `unit`.
 * @throws {Failure} `host-not-supported` if etcd isn't a plain systemd service.
 */
export async function archiveEtcdService(
  wanted: MemberTemplateRequest,
  {
    find,
    run,
    root,
    node,
  }: HostNode & { readonly find: () => Promise<DetectedEtcdConfig>; readonly run: HostCommandRunner },
): Promise<AsyncGenerator<FileToArchive, void, undefined>> {
  const { etcd, tls } = await find();
  const name = posix.basename(etcd.source);
  const file = etcd.host === 'systemd' ? await findSystemdUnitFile(root, name) : undefined;
  const [unit, service] =
    file === undefined
      ? [undefined, undefined]
      : await Promise.all([readEtcdUnit({ root, node, file, name }), readSystemdService(file, { root, node, name })]);
  if (unit === undefined || service === undefined || etcd.program === undefined)
    throw refusalFailure({
      reason: 'host-not-supported',
      what: 'etcd is not a plain systemd service here, so its files cannot be copied to another node',
      node,
      next: advise`see how each node runs etcd: $ kubectl etcd status -o wide`,
    });
  const flags = flagsForTargetMember(unit.options, wanted, etcd.source);
  const exchanged = { flags, hosts: hostReplacements(unit.options, flags) };
  const texts: ServiceFile[] = service.files.map(({ path, text, isEnvironment }) => ({
    path,
    text,
    kind: isEnvironment ? 'environment' : 'unit',
  }));
  if (etcd.configFile !== undefined)
    texts.push({ path: etcd.configFile, text: await root.readYaml(etcd.configFile), kind: 'config-file' });
  const forEtcdctl = texts
    .flatMap(({ kind, text }) => (kind === 'environment' ? Object.entries(readEnvironmentFile(text)) : []))
    .filter(([variable]) => variable.startsWith('ETCDCTL_'));
  const named = await filesNamedByService({
    root,
    tls,
    settings: new Map([...unit.options, ...forEtcdctl]),
    names: [
      [node, wanted.node ?? wanted.member],
      [etcd.name, wanted.member],
    ],
    hosts: new Map(exchanged.hosts.map(({ from, to }) => [from, to])),
  });
  // Replace only the file's name, because its folder may be relative or come from a variable.
  const withNewFiles = (text: string) =>
    named.reduce(
      (all, { from, to }) =>
        all.replace(/[\w.:-]+/g, (word) => (word === posix.basename(from) ? posix.basename(to) : word)),
      text,
    );
  const changed = new Map(texts.map((each) => [each.path, withNewFiles(adaptServiceFileForMember(each, exchanged))]));
  const folder = posix.dirname(etcd.program);
  const files: CopiedFile[] = [
    ...programs.map((program) => posix.join(folder, program)).map((from) => ({ from, to: from })),
    ...named,
  ];
  const copied = files.map(({ from }) => from);
  const places = [etcd.dataDir, etcd.walDir, ...[...changed.keys(), ...copied].map((path) => posix.dirname(path))];
  const folders = await Promise.all(
    [...new Set(places)].flatMap((path) => (path === undefined ? [] : [line(path, root)])),
  );
  const owners = await Promise.all([etcd.dataDir, ...copied].map((path) => factsOf(path, root).catch(() => undefined)));
  const accounts = await accountsOf(new Set(owners.map((facts) => String(facts?.uid ?? 0))), root);
  const contexts = await contextsOf([...places, ...changed.keys(), ...copied], { root, run });
  const said = (path: string, text: string) => ({ path, mode: 0o600, bytes: Buffer.from(text) });
  return (async function* all() {
    yield said('accounts', accounts);
    yield said('folders', folders.sort().join(''));
    yield said('contexts', withNewFiles(contexts));
    yield said('unit', `${name}\n`);
    // The unit is enabled immediately, but must not start at boot until the node is a member.
    const hold = systemdNoStartDropIn(name);
    yield { path: `root${hold.path}`, mode: 0o644, bytes: Buffer.from(hold.text) };
    for (const [path, text] of changed) yield { ...(await factsOf(path, root)), bytes: Buffer.from(text) };
    for (const { from, to, text } of files) {
      const facts = await factsOf(from, root).catch(() => undefined);
      if (facts === undefined) continue;
      const bytes = text === undefined ? await root.readFile(from, mostProgramBytes) : Buffer.from(text);
      yield { ...facts, path: `root${to}`, bytes };
    }
  })();
}

async function factsOf(path: string, root: HostFilesystem): Promise<Omit<FileToArchive, 'bytes'>> {
  const { mode, uid, gid } = await stat(await root.here(path));
  return { path: `root${path}`, mode: mode & 0o7777, uid, gid };
}

/** Formats a path's mode, owner and group, as in `700 998 998 /var/lib/etcd`. */
async function line(path: string, root: HostFilesystem): Promise<string> {
  const { mode, uid, gid } = await stat(await root.here(path));
  return `${(mode & 0o7777).toString(8)} ${uid} ${gid} ${path}\n`;
}

/** The paths' SELinux contexts, as in `system_u:object_r:etcd_var_lib_t:s0 /var/lib/etcd`. Empty without SELinux. */
async function contextsOf(
  paths: readonly (string | undefined)[],
  { root, run }: { readonly root: HostFilesystem; readonly run: HostCommandRunner },
): Promise<string> {
  if ((await root.readTextIfThere('/sys/fs/selinux/enforce')) === undefined) return '';
  const known = paths.filter((path) => path !== undefined);
  // Some paths may not exist.
  return await run(['/bin/sh', '-c', 'stat -L -c "%C %n" "$@" 2> /dev/null || :', 'stat', ...known]);
}

/** The files' owners, one per line: `etcd 998 etcd 998`. */
async function accountsOf(uids: ReadonlySet<string>, root: HostFilesystem): Promise<string> {
  const [users, groups] = await Promise.all(
    ['/etc/passwd', '/etc/group'].map(async (file) =>
      ((await root.readTextIfThere(file)) ?? '').split('\n').map((each) => each.split(':')),
    ),
  );
  const nameOf = new Map((groups ?? []).map(([name = '', , gid = '']) => [gid, name]));
  return (users ?? [])
    .filter(([, , uid = '0']) => uid !== '0' && uids.has(uid))
    .map(([name, , uid, gid = '']) => `${name} ${uid} ${nameOf.get(gid) ?? name} ${gid}\n`)
    .join('');
}
