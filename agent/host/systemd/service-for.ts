/** How another node's unit would run etcd: this node's own files, with name, addresses and initial cluster exchanged wherever they stand. Pure. */
import { wholeHost } from '../options/configuration-for.ts';
import { setConfigFile } from '../options/edit-config-file.ts';
import { readConfigFile } from '../options/flags.ts';
import { variableOf } from '../static-pod/edit-manifest.ts';
import { setEnvironment } from './edit-environment.ts';
import { readEnvironmentFile } from './environment-file.ts';

export interface ServiceFile {
  readonly path: string;
  readonly text: string;
  /** A unit or a drop-in, with flags in its command; a file of variables; etcd's --config-file. */
  readonly kind: 'unit' | 'environment' | 'config-file';
}

export interface Exchanged {
  readonly flags: ReadonlyMap<string, string | undefined>;
  /** By the old one. */
  readonly hosts: ReadonlyMap<string, string>;
}

/** @throws {Failure} `environment-not-editable`, `config-file-not-editable`. */
export function serviceFileFor({ path, text, kind }: ServiceFile, { flags, hosts }: Exchanged): string {
  let moved = text;
  for (const [from, to] of hosts) moved = moved.replace(wholeHost(from), () => to);
  if (kind === 'unit') return withWords(moved, flags);
  const isVariables = kind === 'environment';
  const said = isVariables ? new Set(Object.keys(readEnvironmentFile(text))) : readConfigFile(text, path);
  const called = isVariables ? variableOf : (flag: string) => flag;
  // What is set in another file stays there. The state may be missing, and would be `new`.
  const here = new Map(
    [...flags]
      .filter(([flag]) => said.has(called(flag === 'initial-cluster-state' ? 'initial-cluster' : flag)))
      .map(([flag, value]) => [called(flag), value]),
  );
  return isVariables ? setEnvironment(moved, here, path) : setConfigFile(moved, here, path);
}

/** Flags that stand in the command with their values; one that takes its value from a variable is changed with that. */
function withWords(text: string, flags: Exchanged['flags']): string {
  // Without it an empty member would begin a cluster of its own.
  const isNew = !text.includes('initial-cluster-state');
  let changed = isNew
    ? text.replace(/(--?)(initial-cluster[= ])(?!\$)/, '$1initial-cluster-state=existing $1$2')
    : text;
  for (const [flag, value] of flags)
    changed = changed.replace(
      new RegExp(`(\\s["']?--?${flag})(?:(=|\\s+)(["']?)([^\\s"'\\\\$]+))?(?=["'\\s\\\\]|$)`, 'g'),
      (whole: string, name: string, between: string | undefined, quote: string | undefined) => {
        if (value === undefined) return '';
        return between === undefined ? whole : `${name}${between}${quote ?? ''}${value}`;
      },
    );
  return changed;
}
