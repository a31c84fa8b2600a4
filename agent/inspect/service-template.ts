import { createPrivateKey } from 'node:crypto';
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { findCertificateForKey } from '../../core/cluster/certificates/authority.ts';
import { parseCertificates } from '../../core/cluster/certificates/identity.ts';
import { issueKeyPair } from '../../core/cluster/certificates/issue-pair.ts';
import { advise, refusalFailure } from '../../core/base/errors/failure.ts';
import type { FileToArchive } from '../../core/base/files/archive/write-tar.ts';
import type { MemberTemplate, MemberTemplateRequest } from '../../core/cluster/operation/member-host.ts';
import { systemdNoStartDropIn } from '../../core/cluster/operation/workload.ts';
import { readEnvironmentFile } from '../config-files/environment-file.ts';
import type { TlsFiles } from '../config-files/options.ts';
import { coversHost, findCaKey, hostsOf, parsePemCertificates } from '../config-files/read-certificates.ts';
import { flagsForTargetMember, hostReplacements } from '../control/adapt-configuration.ts';
import { adaptServiceFileForMember, type ServiceFile } from '../control/adapt-service.ts';
import { type HostUsersAndGroups, readAccounts } from '../host/accounts.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { readEtcdUnit } from '../setups/etcd-unit.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';

/** The size limit for a copied program. etcd's binaries are 20 to 30 MB. */
const maxProgramBytes = 128 * 1024 * 1024;
const etcdProgramNames = ['etcd', 'etcdctl', 'etcdutl'];

/**
 * Archives this node's etcd service for a bare machine: programs, unit, drop-ins, configuration and certificates. The
 * archive starts with metadata: `accounts`, `groups`, `folders` and `contexts` (one entry per line), and `unit`.
 * @throws {Failure} `host-not-supported` if etcd isn't a plain systemd service.
 */
export async function archiveEtcdService(
  target: MemberTemplateRequest,
  {
    find,
    run,
    root,
    node,
  }: HostNode & { readonly find: () => Promise<DetectedEtcdConfig>; readonly run: HostCommandRunner },
): Promise<AsyncGenerator<FileToArchive, void, undefined>> {
  const { etcd, tls } = await find();
  const { unitName, programPath, replacements, serviceFiles, referencedFiles } = await readServiceForTarget(
    target,
    { etcd, tls },
    { root, node },
  );
  // Replace only the file's name, because its folder may be relative or come from a variable.
  const replaceFileNames = (text: string) =>
    referencedFiles.reduce(
      (result, { from, to }) =>
        result.replace(/[\w.:-]+/g, (word) => (word === posix.basename(from) ? posix.basename(to) : word)),
      text,
    );
  const adaptedTexts = new Map(
    serviceFiles.map((serviceFile) => [
      serviceFile.path,
      replaceFileNames(adaptServiceFileForMember(serviceFile, replacements)),
    ]),
  );
  const programFolder = posix.dirname(programPath);
  const files: CopiedFile[] = [
    ...(await findEtcdPrograms(programFolder, root)).map((from) => ({ from, to: from })),
    ...referencedFiles,
  ];
  const copiedPaths = files.map(({ from }) => from);
  const folderPaths = [
    etcd.dataDir,
    etcd.walDir,
    ...[...adaptedTexts.keys(), ...copiedPaths].map((path) => posix.dirname(path)),
  ];
  const folderOwnershipLines = await Promise.all(
    [...new Set(folderPaths)].flatMap((path) => (path === undefined ? [] : [ownershipLine(path, root)])),
  );
  const ownedPaths = [...folderPaths, ...adaptedTexts.keys(), ...copiedPaths].filter((path) => path !== undefined);
  const owners = await Promise.all(ownedPaths.map((path) => fileMetadataOf(path, root).catch(() => [])));
  const { accounts, groups } = formatAccounts(owners.flat(), [...adaptedTexts.values()], await readAccounts(root));
  const selinuxContexts = await readSelinuxContexts([...folderPaths, ...adaptedTexts.keys(), ...copiedPaths], {
    root,
    run,
  });
  const metadataEntry = (path: string, text: string) => ({ path, mode: 0o600, bytes: Buffer.from(text) });
  return (async function* archiveEntries() {
    yield metadataEntry('accounts', accounts);
    yield metadataEntry('groups', groups);
    yield metadataEntry('folders', folderOwnershipLines.sort().join(''));
    yield metadataEntry('contexts', replaceFileNames(selinuxContexts));
    yield metadataEntry('unit', `${unitName}\n`);
    // The unit is enabled immediately, but must not start at boot until the node is a member.
    const noStartDropIn = systemdNoStartDropIn(unitName);
    yield { path: `root${noStartDropIn.path}`, mode: 0o644, bytes: Buffer.from(noStartDropIn.text) };
    for (const [path, text] of adaptedTexts) yield { ...(await fileMetadataOf(path, root)), bytes: Buffer.from(text) };
    for (const { from, to, text } of files) {
      const metadata = await fileMetadataOf(from, root).catch(() => undefined);
      if (metadata === undefined) continue;
      const bytes = text === undefined ? await root.readFile(from, maxProgramBytes) : Buffer.from(text);
      yield { ...metadata, path: `root${to}`, bytes };
    }
  })();
}

