/** Flags that several commands share. Each is defined once here; a command may supply its own text. */
import type { ClusterAccessFlags } from '../connect/context.ts';
import { splitFiles, splitNames, type ListSplitter } from './lists.ts';

/** Describes a flag or an argument. */
export type FlagSpec = string | FlagDetails;
export type FlagDefinitions = Readonly<Record<string, FlagSpec>>;

export interface FlagDetails {
  /** The help text. If the default is known only at run time, describe it at the end: `; default: the only one`. */
  readonly text: string;
  readonly default?: string | readonly string[];
  readonly choices?: readonly string[];
  /** Environment variable that can be set instead. */
  readonly variable?: string;
  readonly hidden?: boolean;
  /** etcdctl's names for the same flag, hidden from the help. */
  readonly aliases?: readonly string[];
  /** The property name under which the command receives the value. Defaults to the flag's name in camel case. */
  readonly field?: string;
  /** Makes the flag a list. Without this or `lastWins`, repeating the flag with a different value is an error. */
  readonly split?: ListSplitter;
  /** A later value replaces an earlier one. */
  readonly lastWins?: boolean;
}

/** The parsed values of these flags. A field is optional unless its flag has a default. */
export type FlagValues<Flags> = {
  readonly [
    Term in keyof Flags as IsAlwaysSet<Flags, Term> extends true ? FieldOf<Term, Flags[Term]> : never
  ]: FlagValue<Flags, Term>;
} & {
  readonly [
    Term in keyof Flags as IsAlwaysSet<Flags, Term> extends true ? never : FieldOf<Term, Flags[Term]>
  ]?: FlagValue<Flags, Term>;
};

/** A command's own flags, and the connection flags. */
export type CommandFlags<Flags> = ClusterAccessFlags & FlagValues<Flags>;

/** The values of these arguments, by name: `<node>` is `node`. */
export type ArgumentValues<Arguments> = {
  readonly [Term in keyof Arguments as ArgumentName<Term, Arguments[Term]>]: Term extends `${string}...${string}`
    ? readonly string[]
    : | TextValue<Arguments[Term]>
      | (Term extends `<${string}` ? never : Arguments[Term] extends HasDefault ? never : undefined);
};

type HasDefault = Required<Pick<FlagDetails, 'default'>>;
type ListFlag = Required<Pick<FlagDetails, 'text' | 'split'>>;
type Renamed<Field> = FlagDetails & { readonly field: Field };

type FieldOf<Term, Spec> =
  Spec extends Renamed<infer Field extends string>
    ? Field
    : Term extends `${infer Names} <${string}`
      ? FieldOf<Names, Spec>
      : Term extends `${string}--${infer Name}`
        ? CamelCase<Name extends `no-${infer Negated}` ? Negated : Name>
        : never;

type ArgumentName<Term, Spec> =
  Spec extends Renamed<infer Field extends string>
    ? Field
    : Term extends `<${infer Name}>` | `[${infer Name}]`
      ? Name extends `${infer One}...`
        ? One
        : Name
      : never;

type CamelCase<Name extends string> = Name extends `${infer First}-${infer Rest}`
  ? `${First}${Capitalize<CamelCase<Rest>>}`
  : Name;

/** The type of one flag's value. A negation such as `--no-notify` adds `false` to the type of `--notify <url>`. */
type FlagValue<Flags, Term extends keyof Flags> = Term extends `${string}>`
  ? Flags[Term] extends ListFlag
    ? readonly string[]
    : TextValue<Flags[Term]>
  : Term extends `--no-${string}`
    ? false | IsAlwaysSet<Flags, Term>
    : boolean;

/**
 * Whether a flag's field always has a value. Besides flags with a default, this includes `--no-index`, which makes
 * `index` default to true unless `--index` is defined too.
 */
type IsAlwaysSet<Flags, Term extends keyof Flags> = Term extends `--no-${infer Name}`
  ? Extract<keyof Flags, `--${Name}` | `--${Name} <${string}`> extends never
    ? true
    : false
  : Flags[Term] extends HasDefault
    ? true
    : false;

type TextValue<Spec> = Spec extends { readonly choices: readonly (infer Choice)[] } ? Choice : string;

export function flagDetailsOf(spec: FlagSpec): FlagDetails {
  return typeof spec === 'string' ? { text: spec } : spec;
}

/** A flag that takes several values: separated by commas, given one at a time, or both. */
export function multiValueFlag(text: string, split: ListSplitter = splitNames): ListFlag {
  return { text, split };
}

/**
 * Lets a repeated flag override its earlier value, as in kubectl. People put these flags into shell aliases and then
 * override them.
 */
