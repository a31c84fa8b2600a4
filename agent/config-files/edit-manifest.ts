import { isDeepStrictEqual } from 'node:util';
import { isMap, isSeq, type YAMLSeq } from 'yaml';
import { appendYamlStrings, removeYamlListItems, replaceYamlScalar } from './edit-yaml.ts';
import type { FoundFlag } from './flags.ts';
import {
  readManifestCommand,
  manifestArgumentsForFlag,
  type ManifestCommand,
  type ManifestArgument,
} from './manifest-command.ts';
import { editManifest, notEditableRefusal, parseEtcdManifest, type TextEdit } from './manifest-text.ts';

/** The wanted flag values, keyed by name without dashes. An undefined value removes the flag. */
export type EtcdFlagChanges = ReadonlyMap<string, string | undefined>;

/**
 * Sets etcd's flags in a static pod manifest, YAML or JSON, and leaves every other character unchanged. An existing
 * flag is updated in place (its last occurrence, which wins). A new flag is appended in the style of its neighbour. If
 * an environment variable such as ETCD_INITIAL_CLUSTER holds the value, the variable is changed or removed, because
 * etcd refuses to start with both (pkg/flags/flag.go, verifyEnv).
 *
 * Idempotent, and removing an added flag restores the original text. The result is parsed again to verify that nothing
 * else changed.
 * @param file for messages.
 * @throws {Failure} `manifest-unreadable`; `manifest-not-editable` if etcd uses a configuration file (and so ignores
 * flags), runs through a shell, or has a layout that can't be edited safely.
 */
export function setEtcdFlags(text: string, wanted: EtcdFlagChanges, file = "etcd's static manifest"): string {
  const before = readManifestCommand(parseEtcdManifest(text, file));
  const { edits, mayChange } = editsFor(before, wanted);
  if (edits.length === 0 && [...wanted].every(([name, value]) => before.options.get(name) === value)) return text;
  const after = readManifestCommand(editManifest(before.manifest, edits, mayChange));
  assertAsWanted(before, after, wanted);
  return after.manifest.text;
}

/** The text edits, and the paths in the manifest that they may change. @throws {Failure} `manifest-not-editable`. */
function editsFor(
  command: ManifestCommand,
  wanted: EtcdFlagChanges,
): { readonly edits: TextEdit[]; readonly mayChange: string[] } {
  const { text, file, containerPath } = command.manifest;
  const edits: TextEdit[] = [];
  const mayChange = [`${containerPath}/command`, `${containerPath}/args`];
  const added: string[] = [];
  const removed = new Map<YAMLSeq, Set<number>>();
  for (const [name, value] of wanted) {
    const found = command.flags.filter((flag) => flag.name === name);
    const last = found.at(-1);
    if (value === undefined) {
      for (const word of found.flatMap((flag) => manifestArgumentsForFlag(command, flag))) remove(removed, word);
      for (const variable of variablesFor(command, name)) {
        remove(removed, variable);
        mayChange.push(`${containerPath}/env`);
      }
    } else if (last !== undefined) {
      if (last.value !== value) edits.push(flagEdit(command, last, value));
    } else if (command.options.get(name) !== value) {
      const variable = variableEdit(command, name, value);
      if (variable === undefined) added.push(`--${name}=${forKubelet(value)}`);
      else {
        edits.push(variable.edit);
        mayChange.push(variable.path);
      }
    }
  }
  // Append after the last word that remains.
  const lastList = command.lists.findLast((list) => list.items.length > (removed.get(list)?.size ?? 0));
  const listEdits = [
    ...[...removed].map(([list, indexes]) => removeYamlListItems(text, list, indexes)),
    added.length === 0 ? [] : lastList && appendYamlStrings(text, lastList, added),
  ];
  for (const found of listEdits) {
    if (found === undefined)
      throw notEditableRefusal(file, 'its list of etcd flags or variables has an unusual layout');
    edits.push(...found);
  }
  return { edits, mayChange };
}

type ListItem = Pick<ManifestArgument, 'list' | 'index'>;

