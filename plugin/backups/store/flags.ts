import {
  encryptToFlag,
  multiValueFlag,
  noEncryptionFlag,
  outputFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';
import { splitHostKeys } from '../../command-line/lists.ts';
import type { ClusterAccessFlags } from '../../connect/context.ts';

export type StoreFlags<ExtraFlags = unknown> = ClusterAccessFlags & { readonly output?: string } & ExtraFlags;

export const addFlags = {
  '--credentials-file <file>':
    'File on this machine: AWS credentials, Azure connection string, Google service account key, SSH private key or password',
  '--credentials-secret <secret>': 'Secret with the credentials (NAMESPACE/NAME); read once',
  '--node-credentials-file <path>': 'File with the credentials on every node; read each time',
  '--credentials-env': 'Use AWS_ACCESS_KEY_ID, AZURE_STORAGE_KEY and so on from this shell',
  '--no-credentials': "Remove the credentials, to use the nodes' own; needs --overwrite",
  '--endpoint <url>': "Endpoint of a server that is not the provider's own",
  '--region <name>': 'Region of the bucket',
  '--path-style': 'Put the bucket name in the path; default: as the server accepts it',
  '--no-path-style': 'Put the bucket name in the host name: https://BUCKET.s3.example',
  '--checksums <which>':
    'S3 checksums: supported, or required for servers that refuse newer ones; default: depends on the server',
  '--storage-class <name>': 'S3 storage class, such as STANDARD_IA',
  '--server-side-encryption <how>':
    'S3 server-side encryption to ask for, if the bucket requires it: AES256, aws:kms or aws:kms:KEY-ID',
  '--ca-bundle <file>': "CA certificates of the server; default: the system's",
  '--host-key <key>': multiValueFlag('SSH host key, as in known_hosts ("ssh-ed25519 AAAA...")', splitHostKeys),
  ...encryptToFlag("Encrypt snapshots to this age recipient (age1...); default: the cluster's key"),
  ...noEncryptionFlag('Do not encrypt snapshots, although they contain every Secret'),
  '--compress <method>': 'Compression: zstd, gzip or none; default: zstd',
  '--overwrite': {
    text: 'Replace an existing store; omitted settings are kept, except access settings if the URL changes',
    field: 'replace',
  },
  ...outputFlag('json or yaml'),
} as const;
export type AddFlags = Partial<CommandFlags<typeof addFlags>>;
