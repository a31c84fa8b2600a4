/**
 * Decides whether an edit is to blame for a component's failure. It is only if the component's own error, or a check of
 * ours that failed, names the setting, its value or the file. Pure.
 */
import { isIP } from 'node:net';
import { hiddenPlaceholder } from '../text/harmless-values.ts';
import type { SettingDifference } from './configuration.ts';
import type { Component, ComponentFault, LastWorkingConfig } from './control-plane.ts';
import type { DependencyTest } from './evidence.ts';

type FailedComponent = Pick<Component, 'role' | 'state' | 'error' | 'restartLoop' | 'failingProbes'> & {
  readonly faults: readonly ComponentFault[];
};

/** The component's errors, and the subjects of our failed checks in quotes, as one text. */
export function complaintOf(component: FailedComponent, tests: readonly DependencyTest[] = []): string {
  const { role, state, error = '', faults, restartLoop, failingProbes = [] } = component;
  const subjects = [
    ...faults.flatMap(subjectsOfFault),
    ...failingProbes.flatMap(subjectsOfProbe),
    ...tests
      .filter(({ result, isNeeded }) => isNeeded && result !== 'passed')
      .flatMap(({ kind, setting, target }) => (kind === 'listener' ? setting : [setting, target])),
    restartLoop?.memoryLimit ?? [],
    // The runtime is running, but doesn't serve the kubelet's API.
    role === 'runtime' && state === 'unready' ? 'disabled_plugins' : [],
  ];
  return [error, restartLoop?.error ?? '', ...subjects.flat().map((subject) => `"${subject}"`)].join('\n');
}

const settingsOfFault: Partial<Record<ComponentFault['kind'], readonly string[]>> = {
  'manifests-not-read': ['staticPodPath', '--pod-manifest-path'],
  'data-not-mounted': ['--data-dir'],
  'etcd-elsewhere': ['--etcd-servers'],
  'empty-prefix': ['--etcd-prefix'],
  'swap-on': ['failSwapOn', '--fail-swap-on'],
};

function subjectsOfFault(fault: ComponentFault): string[] {
  return [
    ...(settingsOfFault[fault.kind] ?? []),
    ...('flag' in fault ? [`--${fault.flag}`] : []),
    ...('file' in fault ? [fault.file] : []),
    ...('folder' in fault ? [fault.folder] : []),
    ...('image' in fault ? [fault.image, ...(fault.sandboxOf === undefined ? [] : ['sandbox_image', 'sandbox'])] : []),
    ...(fault.kind === 'port-taken' ? [String(fault.port)] : []),
  ];
}

/** The settings in which a failing probe differs from the request that the component answers. */
function subjectsOfProbe({
  target = '',
  answersAt,
  status,
}: NonNullable<Component['failingProbes']>[number]): string[] {
  if (status === 401) return ['--anonymous-auth', '--authentication-config'];
  const [sent, answered] = [URL.parse(target), URL.parse(answersAt ?? '')];
  if (sent === null || answered === null) return [];
  const subjects = [
    ...(sent.hostname === answered.hostname ? [] : ['host', '--bind-address']),
    ...(sent.port === answered.port ? [] : ['port', 'containerPort', '--secure-port']),
    ...(sent.protocol === answered.protocol ? [] : ['scheme']),
  ];
  return subjects.length === 0 ? [sent.pathname] : [...subjects, '--listen-metrics-urls'];
}

function mentions(complaint: string, word: string, notAfter = '\\w-?'): boolean {
  const escaped = word.replace(/\W/g, '\\$&');
  return new RegExp(`(?<!${notAfter})${escaped}(?![\\w-]|\\.\\w)`, 'i').test(complaint);
}

/** A plain word or a small number could appear in an error by chance, so it counts only in quotes. */
function mentionsWord(complaint: string, word: string): boolean {
  return word.length > 3 && /[^a-z]/.test(word) ? mentions(complaint, word) : complaint.includes(`"${word}"`);
}

