/**
 * Sets up the reinstalled machines of an external etcd from a backup's recovery bundle, if no machine is left to copy
 * from. Each machine gets back its own files and no others. etcd stays stopped until the restore starts it.
 */
import { posix } from 'node:path';
import { Readable } from 'node:stream';
import { listCaKeys, tryParseCertificate } from '../../../core/backups/bundle/authorities.ts';
import { readBundleIndex, type BundledSystemdUnit, type BundleEntry } from '../../../core/backups/bundle/contents.ts';
import { listEtcdMachineBundles, whyMachineCannotBeSetUp } from '../../../core/backups/bundle/etcd-machines.ts';
import { filesInComponentFlags, type BundleFiles } from '../../../core/backups/bundle/missing-items.ts';
import { hasReplacedMember } from '../../../core/cluster/view/bare-machines.ts';
import { nodeByAddress, type NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { advise, nothingTouched, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { systemdNoStartDropIn } from '../../../core/cluster/operation/workload.ts';
import { foundEmptyFileName } from '../../../core/base/protocol/new-machine.ts';
import { minorOf } from '../../../core/base/versions/etcd-versions.ts';
import { once } from '../../../core/base/async/once.ts';
import { caIdentityOf } from '../../../core/cluster/certificates/identity.ts';
import { areRelated } from '../../../core/data/snapshot/lineage.ts';
import { isSameCluster, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { readBundleFiles, readBundleOfSnapshot, resolveFolder } from '../../backups/find-bundle.ts';
import { BundleSearch, findBundleStore } from '../../backups/search-bundles.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import type { SshLogin } from '../../connect/ssh/logins.ts';
import { withResumeHintOnInterrupt } from '../../connect/ssh/resumable.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { withFiles, type FileToSend } from '../../deliver/send-files.ts';
import type { Draft, PlanningContext, PreparationDraft, RunContext } from '../../operation/propose.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import type { SnapshotSourceFlags } from '../../snapshot-source/local-snapshot.ts';
import { parseSnapshotLocation } from '../../stores/location.ts';
import { findStore } from '../../stores/store-connections.ts';
import { inspectNewMachine } from '../member/new-machine.ts';
import script from '../member/set-up-service.sh';
import type { RestoreSurvey } from './consequences.ts';
import { assertSameCluster } from './refusals.ts';

/** What an etcd machine has saved of itself. */
export interface SavedMachine {
  readonly files: BundleFiles;
  readonly unit: BundledSystemdUnit;
  /** Set if the files come from another backup than the one that is restored. */
  readonly backup?: string;
}

interface Machine extends SavedMachine {
  readonly node: string;
  readonly login: SshLogin;
  /** The version of the etcd that is at the unit's path now. */
  readonly version: string | undefined;
}

interface SetupRequest {
  readonly request: SnapshotSourceFlags & { readonly snapshot: string };
  readonly survey: RestoreSurvey;
  /** The states of the nodes to restore. */
  readonly nodeStates: readonly NodeState[];
  /** Plans the restore once the machines are set up. */
  readonly restore: (sources: PlanningContext) => Promise<Draft>;
}

/**
 * Undefined if a machine still has data, or if the backup has the files of none of the reinstalled machines in --ssh.
 * @throws {Failure} `machine-not-ready` if etcd's program is missing.
 */
export async function draftEtcdMachineSetup(
  { request, survey, nodeStates, restore }: SetupRequest,
  sources: PlanningContext,
): Promise<PreparationDraft | undefined> {
  const { connection, snapshot } = survey;
  const { context, open, progress, signal } = sources;
  const hasApiServer = survey.inspection.nodeStates.some(({ noEtcd }) => noEtcd?.reason === 'etcd-external');
  if (
    !hasApiServer ||
    nodeStates.some(({ status, raft, remains, members }) => (status ?? raft ?? remains ?? members) !== undefined)
  ) {
    return undefined;
  }
  const candidates = nodeStates.flatMap((state) => {
    const login = connection.ssh?.logins?.get(getNodeByName(connection, state.node).sshDestination ?? '');
    return state.noEtcd?.reason === 'etcd-not-found' && login !== undefined ? { state, login } : [];
  });
  if (candidates.length === 0 || snapshot.manifest === undefined) return undefined;

  progress.wait('reading the recovery bundle');
  const identities = await loadDecryptionKeys(request.identity, context);
  const { manifest } = snapshot;
  const storeContext = { flags: sources.access ?? {}, context, open };
  const snapshotRef = await resolveFolder(request.snapshot, request.store, snapshot.file);
  const hasBundle = manifest.bundle !== undefined;
  const bundle = await readBundleOfSnapshot(snapshotRef, { hasBundle, store: request.store, storeContext, identities });
  const savedFiles = await Promise.all(
    listEtcdMachineBundles(bundle).map((bytes) => readBundleFiles(Readable.from([bytes]), identities)),
  );
  // A machine that was off during this backup may be in another one.
  const openOtherBundles = once(async () => {
    const location = await findBundleStore(parseSnapshotLocation(snapshotRef, request.store));
    const isOfCluster = (other: SnapshotManifest) =>
      isSameCluster(other.cluster, manifest.cluster) && areRelated(other, manifest);
    const stores = location === undefined ? [] : [await findStore(location, storeContext)];
    return await BundleSearch.open(stores, { storeContext, identities, isOfCluster, resources: sources.resources });
  });
  const findSaved = async (machine: NodeAddresses): Promise<SavedMachine | undefined> => {
    const saved = findSavedMachine(machine, savedFiles);
    if (saved !== undefined) return saved;
    const search = await openOtherBundles();
    const other = await search.findMachine((files) =>
      stillFits(files, [bundle, ...savedFiles]) ? findSavedMachine(machine, [files]) : undefined,
    );
    if (other === undefined) {
      for (const failure of search.failures) context.terminal.note(`${machine.name}: ${failure}`);
    }
    return other && { ...other.found, backup: other.backup };
  };
  const machines = (await Promise.all(candidates.map((candidate) => inspectMachine(candidate, findSaved)))).flat();
  if (machines.length === 0) return undefined;
  assertSameCluster(survey.evidence);
  const { etcdVersion } = manifest;
  const unfitMachines = machines.filter(
    ({ version }) => version === undefined || minorOf(version) !== minorOf(etcdVersion),
  );
  // If a machine has etcd already, the restore can do without the others.
  if (unfitMachines.length > 0 && nodeStates.some(({ etcd }) => etcd !== undefined)) return undefined;
  if (unfitMachines.length > 0) throw missingProgramRefusal(unfitMachines, etcdVersion);

  const nodes = machines.map(({ node }) => node);
  const origins = machines.flatMap(({ node, backup }) => (backup ? ` Those of ${node} come from ${backup}.` : []));
  const summary = `etcd is not set up on ${nodes.join(', ')}. Each machine gets its old unit, settings, certificates and keys back from the recovery bundle.${origins.join('')} Then the plan for the restore is shown. Without --yes, nothing starts before you confirm it.`;
  const prepare = async ({ flags, context: { terminal } }: RunContext, currentSources: PlanningContext) => {
    terminal.note(summary);
    await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });
    for (const machine of machines) {
      currentSources.progress.state(`setting up etcd on ${machine.node}`);
      const what = 'etcd could not be set up on this machine';
      const files = serviceFilesOf(machine, new Date());
      const upload = runRemoteScript(machine.login, { ...withFiles(script, files), argv: [], what });
      await withResumeHintOnInterrupt(upload, signal);
    }
    return await restore(currentSources);
  };
  return { is: 'preparation', lines: `${summary}\n`, document: { machines: nodes, would: summary }, prepare };
}

/** An interrupted set-up leaves traces of etcd, so that the machine no longer counts as bare. */
const inspectScript = '[ ! -e /var/lib/kubectl-etcd/service.arriving ] || echo interrupted; "$1" --version';

async function inspectMachine(
  { state: { node, bare }, login }: { readonly state: NodeState; readonly login: SshLogin },
  findSaved: (machine: NodeAddresses) => Promise<SavedMachine | undefined>,
): Promise<Machine[]> {
  const { addresses } = bare ?? (await inspectNewMachine(login, undefined));
  const saved = await findSaved({ name: node, addresses });
  if (saved === undefined) return [];
  const { stdout } = await login.root.run(['/bin/sh', '-c', inspectScript, 'sh', saved.unit.program]);
  if (bare === undefined && !/^interrupted$/m.test(stdout)) return [];
  return [{ ...saved, node, login, version: /^etcd Version: (\S+)/m.exec(stdout)?.[1] }];
}

/** The files of the member that ran at this machine's address. Its certificates and settings fit no other. Pure. */
export function findSavedMachine(machine: NodeAddresses, savedFiles: readonly BundleFiles[]): SavedMachine | undefined {
  for (const files of savedFiles) {
    const { node, units } = readBundleIndex(files);
    const unit = units.find(({ component }) => component === 'etcd');
    if (unit === undefined || whyMachineCannotBeSetUp(files) !== undefined) continue;
    const peerUrls = unit.flags['initial-advertise-peer-urls']?.split(',') ?? [];
    const isSameMachine = node === machine.name || nodeByAddress({ peerUrls }, [machine]) !== undefined;
    if (isSameMachine && hasReplacedMember({ addresses: [...machine.addresses] }, peerUrls)) return { files, unit };
  }
  return undefined;
}

/** Whether a machine's certificates from another backup haven't expired, and come from this backup's CAs. Pure. */
export function stillFits(files: BundleFiles, currentFiles: readonly BundleFiles[]): boolean {
  const currentCas = currentFiles.flatMap((each) => Object.keys(listCaKeys(each)));
  const paths = [...(filesInComponentFlags('etcd', files)?.values() ?? [])];
  const certificates = paths.flatMap((path) => tryParseCertificate(files.get(path)) ?? []);
  const cas = certificates.filter(({ ca }) => ca).map(caIdentityOf);
  return (
    certificates.every(({ validToDate }) => validToDate.getTime() > Date.now()) &&
    (cas.length === 0 || cas.some((identity) => currentCas.includes(identity)))
  );
}

/** The input of set-up-service.sh: the unit's files, and the certificates and keys in the folders that it reads. Pure. */
export function serviceFilesOf({ files, unit }: SavedMachine, now: Date): FileToSend[] {
  const index = readBundleIndex(files);
  const flagFiles = [...(filesInComponentFlags('etcd', files)?.values() ?? [])];
  const keyFolders = flagFiles.map((path) => posix.dirname(path));
  const entries = index.files.filter(
    ({ path }) => unit.files.includes(path) || keyFolders.includes(posix.dirname(path)),
  );
  const folders = index.folders.filter(({ path }) => !path.startsWith('/var/lib/kubectl-etcd'));
  // An ID without a name may belong to anyone on the new machine. Keep it only if etcd's data had it.
  const dataOwner = folders.find(({ path }) => path === unit.flags['data-dir'])?.owner;
  const ownerOf = ({ owner = '0:0' }: BundleEntry) =>
    owner === dataOwner ? owner : owner.replace(/(?<=^|:)\d+(?=:|$)/g, '0');
  const ownerLine = (entry: BundleEntry) => `${entry.mode} ${ownerOf(entry)} ${entry.path}`;
  const owners = [...entries, ...folders].map((entry) => ownerOf(entry).split(':'));
  const [user] = unit.account?.split(':') ?? [];
  const accounts = [
    ...(unit.account === undefined ? [] : [unit.account.replace(':', ' ')]),
    // etcd may read a key through the key's group, such as ssl-cert.
    ...entries
      .map((entry) => `${user ?? '-'} ${ownerOf(entry).split(':')[1]}`)
      .filter((line) => !line.endsWith(' root')),
    ...owners.map(([owner, group]) => `${owner === 'root' || group === 'root' ? '-' : owner} ${group}`),
  ];
  const toFile = (path: string, bytes: Buffer, mode = 0o600) => ({
    path,
    mode,
    sizeBytes: bytes.length,
    bytes: [bytes],
  });
  const toList = (path: string, lines: readonly string[]) =>
    toFile(path, Buffer.from(joinWithNewlines([...new Set(lines)])));
  // The unit is enabled at once, but must not start an empty cluster at the next boot.
  const noStartDropIn = systemdNoStartDropIn(unit.name);
  return [
    toList('unit', [unit.name]),
    toList('contexts', []),
    toList('accounts', accounts),
    toList('folders', folders.map(ownerLine)),
    toList('owners', entries.map(ownerLine)),
    toFile(`root${noStartDropIn.path}`, Buffer.from(noStartDropIn.text), 0o644),
    toFile(`root/var/lib/kubectl-etcd/${foundEmptyFileName}`, Buffer.from(now.toISOString())),
    ...entries.map(({ path }) => toFile(`root${path}`, files.get(path) ?? Buffer.alloc(0))),
  ];
}

function missingProgramRefusal(machines: readonly Machine[], etcdVersion: string): Failure {
  const describe = ({ node, unit, version }: Machine) =>
    version === undefined ? `${node} has no ${unit.program}` : `${unit.program} on ${node} is etcd ${version}`;
  return refusalFailure({
    reason: 'machine-not-ready',
    what: `etcd ${etcdVersion} is not installed on ${machines.map(({ node }) => node).join(', ')}`,
    why: [
      ...machines.map(describe),
      "the backup has etcd's unit, settings and certificates, but not its programs",
    ].join('\n'),
    next: advise`${nothingTouched}; copy etcd, etcdctl and etcdutl of that version to that folder, without setting up or starting etcd; then run this command again`,
  });
}