/**
 * The server and peer key pairs that `archiveEtcdService` would supply, but that wouldn't be valid for the target's
 * addresses.
 * @throws {Failure} `host-not-supported` if etcd isn't a plain systemd service.
 */
export async function findUnavailablePairs(
  target: MemberTemplateRequest,
  { etcd, tls }: Pick<DetectedEtcdConfig, 'etcd' | 'tls'>,
  host: HostNode,
): Promise<NonNullable<MemberTemplate['unavailablePairs']>> {
  const { replacements, referencedFiles } = await readServiceForTarget(target, { etcd, tls }, host);
  const uses = [
    { pair: tls, flag: 'advertise-client-urls' },
    { pair: tls?.peer, flag: 'initial-advertise-peer-urls' },
  ];
  const pairs = uses.map(async ({ pair, flag }) => {
    const [certFile, keyFile] = [pair?.certFile, pair?.keyFile].map((path) =>
      referencedFiles.find(({ from }) => from === path),
    );
    if (certFile === undefined || keyFile === undefined) return [];
    const [leaf] = parsePemCertificates(certFile.text ?? (await host.root.readText(certFile.from)), certFile.from);
    const hosts = hostsOf(replacements.flags.get(flag)?.split(',') ?? []).filter(
      (name) => !/^(?:localhost$|127\.|::1$)/.test(name),
    );
    const isValid = leaf !== undefined && hosts.every((name) => coversHost(leaf, name));
    return isValid ? [] : [{ certFile: certFile.to, keyFile: keyFile.to, hosts }];
  });
  return (await Promise.all(pairs)).flat();
}

/** Reads the service's files, and works out what differs on the target. */
async function readServiceForTarget(
  target: MemberTemplateRequest,
  { etcd, tls }: Pick<DetectedEtcdConfig, 'etcd' | 'tls'>,
  { root, node }: HostNode,
) {
  const { unitName, unit, service, programPath } = await readPlainService(etcd, { root, node });
  const flags = flagsForTargetMember(unit.options, target, etcd.source);
  const replacements = { flags, hosts: hostReplacements(unit.options, flags) };
  const serviceFiles: ServiceFile[] = service.files.map(({ path, text, isEnvironment }) => ({
    path,
    text,
    kind: isEnvironment ? 'environment' : 'unit',
  }));
  if (etcd.configFile !== undefined) {
    serviceFiles.push({ path: etcd.configFile, text: await root.readYaml(etcd.configFile), kind: 'config-file' });
  }
  const etcdctlVariables = serviceFiles
    .flatMap(({ kind, text }) => (kind === 'environment' ? Object.entries(readEnvironmentFile(text)) : []))
    .filter(([variable]) => variable.startsWith('ETCDCTL_'));
  const referencedFiles = await listReferencedFiles({
    root,
    tls,
    settings: new Map([...unit.options, ...etcdctlVariables]),
    names: [
      [node, target.node ?? target.member],
      [etcd.name, target.member],
    ],
    hosts: new Map(replacements.hosts.map(({ from, to }) => [from, to])),
  });
  return { unitName, programPath, replacements, serviceFiles, referencedFiles };
}

/** @throws {Failure} `host-not-supported` if etcd isn't a plain systemd service. */
async function readPlainService(etcd: DetectedEtcdConfig['etcd'], { root, node }: HostNode) {
  const unitName = posix.basename(etcd.source);
  const unitFile = etcd.host === 'systemd' ? await findSystemdUnitFile(root, unitName) : undefined;
  const [unit, service] =
    unitFile === undefined
      ? [undefined, undefined]
      : await Promise.all([
          readEtcdUnit({ root, node, file: unitFile, name: unitName }),
          readSystemdService(unitFile, { root, node, name: unitName }),
        ]);
  if (unit === undefined || service === undefined || etcd.program === undefined) {
    throw refusalFailure({
      reason: 'host-not-supported',
      what: 'etcd is not a plain systemd service here, so its files cannot be copied to another node',
      node,
      next: advise`see how each node runs etcd: $ kubectl etcd status -o wide`,
    });
  }
  return { unitName, unit, service, programPath: etcd.program };
}

