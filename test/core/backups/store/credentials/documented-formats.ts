/** One sample of each format of credentials that the docs of 0.4.0 name, with what 0.4.0 read from it. */
import { generateKeyPairSync } from 'node:crypto';
import type { StoreCredentials } from '../../../../../core/backups/store/definition.ts';

export interface Sample {
  readonly title: string;
  readonly url: string;
  /** A file's text, or the values of a Secret. */
  readonly content: string | Readonly<Record<string, string>>;
  readonly credentials: StoreCredentials;
  readonly endpoint?: string | undefined;
}

type Row = readonly [title: string, content: Sample['content'], endpoint?: string];

function samples(url: string, credentials: StoreCredentials, rows: readonly Row[]): Sample[] {
  return rows.map(([title, content, endpoint]) => ({ title, url, content, credentials, endpoint }));
}

const json = (value: unknown) => `${JSON.stringify(value, null, 2)}\n`;
const base64 = (text: string) => Buffer.from(text).toString('base64');

const s3 = 's3://bucket/prod';
const [id, secret, token] = ['0123456', 'wJal/r+X#U;t=', 'FwoG/+Z=='];
const keys = { kind: 's3', accessKeyId: id, secretAccessKey: secret } as const;
const server = 'https://minio.example:9000';
const profile = `aws_access_key_id = ${id}\naws_secret_access_key = ${secret}\n`;
const variables = { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret };
const assignments = (format: (name: string, value: string) => string) =>
  Object.entries({ ...variables, AWS_SESSION_TOKEN: token })
    .map(([name, value]) => `${format(name, value)}\n`)
    .join('');
const gardener = { accessKeyID: id, secretAccessKey: secret, region: 'eu-west-1' };
const k3s = { 'etcd-s3-access-key': id, 'etcd-s3-secret-key': secret, 'etcd-s3-endpoint': 'minio.example:9000' };
const sts = { AccessKeyId: id, SecretAccessKey: secret, SessionToken: token, Expiration: '2099-01-01T00:00:00Z' };

const azure = 'azure://acct/etcd/prod';
const accountKey = `//${'a+b/'.repeat(21)}==`;
const sasToken = 'sv=2025-01-05&sr=c&sp=rwdlc&sig=a%2Bb%3D';
const application = { tenantId: 'tenant-1', clientId: 'client-1', clientSecret: 'a~b#c.d' };
const { tenantId, clientId, clientSecret } = application;
const connection = `DefaultEndpointsProtocol=https;AccountName=acct;AccountKey=${accountKey};EndpointSuffix=core.windows.net`;
const principal = `AZURE_TENANT_ID=${tenantId}\nAZURE_CLIENT_ID=${clientId}\nAZURE_CLIENT_SECRET=${clientSecret}\n`;
const china = 'https://acct.blob.core.chinacloudapi.cn';

const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
const pem = String(privateKey.export({ type: 'sec1', format: 'pem' }));
const googleKey = json({ type: 'service_account', client_email: 'etcd@p.example', private_key: pem }).trim();

