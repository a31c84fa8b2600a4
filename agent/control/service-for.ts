/** Derives another node's unit files from this node's, by replacing the name, addresses and initial cluster. Pure. */
import { copyForMachine, type HostMove } from '../../core/operation/address-moves.ts';
import { setConfigFileOptions } from '../config-files/edit-config-file.ts';
import { setEnvironmentFileVariables } from '../config-files/edit-environment.ts';
import { environmentVariableOf } from '../config-files/edit-manifest.ts';
import { readEnvironmentFile } from '../config-files/environment-file.ts';
import { etcdOptionsFromConfigFile } from '../config-files/flags.ts';

export interface ServiceFile {
  readonly path: string;
  readonly text: string;
  /**
   * `unit`: a unit or drop-in with flags in its command. `environment`: an environment file. `config-file`: etcd's
   * --config-file.
   */
  readonly kind: 'unit' | 'environment' | 'config-file';
}

export interface ServiceReplacements {
  readonly flags: ReadonlyMap<string, string | undefined>;
  readonly hosts: readonly HostMove[];
}

/** @throws {Failure} `environment-not-editable`, `config-file-not-editable`. */
export function adaptServiceFileForMember(
  { path, text, kind }: ServiceFile,
  { flags, hosts }: ServiceReplacements,
): string {
  const moved = copyForMachine(text, hosts);
  if (kind === 'unit') return withWords(moved, flags);
  const isVariables = kind === 'environment';
  const said = isVariables ? new Set(Object.keys(readEnvironmentFile(text))) : etcdOptionsFromConfigFile(text, path);
  const called = isVariables ? environmentVariableOf : (flag: string) => flag;
  // Edit only the options that this file sets. If it sets `initial-cluster`, also set `initial-cluster-state`, which
  // would otherwise default to `new`.
  const here = new Map(
    [...flags]
      .filter(([flag]) => said.has(called(flag === 'initial-cluster-state' ? 'initial-cluster' : flag)))
      .map(([flag, value]) => [called(flag), value]),
  );
  return isVariables ? setEnvironmentFileVariables(moved, here, path) : setConfigFileOptions(moved, here, path);
}

/**
 * Replaces literal flag values in a command. Flags that get their value from a variable are left alone, because editing
 * the variable changes them.
 */
function withWords(text: string, flags: ServiceReplacements['flags']): string {
  // Without `--initial-cluster-state=existing`, a member without data would start a new cluster.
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