function withLastWins(flags: FlagDefinitions): FlagDefinitions {
  return Object.fromEntries(
    Object.entries(flags).map(([term, spec]) => [term, { ...flagDetailsOf(spec), lastWins: true }]),
  );
}

/** The connection flags of kubectl. */
export const connectionFlags: FlagDefinitions = withLastWins({
  '--kubeconfig <file>': 'Path to the kubeconfig file',
  '--context <name>': 'Name of the kubeconfig context',
  '--cluster <name>': 'Name of the kubeconfig cluster',
  '--user <name>': "Name of the kubeconfig user; with --endpoints, etcd's user as NAME[:PASSWORD]",
  '-s, --server <url>': 'Address of the API server',
  '--token <token>': { text: 'Bearer token for the API server', hidden: true },
  '--certificate-authority <file>': { text: 'CA certificate of the API server', hidden: true },
  '--client-certificate <file>': { text: 'Client certificate', hidden: true },
  '--client-key <file>': { text: 'Key of the client certificate', hidden: true },
  '--tls-server-name <name>': { text: "Name in the API server's certificate", hidden: true },
  '--insecure-skip-tls-verify': { text: "Do not check the API server's certificate", hidden: true },
  '--as <user>': { text: 'User to impersonate', hidden: true },
  '--as-uid <uid>': { text: 'UID to impersonate', hidden: true },
  // kubectl doesn't split this flag at commas, because LDAP group names contain them.
  '--as-group <group>': { ...multiValueFlag('Group to impersonate', (group) => [group]), hidden: true },
});

/** etcdctl's connection flags. It shares --user and --insecure-skip-tls-verify with kubectl. */
export const endpointFlags: FlagDefinitions = {
  '--endpoints <urls>': multiValueFlag('Talk to etcd itself, without a kubeconfig or an agent'),
  '--cacert <file>': "With --endpoints: CA of etcd's certificate",
  '--cert <file>': 'With --endpoints: client certificate',
  '--key <file>': 'With --endpoints: key of the client certificate',
  '--password <password>': { text: "Password of etcd's user", hidden: true },
  '--dial-timeout <time>': { text: 'How long to wait for a connection to etcd', hidden: true },
  '--command-timeout <time>': { text: 'How long etcd may take for one request', hidden: true },
  '--insecure-transport': { text: 'Without certificates, use plain HTTP', hidden: true },
  '--no-insecure-skip-tls-verify': { text: "Check etcd's certificate", hidden: true },
  '--no-insecure-transport': { text: 'Use TLS even without certificates', hidden: true },
};

/** kubectl's connection flags, plus `--access` to bypass the API server. */
export const clusterAccessFlags: FlagDefinitions = {
  ...connectionFlags,
  '--access <file>': { text: 'Bypass the API server with this access file', variable: 'KUBECTL_ETCD_ACCESS' },
};

/** Only for commands that don't change members or files. All other commands always use the API server's etcd. */
export const etcdSelectorFlag = {
  '--etcd <which>': 'Use another etcd on the nodes, such as one for events: its address, unit or manifest',
} as const;

export const temporaryPodsFlag = {
  '--temporary-pods': 'If no agent is installed, use short-lived privileged pods without asking',
} as const;

/** Chooses the member whose data a command uses. */
export function sourceNodeFlag(text: string): Record<'--node <node>', Renamed<'from'>> {
  return { '--node <node>': { text, field: 'from' } };
}

/** For commands that read keys. */
export const readFromNodeFlag = sourceNodeFlag('Read from the member on this node; default: any healthy one');

export function deadNodesFlag(text: string): Record<'--dead <nodes>', ListFlag & HasDefault> {
  return { '--dead <nodes>': { ...multiValueFlag(text), default: [] } };
}

export function sshFlag(text: string): Record<'--ssh <machines>', ListFlag> {
  return { '--ssh <machines>': multiValueFlag(text) };
}

export const sshNodesFlag = sshFlag(
  'Reach these nodes over SSH, as [USER@]HOST[:PORT]; nothing has to be installed on them',
);

export function skipConfirmationFlags(text: string): Record<'-y, --yes' | '--cluster-name <name>', string> {
  return {
    '-y, --yes': `${text}; needs --cluster-name`,
    '--cluster-name <name>': "The cluster's name, to confirm without a prompt",
  };
}

export const consentFlags = skipConfirmationFlags('Skip the confirmation');

/** For commands that give a node new data. */
export const lostDiskFlag = {
  '--lost-disk <nodes>': multiValueFlag("With --yes: etcd's disk on these nodes is lost, and not just unmounted"),
} as const;

/** For commands that go on with one member's data, and set the others' aside. */
export const allowDataLossFlag = {
  '--allow-data-loss': 'With --yes: go on although another node has writes that the kept data lacks',
} as const;