export const documentedFormats: readonly Sample[] = [
  ...samples(s3, keys, [
    [
      'NAME=VALUE lines',
      `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${secret}\nAWS_REGION=eu-central-1\nAWS_ENDPOINT_URL_S3=${server}\n`,
      server,
    ],
    [
      'variables that begin with S3_',
      `S3_ACCESS_KEY=${id}\nS3_SECRET_KEY='${secret}'\nS3_ENDPOINT=${server}\n`,
      server,
    ],
    ['variables that begin with MINIO_', `MINIO_ACCESS_KEY=${id} # ours\nMINIO_SECRET_KEY=${secret}\n`],
    ['an AWS credentials file', `[default]\n${profile}\n[b] # old\naws_access_key_id = x\naws_secret_access_key = y\n`],
    [
      'an AWS config file',
      `[profile backup]\n${profile}s3 =\n  endpoint_url = ${server}\nsts =\n  endpoint_url = https://sts.example\n`,
      server,
    ],
    ['aws iam create-access-key', json({ AccessKey: { UserName: 'etcd', AccessKeyId: id, SecretAccessKey: secret } })],
    ['aws iam create-access-key --output yaml', `AccessKey:\n  AccessKeyId: '${id}'\n  SecretAccessKey: ${secret}\n`],
    ["the AWS console's CSV file", `Access key ID,Secret access key\n${id},${secret}\n`],
    ["the AWS console's rootkey.csv", `AWSAccessKeyId=${id}\nAWSSecretKey=${secret}\n`],
    ["Velero's file", `[default]\naws_access_key_id=${id}\naws_secret_access_key=${secret}\n`],
    [
      "s3cmd's file",
      `[default]\naccess_key = ${id}\naccess_token = \nbucket_location = US\nca_certs_file = \n` +
        `gpg_decrypt = %(gpg_command)s -d --passphrase-fd %(passphrase_fd)s\nhost_base = minio.example:9000\n` +
        `host_bucket = %(bucket)s.minio.example\nsecret_key = ${secret}\nuse_https = True\n` +
        'website_endpoint = http://%(bucket)s.s3-website-%(location)s.amazonaws.com/\n',
      server,
    ],
    [
      "rclone's file",
      `[drive]\ntype = drive\ntoken = {"access_token":"x"}\n\n[off.site 2]\ntype = s3\nprovider = Minio\n` +
        `access_key_id = ${id}\nsecret_access_key = ${secret}\nendpoint = ${server}\n`,
      server,
    ],
    [
      'the file of k3s and RKE2',
      `tls-san:\n  - cp.example\ndatastore-endpoint: https://db.example\netcd-s3: true\n` +
        `etcd-s3-endpoint: minio.example:9000\netcd-s3-access-key: ${id}\netcd-s3-secret-key: ${secret}\n`,
      server,
    ],
    ["Gardener's file", json({ ...gardener, endpoint: server, s3ForcePathStyle: true }), server],
    [
      "Gardener's manifest",
      `apiVersion: v1\nkind: Secret\ntype: Opaque\ndata:\n  accessKeyID: ${base64(id)}\n  secretAccessKey: ${base64(secret)}\n`,
    ],
    [
      "Thanos's file",
      `type: S3\nconfig:\n  bucket: bucket\n  endpoint: minio.example:9000\n  access_key: ${id}\n  insecure: false\n` +
        `  secret_key: ${secret}\n  put_user_metadata: {}\n  sse_config:\n    type: ""\nprefix: ""\n`,
      server,
    ],
    ['a Secret made from NAME=VALUE lines', { ...variables, AWS_REGION: 'eu-central-1' }],
    ["Velero's Secret", { cloud: `[default]\n${profile}` }],
    ['the Secret of k3s and RKE2', { ...k3s, 'etcd-s3-insecure': 'false', 'etcd-s3-endpoint-ca': '' }, server],
    ["Gardener's Secret", gardener],
    ["Gardener's Secret with a file", { 'secret.json': json(gardener) }],
    ["Longhorn's Secret", { ...variables, AWS_ENDPOINTS: server, VIRTUAL_HOSTED_STYLE: 'false' }, server],
    ["MinIO's Secret", { accesskey: id, secretkey: secret }],
    ["the Secret of MinIO's chart", { rootUser: id, rootPassword: secret }],
    [
      'the Secret of a MinIO tenant',
      { 'config.env': `export MINIO_ROOT_USER="${id}"\nexport MINIO_ROOT_PASSWORD="${secret}"\n` },
    ],
    ["the Secret of a MinIO tenant's user", { CONSOLE_ACCESS_KEY: id, CONSOLE_SECRET_KEY: secret }],
  ]),
  ...samples(s3, { ...keys, sessionToken: token }, [
    ['aws sts get-session-token', json({ Credentials: sts })],
    ['aws sso get-role-credentials', json({ roleCredentials: sts })],
    ['aws configure export-credentials', json({ Version: 1, ...sts })],
    ['the same with --format env', assignments((name, value) => `export ${name}=${value}`)],
    ['the same with --format powershell', assignments((name, value) => `$Env:${name}="${value}"`)],
    ['the same with --format windows-cmd', assignments((name, value) => `set ${name}=${value}`)],
  ]),
  ...samples(azure, { kind: 'azure', accountKey }, [
    ['an account key', `${accountKey}\n`],
    ['a connection string', `${connection}\n`],
    ['a connection string in a Secret', { 'any-name': connection }],
    ['AZURE_STORAGE_KEY', `AZURE_STORAGE_ACCOUNT=acct\nAZURE_STORAGE_KEY=${accountKey}\n`],
    ['az storage account show-connection-string', json({ connectionString: connection })],
    ['az storage account keys list', json([accountKey, `A${accountKey.slice(1)}`].map((value) => ({ value })))],
    [
      "Velero's Secret for Azure",
      { cloud: `AZURE_STORAGE_ACCOUNT_ACCESS_KEY=${accountKey}\nAZURE_CLOUD_NAME=AzureChinaCloud\n` },
      china,
    ],
    ["Velero's file with a variable of the user's own", `MY_BACKUP_KEY=${accountKey}\n`],
    ["Gardener's Secret for Azure", { storageAccount: 'acct', storageKey: accountKey }],
    ["Gardener's file for Azure", json({ bucketName: 'etcd', storageAccount: 'acct', storageKey: accountKey })],
    [
      "restic's variables",
      `export AZURE_ACCOUNT_NAME=acct\nexport AZURE_ACCOUNT_KEY=${accountKey}\nexport AZURE_ENDPOINT_SUFFIX=core.chinacloudapi.cn\n`,
      china,
    ],
    ["rclone's file for Azure", `[blob]\ntype = azureblob\naccount = acct\nkey = ${accountKey}\n`],
    ['the Secret of an AKS volume', { azurestorageaccountname: 'acct', azurestorageaccountkey: accountKey }],
  ]),
  ...samples(azure, { kind: 'azure', sasToken }, [
    ['a SAS', `?${sasToken}\n`],
    ['az storage container generate-sas', json(sasToken)],
    ['a connection string with a SAS', `BlobEndpoint=${china}/;SharedAccessSignature=${sasToken}\n`, china],
    ["restic's variables with a SAS", `AZURE_ACCOUNT_NAME=acct\nAZURE_ACCOUNT_SAS="${sasToken}"\n`],
    ["rclone's file with a SAS", `[blob]\ntype = azureblob\nsas_url = ${china}/etcd?${sasToken}\n`, china],
  ]),
  ...samples(azure, { kind: 'azure', application }, [
    ["an application's variables", principal],
    ["Velero's Secret with an application", { cloud: `${principal}AZURE_CLOUD_NAME=AzurePublicCloud\n` }],
    ['az ad sp create-for-rbac', json({ appId: clientId, password: clientSecret, tenant: tenantId })],
    ['the same with --json-auth', json({ ...application, resourceManagerEndpointUrl: 'https://arm.example/' })],
    [
      "AKS's azure.json",
      json({ cloud: 'AzurePublicCloud', tenantId, aadClientId: clientId, aadClientSecret: clientSecret }),
    ],
  ]),
  ...samples('gs://bucket/prod', { kind: 'google', key: googleKey }, [
    ["a service account's key", `${googleKey}\n`],
    ["a service account's key in a Secret", { cloud: googleKey }],
  ]),
];
