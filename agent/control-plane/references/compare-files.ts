/**
 * Lists the files that the control plane needs, and compares each with its references, such as the last working version
 * or what kubeadm would write.
 */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { filePathsInFlagValue } from '../../../core/backups/bundle/other-files.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { yamlLimitBytes } from '../../../core/base/files/bounded-yaml.ts';
import { isPath } from '../../../core/base/text/harmless-values.ts';
import {
  type ComparedFile,
  compareSettings,
  type Comparison,
  type ConfigurationReport,
  type NamedSettings,
} from '../../../core/base/protocol/configuration.ts';
import { defaultManifestFolder } from '../../runtime/manifest-directory.ts';
import { type ComponentDiscoveryContext, type ConfiguredComponent, findComponents } from '../components.ts';
import { fileTypeOf, isFileNotFoundError, pathsOfContainer } from '../configuration-files.ts';
import { lastEditMs } from '../edits.ts';
import type { ControlPlaneContext, TimeSpan } from '../observe.ts';
import { readContainerdConfig } from './containerd.ts';
import { advertisedEndpoint, generateManifests, kubeconfigs, kubeletFlags } from './kubeadm.ts';
import { type FileFormat, readNamedSettings, redactName, redactSettingValue } from './named-settings.ts';
import { findReferences, type ReferenceContext, type Subject } from './references.ts';
import { readStoredObjects } from './stored-objects.ts';

type Host = ComponentDiscoveryContext &
  Pick<ControlPlaneContext, 'run' | 'stateDirectory' | 'retiredManifests' | 'editsSince' | 'stepTimes'>;

interface NeededFile {
  readonly path: string;
  readonly reader?: string | undefined;
  /** Absent if its contents are not compared. */
  readonly format?: FileFormat | undefined;
  readonly isProgram?: boolean;
  /** Set if the file may be missing or empty, unless a reference shows that it should have content. */
  readonly isOptional?: boolean;
  readonly alteredPackage?: string;
}

const maxSettings = 400;
const maxFiles = 200;
/**
 * Files written within this time of the cluster's creation don't count as edited. kubeadm rewrites kubelet.conf just
 * after it stores its configuration.
 */
const setupGraceMs = 10_000;

/** Changes nothing, and needs neither etcd nor the API server. */
export async function compareConfiguration(host: Host): Promise<ConfigurationReport> {
  const components = await findComponents(host);
  const [context, alteredFiles, retiredManifests, applyOwnEdits, ownSteps = []] = await Promise.all([
    gatherContext(components, host),
    alteredPackageFiles(host),
    host.retiredManifests(),
    host.editsSince?.(''),
    host.stepTimes?.(),
  ]);
  const configFiles = [
    ...(await Promise.all(components.map((component) => filesOfComponent(component, context)))).flat(),
    ...(context.kubeadm === undefined ? [] : filesOfKubeadm(components)),
  ];
  const referencedFiles = (await Promise.all(configFiles.map((file) => filesNamedIn(file, context)))).flat();
  const neededFiles = [...configFiles, ...referencedFiles, ...alteredFiles, { path: '/etc/hosts' }].filter(
    ({ path }) => isPath(path, 'file') && posix.isAbsolute(path) && !retiredManifests.includes(path),
  );
  const files = [...Map.groupBy(neededFiles, ({ path }) => path)]
    .slice(0, maxFiles)
    // Omit a file that can't be read, because we don't know whether it differs.
    .map(([path, uses]) =>
      compareFile(path, uses, { ...context, components, applyOwnEdits, ownSteps }).catch(() => undefined),
    );
  const lastWorkedMs = Math.min(...context.storedObjects.renewals.map(Date.parse));
  return {
    address: context.address,
    lastWorkedAt: Number.isFinite(lastWorkedMs) ? new Date(lastWorkedMs).toISOString() : undefined,
    files: (await Promise.all(files)).filter((file) => file !== undefined),
  };
}

