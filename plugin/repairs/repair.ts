/** The repairs that `doctor` can choose. Decisions use these values; the command line is derived from them. Pure. */
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { renewArguments, type RenewScope } from '../cluster/renew-command.ts';
import type { Justification, JustificationByCommand, JustifiedStep } from './justification.ts';

type OptionalNames = readonly string[] | undefined;
type OptionalString = string | undefined;

interface JoinFields {
  node: string;
  wiped?: OptionalNames;
  dropCluster?: readonly string[];
  allowDataLoss?: true;
}

/** The fields are named after the commands' flags. */
export type Repair = Readonly<
  | { kind: 'start' | 'move-leader'; node: string }
  | ({ kind: 'rejoin' } & JoinFields)
  | ({ kind: 'add' } & JoinFields)
  | { kind: 'replace'; node: string; ssh?: string }
  | { kind: 'remove'; member: string }
  | { kind: 'recover'; node?: string; method?: 'restore'; ignoreSnapshots?: true; dead?: OptionalNames }
  | { kind: 'restore'; snapshot: string; store?: string; differentCluster?: OptionalString; dead?: OptionalNames }
  | {
      kind: 'salvage';
      source?: string;
      node?: string;
      revision?: string;
      exact?: true;
      fillFrom?: string;
      differentCluster?: OptionalString;
      dead?: OptionalNames;
    }
  | { kind: 'rebuild'; dead?: OptionalNames; allowDataLoss?: true }
  | { kind: 'save'; node: string; file: string }
  | { kind: 'readdress'; addresses?: readonly (readonly [node: string, address: string])[]; ssh?: OptionalNames }
  | { kind: 'renew-workers'; ssh: readonly string[] }
  | { kind: 'publish'; ssh?: OptionalNames }
  | ({ kind: 'renew' } & RenewScope)
  | { kind: 'renew-kubeconfig'; file: OptionalString }
  | { kind: 'config-repair'; node: string; component: string }
  | { kind: 'config-set'; setting: string; value: string }
  | { kind: 'defrag' | 'disarm' | 'fence' }
  | { kind: 'resume' | 'rollback'; id: string; dead?: OptionalNames }
>;

type WithJustification<Variant> = Variant extends { readonly kind: infer Kind extends keyof JustificationByCommand }
  ? Variant & { readonly because: Justification<JustificationByCommand[Kind]> }
  : Variant & { readonly because?: Justification<'address-gone'> };

/**
 * A repair that we may recommend. If it discards data or changes the membership, it must carry the evidence that
 * justifies doing so.
 */
export type JustifiedRepair = WithJustification<Repair>;

/** The words after `kubectl etcd`, without connection flags, `--yes` or `--dry-run`. */
export function repairArguments(repair: Repair): string[] {
  switch (repair.kind) {
    case 'start':
    case 'move-leader':
      return ['member', repair.kind, repair.node];
    case 'rejoin':
    case 'add':
      return ['member', repair.kind, repair.node, ...toFlags(repair, 'wiped', 'dropCluster', 'allowDataLoss')];
    case 'replace':
      return ['member', 'replace', repair.node, ...toFlags(repair, 'ssh')];
    case 'fence':
      return ['member', 'fence'];
    case 'remove':
      return ['member', 'remove', repair.member];
    case 'recover':
      return ['recover', ...toFlags(repair, 'node', 'method', 'ignoreSnapshots', 'dead')];
    case 'restore':
      return ['restore', repair.snapshot, ...toFlags(repair, 'store', 'differentCluster', 'dead')];
    case 'salvage': {
      const source = repair.source === undefined ? toFlags(repair, 'node') : [repair.source];
      return [
        'salvage',
        ...source,
        '--restore',
        ...toFlags(repair, 'revision', 'exact', 'fillFrom', 'differentCluster', 'dead'),
      ];
    }
    case 'rebuild':
      return ['rebuild', '--in-place', ...toFlags(repair, 'dead', 'allowDataLoss')];
    case 'save':
      return ['snapshot', 'save', '--node', repair.node, repair.file];
    case 'readdress':
      return [
        'readdress',
        ...(repair.addresses ?? []).map((pair) => pair.join('=')),
        ...toFlags({ ssh: repair.ssh?.join() }, 'ssh'),
      ];
    case 'renew-workers':
      return ['certs', 'workers', '--ssh', repair.ssh.join()];
    case 'publish':
      return ['certs', 'publish', ...toFlags({ ssh: repair.ssh?.join() }, 'ssh')];
    case 'renew':
      return renewArguments(repair);
    case 'renew-kubeconfig':
      return ['certs', 'kubeconfig', ...(repair.file === undefined ? [] : [repair.file, '--overwrite'])];
    case 'config-repair':
      return ['config', 'repair', repair.node, repair.component];
    case 'config-set':
      return ['config', 'set', `${repair.setting}=${repair.value}`];
    case 'defrag':
      return ['defrag'];
    case 'disarm':
      return ['alarm', 'disarm'];
    case 'resume':
    case 'rollback':
      return ['operation', repair.kind, repair.id, ...toFlags({ dead: repair.dead?.join() }, 'dead')];
  }
}

/** Turns fields into flags: `fillFrom` becomes `--fill-from VALUE`, and a list repeats its flag. */
export function toFlags<Fields>(values: Fields, ...fields: readonly (keyof Fields & string)[]): string[] {
  return fields.flatMap((field) => {
    const flag = `--${field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
    const value: unknown = values[field];
    return [value].flat().flatMap((item) => {
      if (item === true) return [flag];
      return typeof item === 'string' ? [flag, item] : [];
    });
  });
}

/**
 * A step of a finding's advice. If the step runs a repair, it also holds the repair as a value, so that nothing has to
 * parse the command line.
 */
export interface RepairStep extends JustifiedStep {
  readonly repair?: JustifiedRepair;
}

export function repairStep(repair: JustifiedRepair): RepairStep {
  return { args: repairArguments(repair), repair, ...omitUndefined({ because: repair.because }) };
}

export function withoutRepair(step: RepairStep): JustifiedStep {
  return omitUndefined({ ...step, repair: undefined });
}

/** Whether the command destroys nothing, and so has neither `--dry-run` nor `--yes`. */
export function needsNoConfirmation({ kind }: Repair): boolean {
  return ['disarm', 'move-leader', 'save', 'renew-kubeconfig', 'renew-workers'].includes(kind);
}

export function continuesOperation({ kind }: Repair): boolean {
  return kind === 'resume' || kind === 'rollback';
}