/** Skips links to our own launcher, because a copy of the launcher wouldn't find the program. */
async function findEtcdPrograms(folder: string, root: HostFilesystem): Promise<string[]> {
  const paths = etcdProgramNames.map((program) => posix.join(folder, program));
  const targets = await Promise.all(paths.map((path) => root.canonical(path).catch(() => path)));
  return paths.filter((_, index) => !/\/(?:kubectl-etcd|npm-command\.cjs)$/.test(targets[index] ?? ''));
}

async function fileMetadataOf(path: string, root: HostFilesystem): Promise<Omit<FileToArchive, 'bytes'>> {
  const { mode, uid, gid } = await stat(await root.localPath(path));
  return { path: `root${path}`, mode: mode & 0o7777, uid, gid };
}

/** Formats a path's mode, owner and group, as in `700 998 998 /var/lib/etcd`. */
async function ownershipLine(path: string, root: HostFilesystem): Promise<string> {
  const { mode, uid, gid } = await stat(await root.localPath(path));
  return `${(mode & 0o7777).toString(8)} ${uid} ${gid} ${path}\n`;
}

/** The paths' SELinux contexts, as in `system_u:object_r:etcd_var_lib_t:s0 /var/lib/etcd`. Empty without SELinux. */
async function readSelinuxContexts(
  paths: readonly (string | undefined)[],
  { root, run }: { readonly root: HostFilesystem; readonly run: HostCommandRunner },
): Promise<string> {
  if ((await root.readTextIfExists('/sys/fs/selinux/enforce')) === undefined) return '';
  const definedPaths = paths.filter((path) => path !== undefined);
  // Ignore errors from `stat`, because some paths may not exist.
  return await run(['/bin/sh', '-c', 'stat -L -c "%C %n" "$@" 2> /dev/null || :', 'stat', ...definedPaths]);
}

/**
 * Names the users and groups that own the files or that the unit mentions. `accounts` has lines such as
 * `etcd 998 etcd 998`. `groups` has lines such as `ssl-cert 110 etcd`, with those of the users that are in the group.
 */
function formatAccounts(
  owners: readonly Pick<FileToArchive, 'uid' | 'gid'>[],
  serviceTexts: readonly string[],
  host: HostUsersAndGroups,
): { readonly accounts: string; readonly groups: string } {
  const namesInUnit = serviceTexts
    .flatMap((text) => [...text.matchAll(/^\s*(?:User|Group|SupplementaryGroups)\s*=(.*)$/gm)])
    .flatMap(([, names = '']) => names.trim().split(/\s+/));
  const users = host.users.filter(
    ({ name, uid }) => uid !== 0 && (namesInUnit.includes(name) || owners.some((owner) => owner.uid === uid)),
  );
  const groups = host.groups.filter(
    ({ name, gid }) => gid !== 0 && (namesInUnit.includes(name) || owners.some((owner) => owner.gid === gid)),
  );
  const groupNameOf = (gid: number) => host.groups.find((group) => group.gid === gid)?.name;
  const isListed = (member: string) => users.some(({ name }) => name === member);
  return {
    accounts: users.map(({ name, uid, gid }) => `${name} ${uid} ${groupNameOf(gid) ?? name} ${gid}\n`).join(''),
    groups: groups
      .map(({ name, gid, members = [] }) => `${[name, gid, ...members.filter(isListed)].join(' ')}\n`)
      .join(''),
  };
}

interface CopiedFile {
  /** The source file on this node. The copy gets its owner and mode, and also its content unless `text` is set. */
  readonly from: string;
  readonly to: string;
  readonly text?: string | undefined;
}

interface ServiceCopyContext {
  readonly root: HostFilesystem;
  readonly tls: TlsFiles | undefined;
  /** etcd's options and etcdctl's variables. */
  readonly settings: ReadonlyMap<string, string>;
  /** Pairs each name of this node with the corresponding name of the target node. The first match is used. */
  readonly names: readonly (readonly [from: string, to: string])[];
  /** Maps each address of this node to the corresponding address of the target node. */
  readonly hosts: ReadonlyMap<string, string>;
}

/**
 * Lists the files that the service's settings refer to. Key pairs named after this node, such as member-cp1.pem, are
 * renamed for the target node. A pair is reissued if this node has the CA's key. Otherwise we use the target node's
 * pair if this node has a copy, and our own pair as a last resort.
 */
