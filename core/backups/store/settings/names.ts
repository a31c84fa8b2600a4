/**
 * The names under which other tools keep a store's credentials and settings. A name is one of the prefixes followed by
 * one of a field's names. Case and punctuation don't count, so `access_key_id` is also `AccessKeyId`. In JSON and YAML,
 * a name includes its parents, as in `Credentials.AccessKeyId`.
 */
import { parseGoogleKey } from '../google/google-key.ts';
import { defineNames, withOwnPrefix, type Setting } from './setting.ts';

export const s3Names = defineNames({
  prefixes: [
    '', // rclone, s3cmd, Gardener, MinIO's Secrets, and the CSV file of Amazon's console
    'AWS_', // Amazon's tools, Velero and Longhorn
    'AWS_S3_',
    'S3_',
    'AccessKey.', // aws iam create-access-key
    'Credentials.', // aws sts
    'roleCredentials.', // aws sso
    'etcd-s3-', // k3s and RKE2
    'config.', // Thanos
    'MINIO_',
    'CONSOLE_', // the users of a MinIO tenant
    'RCLONE_S3_',
  ],
  fields: {
    keyId: ['access_key_id', 'access_key', 'root_user'],
    secretKey: ['secret_access_key', 'secret_key', 'access_secret_key', 'access_key_secret', 'root_password'],
    sessionToken: ['session_token', 'security_token'],
    s3cmdToken: ['access_token'],
    role: ['role_arn'],
    toolLogin: ['credential_process', 'sso_session', 'sso_start_url', 'login_session'],
    remoteType: ['type'],
    s3Endpoint: ['endpoint_url_s3'],
    endpoint: ['endpoint', 'endpoints', 'endpoint_url', 'host_base', 's3Url'],
    usesHttps: ['use_https', 'use_ssl', 'secure'],
    usesHttp: ['insecure', 'disable_ssl'],
    region: ['region', 'region_name'],
    defaultRegion: ['default_region'],
    bucketLocation: ['bucket_location'],
    caBundle: ['ca_bundle', 'ca_cert', 'ca_certs_file', 'ca_file', 'endpoint-ca', 'AWS_CERT', 'trustedCaCert'],
    pathStyle: ['path_style', 'force_path_style', 'use_path_style', 's3ForcePathStyle'],
    addressingStyle: ['addressing_style', 'bucket_lookup', 'bucket_lookup_type'],
    virtualHostedStyle: ['virtual_hosted_style'],
    storageClass: ['storage_class'],
    encryption: ['server_side_encryption', 'sse'],
    kmsKey: ['sse_kms_key_id', 'sse_kms_key', 'kms_key_id', 'kms_key'],
    // We don't use the rest, and tell the user so.
    skipsVerification: ['skip-ssl-verify', 'insecure_skip_verify', 'no_check_certificate', 'no_verify_ssl'],
    proxy: ['proxy', 'proxy_host'],
    customerKey: ['sse_customer_key', 'sse_customer_key_base64'],
    bucket: ['bucket', 'bucket_name'],
    folder: ['folder'],
  },
});
export type S3Field = (typeof s3Names.fields)[number];
export type S3Setting = Setting<S3Field>;
/** A node's file is meant for one store, so its keys can't be another service's, whatever their prefix is. */
export const s3NodeFileNames = withOwnPrefix(s3Names, 'keyId');

export const azureNames = defineNames({
  prefixes: [
    '', // connection strings, rclone and az
    'AZURE_', // Velero and restic
    'AZURE_STORAGE_',
    'AZURE_BLOB_',
    'AZURE_BLOB_STORAGE_',
    'storage', // Gardener
    'aad', // AKS
    'ARM_',
    'config.', // Thanos
    'config.storage_',
    'RCLONE_AZUREBLOB_',
  ],
  fields: {
    connectionString: [],
    // `az storage account keys list` prints two keys, and either works.
    accountKey: ['account_key', 'account_access_key', 'storage_key', 'storage_access_key', 'storage_key_1', '0.value'],
    likelyAccountKey: [],
    sas: ['sas', 'sas_token', 'sas_url', 'account_sas', 'account_sas_token', 'SharedAccessSignature'],
    likelySas: [],
    tenant: ['tenant', 'tenant_id'],
    clientId: ['client_id'],
    clientSecret: ['client_secret'],
    // az ad sp create-for-rbac
    appId: ['appId'],
    appPassword: ['password'],
    account: ['account', 'account_name'],
    endpoint: ['endpoint', 'BlobEndpoint', 'service_endpoint', 'account_url'],
    otherEndpoint: ['QueueEndpoint', 'TableEndpoint', 'FileEndpoint'],
    endpointSuffix: ['EndpointSuffix'],
    protocol: ['DefaultEndpointsProtocol'],
    cloud: ['cloud_name', 'AZURE_ENVIRONMENT'],
    gardenerDomain: ['domain'],
    aksCloud: ['cloud'],
  },
  // Velero and Secrets let the user choose the name.
  fieldOfValue: (value, name) => {
    if (isConnectionString(value)) return 'connectionString';
    if (isAccountKey(value) && /(key|^value$)/i.test(name)) return 'likelyAccountKey';
    return isSas(value) ? 'likelySas' : undefined;
  },
});
export type AzureField = (typeof azureNames.fields)[number];
export type AzureSetting = Setting<AzureField>;
export const azureNodeFileNames = withOwnPrefix(azureNames, 'tenant', [
  'connectionString',
  'accountKey',
  'likelyAccountKey',
  'sas',
  'likelySas',
]);

/**
 * Allows a line break after a semicolon, as in Microsoft's documentation. Rejects the connection strings of Cosmos DB and
 * Service Bus, which look similar.
 */
export function isConnectionString(value: string): boolean {
  return (
    /^(DefaultEndpointsProtocol|Account(Name|Key)|[a-z]+Endpoint|EndpointSuffix|SharedAccessSignature)=.*;/i.test(
      value,
    ) &&
    /(^|;)\s*(AccountKey|SharedAccessSignature)=/i.test(value) &&
    !/(^|;)\s*(Account)?Endpoint=|[^;\s]\s*\n/i.test(value)
  );
}

export function isAccountKey(value: string): boolean {
  return /^[A-Za-z0-9+/]{86}==$/.test(value);
}

/** Matches a SAS or a URL with one, but not a line such as `sas=sv=...`. */
export function isSas(value: string): boolean {
  return (
    /^(https?:\/\/[^?\s]+\?|\??[a-z]{2,5}=)/.test(value) &&
    /(^|[?&])sig=/.test(value) &&
    !/=\??[a-z]+=/.test(value.split('&')[0] ?? '')
  );
}

/** A key describes itself, so it may have any name. */
export const googleNames = defineNames({
  prefixes: [],
  fields: { key: [] },
  fieldOfValue: (value) => (googleKeyIn(value) === undefined ? undefined : 'key'),
});

/** The JSON key in a value, which CI systems store in base64. */
export function googleKeyIn(value: string): string | undefined {
  return [value, Buffer.from(value, 'base64').toString()].find((text) => parseGoogleKey(text) !== undefined);
}