async function gatherContext(components: readonly ConfiguredComponent[], host: Host): Promise<ReferenceContext> {
  const localEtcd = await host.etcd.find().catch(() => undefined);
  // Also try etcd's mounted folders and the default path, because the data directory setting may itself be wrong.
  const mountedFolders = components.find(({ role }) => role === 'etcd')?.manifest?.container.mountedHostPaths ?? [];
  const storedObjects = await readStoredObjects(
    [localEtcd?.etcd.dataDir ?? [], mountedFolders, '/var/lib/etcd'].flat(),
    host,
  );
  const manifest = await host.root.readText(`${defaultManifestFolder}/kube-apiserver.yaml`).catch(() => '');
  const endpoint = advertisedEndpoint([manifest, ...storedObjects.mirrorPods.map((pod) => pod.manifest)]);
  const { clusterConfiguration } = storedObjects;
  const kubeadm = clusterConfiguration === undefined ? undefined : endpoint && { clusterConfiguration, endpoint };
  const runtime = components.find(({ name }) => name === 'containerd');
  const kubelet = components.find(({ role }) => role === 'kubelet');
  const [generatedManifests, containerd] = await Promise.all([
    kubeadm && generateManifests(kubeadm, host, kubelet?.program).catch(() => undefined),
    runtime && readContainerdConfig(runtime, host).catch(() => undefined),
  ]);
  return { ...host, storedObjects, kubeadm, generatedManifests, containerd, address: endpoint?.address };
}

async function filesOfComponent(
  component: ConfiguredComponent,
  { root, containerd }: ReferenceContext,
): Promise<NeededFile[]> {
  const { name: reader, role, runsAs, definitionFiles, inputFiles, manifest, program, source } = component;
  if (runsAs.by === 'static-pod') {
    const referencedFiles = manifest === undefined ? [] : (await pathsOfContainer(manifest.container, root)).files;
    return [
      { path: runsAs.file, reader, format: 'pod', isOptional: true },
      ...[...inputFiles, ...referencedFiles].map((path) => ({ path, reader })),
    ];
  }
  if (role === 'load-balancer') return inputFiles.map((path) => ({ path, reader, isOptional: true }));
  const importedFiles = containerd?.files.map(({ path }) => path) ?? [];
  const configFiles =
    role === 'runtime' && source !== undefined ? [...definitionFiles, source, ...importedFiles] : definitionFiles;
  return [
    ...configFiles.map((path) => ({ path, reader, format: formatOf(path, component), isOptional: true })),
    ...inputFiles.filter((path) => !configFiles.includes(path)).map((path) => ({ path, reader })),
    ...(program === undefined ? [] : [{ path: program, reader, isProgram: true }]),
    ...(role === 'runtime' ? await runtimeHelpers(reader, root) : []),
  ];
}

async function runtimeHelpers(reader: string, root: Host['root']): Promise<NeededFile[]> {
  const files: NeededFile[] = [];
  for (const folder of ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin']) {
    for (const path of [`${folder}/runc`, `${folder}/containerd-shim-runc-v2`]) {
      if ((await fileTypeOf(root, path)) === 'file') files.push({ path, reader, isProgram: true });
    }
  }
  return files;
}

function formatOf(path: string, { role, inputFiles }: ConfiguredComponent): FileFormat {
  if (/\.service$|service\.d\/[^/]+\.conf$/.test(path)) return 'unit';
  if (role === 'runtime' && path.endsWith('.toml')) return 'toml';
  if (!inputFiles.includes(path)) return 'environment';
  return role === 'runtime' && !path.endsWith('.json') ? 'toml' : 'yaml';
}