/** For commands that may restore a snapshot. */
export const trustPeerUrlFlag = {
  '--trust-peer-url <nodes>': multiValueFlag(
    'With --yes: the peer URL of these nodes is right, although etcd listens elsewhere',
  ),
} as const;

/** For commands that write a file. */
export const overwriteFlag = { '--overwrite': { text: 'Overwrite an existing file', field: 'force' } } as const;

/** Every command that runs an operation gets these flags from `defineCommand`. */
export const rollbackFlags = {
  '--rollback-on-failure': 'Roll back whenever that is possible: also after SIGTERM, or if the cluster was down before',
  '--no-rollback': 'After a failure or SIGTERM, leave the operation open, and what it has stopped down',
} as const;

export const dryRunFlag = { '--dry-run': 'Show the plan and exit' } as const;

/** @param formats as shown in the help, such as `json or yaml`. */
export function outputFlag(formats: string): Record<'-o, --output <format>', string> {
  return { '-o, --output <format>': `Output format: ${formats}` };
}

/** etcdctl's -w. See `renameEtcdctlFlags` for the short form. */
export const writeOutFlag = {
  '--write-out <format>': { text: "etcdctl's output format: simple, json or table", hidden: true },
} as const;

/** etcdctl's --cluster. See `renameEtcdctlFlags`. */
export const allMembersFlag = {
  '--all-members': { text: 'With --endpoints: also contact the members that they list', hidden: true },
} as const;

const compressFlag = {
  '--compress <method>': "Compression: zstd, gzip or none; default: the store's, or zstd",
} as const;

export function encryptToFlag(text: string): Record<'--encrypt-to <recipient>', ListFlag> {
  return { '--encrypt-to <recipient>': multiValueFlag(text) };
}

export function noEncryptionFlag(text: string): Record<'--no-encryption', FlagDetails> {
  return { '--no-encryption': { text } };
}

export const encryptAndCompressFlags = {
  ...encryptToFlag("Encrypt to this age recipient (age1...); default: the store's key, or the cluster's"),
  ...noEncryptionFlag('Do not encrypt the snapshot, although it contains every Secret'),
  ...compressFlag,
} as const;

export const ageIdentityFlag = {
  '--identity <file>': multiValueFlag(
    'age key for decryption; stays on this machine; default: the key that install saved',
    splitFiles,
  ),
} as const;

export const sourceStoreFlag = {
  '--store <store>':
    'Store that holds the snapshot: its name or URL; default: the one that has it, or for latest the only one',
} as const;

export const allowUnsignedFlag = {
  '--allow-unsigned': 'Use the snapshot even if this installation did not sign it',
} as const;

export const withPkiFlag = {
  '--with-pki': "Also save the control plane's PKI and configuration; only with encryption",
} as const;

/** Rules that say which snapshots to keep. */
export const retentionFlags = {
  '--keep-last <n>': 'Keep the last N snapshots',
  '--keep-hourly <n>': 'Keep the last N hourly snapshots',
  '--keep-daily <n>': 'Keep the last N daily snapshots',
  '--keep-weekly <n>': 'Keep the last N weekly snapshots',
  '--keep-monthly <n>': 'Keep the last N monthly snapshots',
  '--max-age <time>': 'Keep snapshots younger than this: 15d, 12h',
  '--max-size <size>': 'Keep the newest snapshots up to this total size: 50GiB',
} as const;

export const revisionFlag = {
  '--revision <number>': { text: 'Show the state at this older revision', aliases: ['--rev'] },
} as const;

export const etcdPrefixFlag = {
  '--etcd-prefix <prefix>': { text: "The API server's prefix in etcd", default: '/registry' },
} as const;

export const toNamespaceFlag = {
  '--to-namespace <name>': 'Put a copy into this namespace, without the volumes and addresses of the original',
} as const;

/** Flags that supply the old control plane's files for a rebuild. */
export const savedFileFlags = {
  '--pki <path>': 'Folder or archive with the old /etc/kubernetes/pki; default: look beside the snapshot',
  '--supply <path=file>': multiValueFlag('Files that the backup lacks: /etc/kubernetes/audit.yaml=./audit.yaml'),
  '--skip-pods <names>': multiValueFlag('Static pods to leave out: haproxy,keepalived'),
} as const;

export const targetNodeFlag = {
  '--node <name>': 'Node to save on, if TO is a directory on the nodes; default: the first',
} as const;
export const snapshotFlags = { ...ageIdentityFlag, ...sourceStoreFlag, ...allowUnsignedFlag } as const;

export const noIndexFlag = { '--no-index': 'Neither read nor write an index in the cache directory' } as const;