async function listReferencedFiles(service: ServiceCopyContext): Promise<CopiedFile[]> {
  const { root, tls, settings, names } = service;
  const paths = new Map(
    [...settings]
      .map(([name, value]) => [name.toLowerCase(), value] as const)
      .filter(([name, value]) => /(?:file|cert|key)$/.test(name) && name !== 'config-file' && value.startsWith('/')),
  );
  const tlsConfigs = [tls, tls?.peer].filter((config) => config !== undefined);
  const pairs = new Map(tlsConfigs.map(({ certFile, keyFile }) => [certFile, keyFile]));
  for (const [name, certFile] of paths) {
    const keyFile = name.includes('cert') ? paths.get(name.replace('cert', 'key')) : undefined;
    if (keyFile !== undefined) pairs.set(certFile, keyFile);
  }
  const caFiles = tlsConfigs.flatMap(({ trustedCaFile }) => trustedCaFile ?? []);
  const pairFiles = [...pairs].flat();
  const files = new Map<string, CopiedFile>();
  for (const from of [...pairFiles, ...caFiles, ...paths.values()]) {
    if (await pathExists(await root.localPath(from))) files.set(from, { from, to: from });
  }

  const targetPathOf = (path: string) => posix.join(posix.dirname(path), replaceNodeName(posix.basename(path), names));
  for (const [certFile, keyFile] of pairs) {
    // Don't replace a pair that shares a file, such as one key for two certificates, because that would break the
    // file's other use.
    const isUnshared = (file: string) => [...pairFiles, ...caFiles].filter((path) => path === file).length === 1;
    if (![certFile, keyFile].every((file) => files.has(file) && isUnshared(file))) continue;
    const [targetCertFile, targetKeyFile] = [targetPathOf(certFile), targetPathOf(keyFile)];
    const pair =
      (await reissueForTarget(certFile, caFiles, service)) ?? (await readPair(targetCertFile, targetKeyFile, root));
    files.set(certFile, { from: certFile, to: targetCertFile, text: pair?.certificate });
    files.set(keyFile, { from: keyFile, to: targetKeyFile, text: pair?.key });
  }
  return [...files.values()];
}

/** Issues the target node's equivalent of a certificate. Undefined if the CA's key isn't on this node. */
async function reissueForTarget(
  certFile: string,
  caFiles: readonly string[],
  { root, names, hosts, settings }: ServiceCopyContext,
): Promise<CertificateAndKey | undefined> {
  // Keep the old common name or host names if these options are set, because the other members then accept only
  // certificates with those names.
  const isSet = (option: string) => (settings.get(option) ?? '') !== '';
  const keepsSubject = isSet('peer-cert-allowed-cn');
  const keepsHosts = isSet('peer-cert-allowed-hostname') || isSet('client-cert-allowed-hostname');
  for (const caFile of caFiles) {
    const keyFile = await findCaKey(caFile, root, false);
    const authority = keyFile === undefined ? undefined : await readPair(caFile, keyFile, root);
    if (authority === undefined) continue;
    const issuer = findCertificateForKey(parseCertificates(authority.certificate), authority.key);
    const [leaf, ...chain] = parseCertificates(await root.readText(certFile));
    if (issuer === undefined || leaf?.verify(issuer.publicKey) !== true) continue;
    const renames = [...names.slice(0, 1), ...hosts];
    const { certificate, key } = issueKeyPair({
      authority,
      old: String(leaf),
      renameSubject: (commonName) => (keepsSubject ? commonName : replaceNodeName(commonName, names)),
      names:
        leaf.subjectAltName === undefined
          ? undefined
          : { remove: keepsHosts ? [] : renames.map(([from]) => from), add: [...new Set(renames.map(([, to]) => to))] },
    });
    return { certificate: certificate + chain.join(''), key };
  }
  return undefined;
}

/**
 * Reads a certificate and its key. Undefined if either file is missing or unreadable, or if the key doesn't match the
 * certificate.
 */
async function readPair(
  certFile: string,
  keyFile: string,
  root: HostFilesystem,
): Promise<CertificateAndKey | undefined> {
  try {
    const [certificate, key] = await Promise.all([root.readText(certFile), root.readText(keyFile)]);
    const matches = parseCertificates(certificate).some((certificate) =>
      certificate.checkPrivateKey(createPrivateKey(key)),
    );
    return matches ? { certificate, key } : undefined;
  } catch {
    return undefined;
  }
}

/** Replaces a whole name: `cp1` is in `member-cp1.pem`, but not in `member-cp10.pem`. */
function replaceNodeName(text: string, names: ServiceCopyContext['names']): string {
  for (const [from, to] of names) {
    const pattern = new RegExp(`(?<![a-z\\d])${from.replace(/\W/g, '\\$&')}(?![a-z\\d])`, 'i');
    if (pattern.test(text)) return text.replace(pattern, () => to);
  }
  return text;
}
