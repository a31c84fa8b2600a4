/**
 * What is known of a store: where it is, and how to get in. Kept on the nodes' disks and in access files (0600), sent over the link, and shown to
 * nobody but as `redactedDefinition`.
 */
import * as v from 'valibot';
import { azureCredentials } from './azure/azure-keys.ts';
import { endpointTrouble } from './endpoint.ts';
import { accountOf, googleCredentials } from './google/google-key.ts';

const shortText = v.pipe(v.string(), v.maxLength(1_000));
const secret = v.pipe(v.string(), v.minLength(1), v.maxLength(20_000));
const pem = v.pipe(v.string(), v.includes('-----BEGIN '), v.maxLength(300_000));

/** Nobody keeps more than a key and its certificates in a file of credentials. */
export const credentialsFileBytes = 64 * 1024;

export const s3Credentials = v.object({
  kind: v.literal('s3'),
  accessKeyId: v.pipe(v.string(), v.minLength(1), v.maxLength(300)),
  secretAccessKey: secret,
  sessionToken: v.optional(secret),
});

export const sftpCredentials = v.object({
  kind: v.literal('sftp'),
  /** In PEM or OpenSSH's own form. */
  privateKey: v.optional(secret),
  passphrase: v.optional(secret),
  password: v.optional(secret),
});

/**
 * A file on each node, read whenever the store is opened, so that whoever renews it need not tell us. For S3 in the form of ~/.aws/credentials (its
 * profile `default`, or its only one), for SFTP a private key, or a password alone in its first line, for Azure a connection string, for Google a key in JSON.
 */
export const fileCredentials = v.object({
  kind: v.literal('node-file'),
  path: v.pipe(v.string(), v.startsWith('/'), v.maxLength(4_096)),
});

export const storeCredentials = v.variant('kind', [
  s3Credentials,
  sftpCredentials,
  azureCredentials,
  googleCredentials,
  fileCredentials,
]);
export type StoreCredentials = v.InferOutput<typeof storeCredentials>;

export const storeOptions = v.object({
  /** S3, Azure, Google: the server, where it is not theirs: `https://s3.example.com:9000`. */
  endpoint: v.optional(
    v.pipe(
      shortText,
      v.check(
        (text) => endpointTrouble(text) === undefined,
        ({ input }) => endpointTrouble(input)?.why ?? '',
      ),
    ),
  ),
  region: v.optional(v.pipe(shortText, v.regex(/^[a-zA-Z0-9-]+$/, 'it is not a region'))),
  /** S3: the bucket in the path and not in the host's name. Left out: with an endpoint as the server takes it, the path first; at Amazon's no. */
  pathStyle: v.optional(v.boolean()),
  /** Who signs the server's certificate, where the system does not know it. */
  caBundle: v.optional(pem),
  /** S3: 'required' sends none of the newer checksums, which some servers refuse. Left out: as pathStyle. */
  checksums: v.optional(v.picklist(['required', 'supported'])),
  storageClass: v.optional(v.pipe(shortText, v.regex(/^[A-Z0-9_]+$/, 'it is not a storage class'))),
  /** S3: asked for with each object, for buckets that refuse others: `AES256`, `aws:kms`, or `aws:kms:KEY`. */
  serverSideEncryption: v.optional(
    v.pipe(shortText, v.regex(/^(AES256|aws:kms(:[\w:/-]+)?)$/, 'it is neither AES256 nor aws:kms')),
  ),
  /** SFTP: whom to believe, as lines `TYPE BASE64` of known_hosts, or as fingerprints `SHA256:...`. */
  hostKeys: v.optional(v.pipe(v.array(v.pipe(shortText, v.minLength(1))), v.maxLength(50))),
});
export type StoreOptions = v.InferOutput<typeof storeOptions>;

export const storeName = v.pipe(
  v.string(),
  v.regex(/^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/, 'a name has lowercase letters, digits and dashes'),
);

export const storeDefinition = v.object({
  name: storeName,
  /** Counts changes: of two, the one with the higher number holds. */
  version: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  url: shortText,
  credentials: v.optional(storeCredentials),
  options: v.optional(storeOptions, {}),
  /** age1...: whoever of these people can open what is saved there. None: it is not encrypted. */
  encryptTo: v.optional(v.pipe(v.array(v.pipe(v.string(), v.maxLength(4_000))), v.maxLength(100))),
  compress: v.optional(v.picklist(['zstd', 'gzip', 'none'])),
  /** It was removed. The record stays, so that an older one does not bring it back. */
  removed: v.optional(v.boolean()),
  by: shortText,
  at: v.pipe(v.string(), v.isoTimestamp()),
});
export type StoreDefinition = v.InferOutput<typeof storeDefinition>;

/** What is needed to open one: all that a url on the command line has. */
export type OpenableStore = Pick<StoreDefinition, 'url'> & Partial<Pick<StoreDefinition, 'credentials' | 'options'>>;

/** What a listing may show: which kind of credentials there is, and whose, but nothing that opens anything. */
export type RedactedDefinition = Omit<StoreDefinition, 'credentials'> & {
  readonly credentials?:
    | { readonly kind: 's3'; readonly accessKeyId: string; readonly temporary: boolean }
    | { readonly kind: 'sftp'; readonly by: readonly ('private key' | 'password')[] }
    | { readonly kind: 'azure'; readonly by: 'account key' | 'SAS' | 'application' }
    | { readonly kind: 'google'; readonly account: string }
    | { readonly kind: 'node-file'; readonly path: string };
};

/** A stored definition may hold a secret in place of the ID: a whole NAME=SECRET line, or one of Amazon's 40-character secrets. */
function shownKeyId(id: string): string {
  return /[=\s]/.test(id) || /^(?=.*[A-Z])(?=.*[a-z])[A-Za-z0-9+/]{40,}$/.test(id) ? '(hidden)' : id;
}

/** Built from what may be shown, so that a field that is added to the credentials is not shown by accident. */
export function redactedDefinition(definition: StoreDefinition): RedactedDefinition {
  const { credentials, ...shown } = definition;
  switch (credentials?.kind) {
    case undefined:
      return shown;
    case 's3': {
      const { kind, accessKeyId, sessionToken } = credentials;
      return {
        ...shown,
        credentials: { kind, accessKeyId: shownKeyId(accessKeyId), temporary: sessionToken !== undefined },
      };
    }
    case 'sftp': {
      const by = [
        ...(credentials.privateKey === undefined ? [] : (['private key'] as const)),
        ...(credentials.password === undefined ? [] : (['password'] as const)),
      ];
      return { ...shown, credentials: { kind: 'sftp', by } };
    }
    case 'azure': {
      const { accountKey, sasToken } = credentials;
      const by = accountKey !== undefined ? 'account key' : sasToken !== undefined ? 'SAS' : 'application';
      return { ...shown, credentials: { kind: 'azure', by } };
    }
    case 'google':
      return { ...shown, credentials: { kind: 'google', account: accountOf(credentials) } };
    case 'node-file':
      return { ...shown, credentials: { kind: 'node-file', path: credentials.path } };
  }
}