/** The files that kubeadm sets up. They are listed even if no flag or unit refers to them any more. */
function filesOfKubeadm(components: readonly ConfiguredComponent[]): NeededFile[] {
  const reader = 'kubelet';
  return [
    ...Object.entries(kubeconfigs).map(([path, [component]]): NeededFile => ({
      path,
      reader: component,
      format: 'kubeconfig',
    })),
    { path: kubeletFlags.get('--config') ?? '', reader, format: 'yaml' },
    { path: '/var/lib/kubelet/kubeadm-flags.env', reader, format: 'environment' },
    ...['crt', 'key'].map((type) => ({ path: `/var/lib/kubelet/pki/kubelet.${type}`, reader, isOptional: true })),
    ...(components.some(({ role }) => role === reader)
      ? []
      : [{ path: '/etc/systemd/system/kubelet.service', reader }]),
  ];
}

/** The files that a file refers to, such as a kubeconfig's certificate or a unit's required environment file. */
async function filesNamedIn({ path, reader, format }: NeededFile, { root }: ReferenceContext): Promise<NeededFile[]> {
  if (format !== 'unit' && format !== 'kubeconfig' && format !== 'yaml') return [];
  const settings = readNamedSettings(await root.readText(path, yamlLimitBytes).catch(() => ''), format) ?? [];
  return [...settings]
    .filter(([name, value]) => !name.startsWith('--') && !/[*%$]/.test(value))
    .flatMap(([name, value]) => value.split(',').flatMap((item) => filePathsInFlagValue(name.toLowerCase(), item)))
    .map((referencedPath) => ({ path: referencedPath, reader }));
}

/** Maps each package to the component that needs it. */
const componentByPackage = {
  kubelet: 'kubelet',
  kubeadm: 'kubelet',
  containerd: 'containerd',
  'containerd.io': 'containerd',
  runc: 'containerd',
  'cri-o': 'crio',
};

/** The units and programs that are missing or changed. dpkg and rpm report them in the same format. */
async function alteredPackageFiles({ run }: Host): Promise<NeededFile[]> {
  const script =
    'timeout 6 dpkg --verify "$0"; [ $? != 127 ] || timeout 6 rpm --verify --nodeps --noscripts "$0"; true';
  const filesPerPackage = Object.entries(componentByPackage).map(async ([alteredPackage, reader]) => {
    const output = await run(['sh', '-c', script, alteredPackage]).catch(() => '');
    const lines = output.matchAll(/^(?:missing|..5\S+) +(?:c )?(\S*\/(?:s?bin|systemd)\/\S+)$/gm);
    return [...lines].map(([, path = '']) => ({ path, reader, alteredPackage }));
  });
  return (await Promise.all(filesPerPackage)).flat();
}

interface ComparisonContext extends ReferenceContext {
  readonly components: readonly ConfiguredComponent[];
  readonly applyOwnEdits: ((path: string, text: string) => string) | undefined;
  readonly ownSteps: readonly TimeSpan[];
}

/** A reference's settings, updated with those of our own edits that the file still contains. */
function expectedSettings(
  text: string,
  { path, format, settings }: Subject,
  { applyOwnEdits }: ComparisonContext,
): NamedSettings | undefined {
  const original = readNamedSettings(text, format);
  if (original === undefined || applyOwnEdits === undefined) return original;
  let edited: NamedSettings;
  try {
    edited = readNamedSettings(applyOwnEdits(path, text), format) ?? original;
  } catch (error) {
    // If our edits can't be applied to this reference's layout, use it unchanged.
    if (error instanceof Failure) return original;
    throw error;
  }
  const isOurs = ([name]: readonly [string, string]) => edited.get(name) === settings.get(name);
  return new Map([...[...original].filter((entry) => !isOurs(entry)), ...[...edited].filter(isOurs)]);
}