/** The items of the container's `env` that set the flag. */
function variablesFor({ manifest }: ManifestCommand, flag: string): ListItem[] {
  const list = manifest.valueOf(manifest.containerNode, 'env');
  if (!isSeq(list)) return [];
  return manifest.variables.flatMap(({ name }, index) =>
    name === environmentVariableOf(flag) ? [{ list, index }] : [],
  );
}

function remove(removed: Map<YAMLSeq, Set<number>>, { list, index }: ListItem): void {
  removed.set(list, (removed.get(list) ?? new Set()).add(index));
}

/** @throws {Failure} `manifest-not-editable`. */
function flagEdit(command: ManifestCommand, flag: FoundFlag, value: string): TextEdit {
  const { text, file } = command.manifest;
  const [first, second] = manifestArgumentsForFlag(command, flag);
  const dashes = /^--?/.exec(first?.text ?? '')?.[0] ?? '--';
  const edit =
    second === undefined
      ? first && rewriteItem(text, first, `${dashes}${flag.name}=${forKubelet(value)}`)
      : rewriteItem(text, second, forKubelet(value));
  if (edit === undefined) throw notEditableRefusal(file, `--${flag.name} is not a separate word in it`);
  return edit;
}

function rewriteItem(text: string, { list, index }: ManifestArgument, word: string): TextEdit | undefined {
  return replaceYamlScalar(text, list.items[index], word, list.flow === true);
}

/**
 * Sets the flag's environment variable, if the container has it.
 * @throws {Failure} `manifest-not-editable` if the variable has no literal value.
 */
function variableEdit(
  { manifest }: ManifestCommand,
  flag: string,
  value: string,
): { readonly edit: TextEdit; readonly path: string } | undefined {
  const { text, file, containerNode, containerPath, variables, follow, valueOf } = manifest;
  const name = environmentVariableOf(flag);
  const index = variables.findLastIndex((variable) => variable.name === name);
  if (index === -1) return undefined;
  const list = valueOf(containerNode, 'env');
  const item = isSeq(list) ? follow(list.items[index]) : undefined;
  const node = valueOf(item, 'value');
  const edit =
    isMap(item) && node !== undefined && typeof variables[index]?.value === 'string'
      ? replaceYamlScalar(text, node, forKubelet(value), item.flow === true)
      : undefined;
  if (edit !== undefined) return { edit, path: `${containerPath}/env/${index}/value` };
  throw notEditableRefusal(
    file,
    `${name} in its environment has no plain value, and no flag of etcd replaces it`,
    undefined,
    `give etcd --${flag} as a flag in ${file}, and take ${name} out of env`,
  );
}

/** Verifies that the wanted flags are set, and that all others are unchanged. */
function assertAsWanted(before: ManifestCommand, after: ManifestCommand, wanted: EtcdFlagChanges): void {
  const { file } = before.manifest;
  for (const [name, value] of wanted) {
    if (after.options.get(name) === value) continue;
    const variable = value === undefined && !after.flags.some((flag) => flag.name === name);
    throw notEditableRefusal(
      file,
      variable
        ? `${environmentVariableOf(name)} in its environment still sets --${name}`
        : `--${name} would have no effect`,
    );
  }
  const rest = ({ program, flags, others, options }: ManifestCommand) => [
    program,
    flags.filter(({ name }) => !wanted.has(name)).map(({ name, value }) => [name, value]),
    others,
    new Map([...options].filter(([name]) => !wanted.has(name))),
  ];
  if (!isDeepStrictEqual(rest(before), rest(after))) throw notEditableRefusal(file, 'other flags would change too');
}

/** Escapes `$` as `$$`, because the kubelet expands variables (k8s third_party/forked/golang/expansion). */
function forKubelet(value: string): string {
  return value.replaceAll('$', () => '$$');
}

/** The environment variable that corresponds to an etcd flag. */
export function environmentVariableOf(flag: string): string {
  return `ETCD_${flag.toUpperCase().replaceAll('-', '_')}`;
}