/** Only the file's own folder has to match, because a pod may mount that folder somewhere else. */
export function namesFile(complaint: string, path: string): boolean {
  return mentions(complaint, path.split('/').slice(-2).join('/'));
}

/** Values that errors contain whatever the cause. */
const commonValuePattern =
  /^(?:true|false|localhost|127\.0\.0\.1|0\.0\.0\.0|kube-(?:system|apiserver|scheduler|controller-manager)|)$/;

function wordsOf(value = ''): string[] {
  return value
    .replace(hiddenPlaceholder, '')
    .split(/[\s,={}"']+|^\[|\]$/)
    .flatMap((word) => {
      const { host, hostname = '', port = '' } = (word.includes('://') && URL.parse(word)) || {};
      if (host === undefined) return word;
      return host === '' ? word.replace(/^\w+:\/\//, '') : [host, port, isIP(hostname) === 0 ? hostname : ''];
    })
    .filter((word) => !commonValuePattern.test(word));
}

/** Whether the complaint names a part of the setting's value that was added or removed. */
export function namesValue(complaint: string, { now, expected }: SettingDifference): boolean {
  // If a port is taken, the address on which the component wanted it doesn't matter.
  const text = complaint.replace(/\S+:(\d+: bind: address already in use)/g, '$1');
  const [newWords, oldWords] = [wordsOf(now), wordsOf(expected)];
  return [...newWords, ...oldWords]
    .filter((word) => newWords.includes(word) !== oldWords.includes(word))
    .some((word) =>
      // A node's own address appears in every error about a connection to that node.
      isIP(word) === 0 ? mentionsWord(text, word) : mentions(text, word, '\\w|dial tcp |//'),
    );
}

export function namesSetting(complaint: string, setting: SettingDifference): boolean {
  const { name } = setting;
  return (
    (name.startsWith('--') && mentions(complaint, name)) ||
    mentionsWord(complaint, name.replace(/^(?:--|env )|^.*\./, '')) ||
    namesValue(complaint, setting)
  );
}

/** Splits a line of a configuration file into its setting's name and value. A line without a name is all value. */
export function splitSetting(line: string): { readonly name: string; readonly value: string } {
  const [, name = hiddenPlaceholder, value = line] =
    /^(--[\w-]+)(?:[= ]|$)(.*)/.exec(line) ?? /^"?([\w./-]+)"?\s*[:=]\s*(.*)/.exec(line) ?? [];
  return { name, value };
}

/** The changed lines that the complaint names. */
export function namedLines(
  complaint: string,
  { removed, added }: { readonly removed: readonly string[]; readonly added: readonly string[] },
): string[] {
  const namedIn = (lines: readonly string[], otherSide: readonly string[]) =>
    lines.filter((line) => {
      const { name, value } = splitSetting(line);
      const counterpart = otherSide.map(splitSetting).find((other) => other.name === name);
      return namesSetting(complaint, { name, now: value, expected: counterpart?.value });
    });
  return [...namedIn(removed, added), ...namedIn(added, removed)];
}

/** The component's earlier files, if the edit since then is to blame. */
export function blamedEdit({ earlier }: Component): LastWorkingConfig | undefined {
  return earlier?.isBlamed === true ? earlier : undefined;
}

/**
 * The component as if its files hadn't changed, unless the edit is to blame. A stopped component also keeps an edit that
 * can't safely be undone, because starting it would apply that edit. etcd has its own checks before a start.
 */
export function withoutUnblamedEdit(component: Component): Component {
  const { role, state, earlier } = component;
  const isUnsafeToStart =
    state === 'stopped' && role !== 'etcd' && earlier?.barriers.some((barrier) => barrier !== 'unproven') === true;
  return isUnsafeToStart || earlier === blamedEdit(component) ? component : { ...component, earlier: undefined };
}