async function compareFile(
  path: string,
  uses: readonly NeededFile[],
  context: ComparisonContext,
): Promise<ComparedFile | undefined> {
  const { root, storedObjects } = context;
  const stats = await stat(await root.localPath(path)).catch((error: unknown) => {
    if (!isFileNotFoundError(error)) throw error;
  });
  // Treat a folder as a missing file, because the kubelet creates a folder in place of some missing files.
  const exists = stats !== undefined && !stats.isDirectory();
  const changedMs = await lastChangeMs(path, root);
  const { format, reader } = uses.find((use) => use.format !== undefined) ?? {};
  const text = exists && format !== undefined ? await root.readYaml(path, yamlLimitBytes) : '';
  const settings = format && readNamedSettings(text, format);
  const component = context.components.find(({ name }) => name === reader);
  const subject = format && { path, format, component, changedMs, settings: settings ?? new Map<string, string>() };
  const references = (subject === undefined ? [] : await findReferences(subject, context)).flatMap(
    ({ content, ...rest }) => {
      const expected = typeof content === 'string' ? subject && expectedSettings(content, subject, context) : content;
      return expected === undefined ? [] : { ...rest, expected };
    },
  );
  const isNeeded =
    uses.some(({ isOptional }) => isOptional !== true) ||
    references.some(({ kind, expected }) => format === 'pod' || (isLocalReference(kind) && expected.size > 0));
  if (!exists && !isNeeded) return undefined;
  const problems = {
    missing: !exists,
    empty: isNeeded && stats?.isFile() === true && stats.size === 0,
    // Only the runtime can judge its TOML files, because its parser may accept more than ours.
    invalid:
      format === 'toml' ? path === context.containerd?.invalidFile : format !== undefined && settings === undefined,
    'not-executable': uses.some(({ isProgram }) => isProgram) && ((stats?.mode ?? 0) & 0o111) === 0,
  };
  const comparisons = references.flatMap(({ reference, kind, expected }) =>
    settings === undefined ? [] : { reference, kind, differences: redactedDifferences(settings, expected, kind) },
  );
  const problem = (['missing', 'empty', 'invalid', 'not-executable'] as const).find((kind) => problems[kind]);
  // A moved file keeps its mtime. The move counts as an edit only if the content differs.
  const differs = comparisons.some(({ kind, differences }) => isLocalReference(kind) && differences.length > 0);
  const writtenMs = exists && !differs ? Math.min(stats.mtimeMs, changedMs) : undefined;
  const stepsAt = (atMs: number) => context.ownSteps.filter(({ fromMs, toMs }) => atMs >= fromMs && atMs <= toMs);
  // If the journal says that we wrote the file last, its differences from a reference are ours, or older than our edit.
  const isOurs = stepsAt(stats?.mtimeMs ?? NaN).some(({ files = [] }) =>
    files.some((file) => posix.basename(file) === posix.basename(path)),
  );
  const isUnedited =
    isOurs ||
    (writtenMs !== undefined &&
      (writtenMs < Date.parse(storedObjects.createdAt ?? '') + setupGraceMs || stepsAt(writtenMs).length > 0));
  const editedMs = problem === undefined ? (writtenMs ?? changedMs) : changedMs;
  return {
    path,
    components: [...new Set(uses.flatMap((use) => use.reader ?? []))],
    changedAt: isUnedited ? undefined : new Date(editedMs).toISOString(),
    problem,
    alteredPackage: uses.map((use) => use.alteredPackage).find(Boolean),
    copy: references.map((reference) => reference.path).find(Boolean),
    settings:
      settings &&
      [...settings].slice(0, maxSettings).map(([name, value]) => [redactName(name), redactSettingValue(name, value)]),
    comparisons,
  };
}

function isLocalReference(kind: Comparison['kind']): boolean {
  return kind === 'used' || kind === 'copy';
}

/** When a file last changed. For a missing file, uses its folder's time, which the deletion updated. */
async function lastChangeMs(path: string, root: Host['root']): Promise<number> {
  return (await lastEditMs(path, root)) ?? (path === '/' ? 0 : await lastChangeMs(posix.dirname(path), root));
}

/** Compares before redacting, so that a changed secret is noticed. */
function redactedDifferences(...args: Parameters<typeof compareSettings>): ReturnType<typeof compareSettings> {
  return compareSettings(...args)
    .slice(0, maxSettings)
    .map(({ name, now, expected }) => ({
      name: redactName(name),
      now: now && redactSettingValue(name, now),
      expected: expected && redactSettingValue(name, expected),
    }));
}
