import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { createCertificateAuthority } from '../../../../../core/cluster/access/certificates.ts';
import { redactStoreDefinition, type StoreOptions } from '../../../../../core/backups/store/definition.ts';
import { temporaryFolder } from '../../../../support/local/temporary-folder.ts';
import { refused, secret, taken, type Input } from './read.ts';

const url = 's3://bucket/prod';
const keys = { kind: 's3', accessKeyId: 'AK', secretAccessKey: secret };
const variables = `AWS_ACCESS_KEY_ID=AK\nAWS_SECRET_ACCESS_KEY=${secret}\n`;
const environment = { AWS_ACCESS_KEY_ID: 'AK', AWS_SECRET_ACCESS_KEY: secret };
const profile = `aws_access_key_id = AK\naws_secret_access_key = ${secret}\n`;
const other = 'aws_access_key_id = X\naws_secret_access_key = Y\n';
const rclone = `[my offsite]\ntype = s3\naccess_key_id = AK\nsecret_access_key = ${secret}\n`;
const k3s = `etcd-s3: true\netcd-s3-access-key: AK\netcd-s3-secret-key: "${secret}"\n`;
const s3cmd = `[default]\naccess_key = AK\naccess_token = \nsecret_key = ${secret}\n`;
const base64 = (text: string) => Buffer.from(text).toString('base64');
const ca = createCertificateAuthority({ clusterName: 'test' }).certificate.trim();
const folder = temporaryFolder();

test.each<[string, Input]>([
  ['the default profile', `[other]\n${other}[default]\n${profile}`],
  ['the only profile', `# prod\n[backup]\n${profile}`],
  ['the only profile with keys', `[default]\noutput = json\n[profile backup] ; ours\n${profile}`],
  ['the profile in AWS_PROFILE', { text: `[default]\n${other}[b]\n${profile}`, environment: { AWS_PROFILE: 'b' } }],
  ['a profile saved on Windows', `[Default]\n${profile}`.replaceAll('\n', '\r\n')],
  ['a profile without its header', profile],
  ['a profile with colons and quotes', `[default]\naws_access_key_id: "AK"\naws_secret_access_key: '${secret}'\n`],
  ['shell variables', `#!/bin/sh\nexport AWS_ACCESS_KEY_ID=AK # anna\nAWS_SECRET_ACCESS_KEY="${secret}"\n`],
  ['variables that follow an empty variable', `AWS_SESSION_TOKEN= \n${variables}`],
  ['variables that follow a variable with only a comment', `AWS_SESSION_TOKEN= # none\n${variables}`],
  ['a manifest with an empty value', `kind: Secret\nstringData:\n  region:\n  accessKey: AK\n  secretKey: ${secret}`],
  ['PowerShell variables', `$Env:AWS_ACCESS_KEY_ID="AK"\n$Env:AWS_SECRET_ACCESS_KEY = "${secret}"\n`],
  ['cmd.exe variables', `SET AWS_ACCESS_KEY_ID=AK\nset "AWS_SECRET_ACCESS_KEY=${secret}"\n`],
  [
    'the output of `aws iam create-access-key`',
    JSON.stringify({ AccessKey: { AccessKeyId: 'AK', SecretAccessKey: secret } }, null, 4),
  ],
  [
    'the YAML output of `aws iam create-access-key`',
    `AccessKey:\n  AccessKeyId: AK\n  SecretAccessKey: ${secret}\n  Status: Active\n`,
  ],
  ['a k3s configuration', k3s],
  ["Gardener's JSON", `{ "accessKeyID": "AK", "secretAccessKey": "${secret}" }`],
  [
    'an s3cmd configuration',
    `${s3cmd}host_base = s3.amazonaws.com\nbucket_location = US\nserver_side_encryption = False\n`,
  ],
  ['the S3 remote of rclone', `[drive]\ntype = drive\ntoken = x\n${rclone}`],
  ["the AWS console's CSV file", `Access key ID,Secret access key\r\nAK,${secret}\r\n`],
  ['a CSV file with a quoted comma', `User name,Password,Access key ID,Secret access key\nanna,"a,b",AK,${secret}\n`],
  ['a CSV file saved by a spreadsheet', `Keys;\n"Access key ID";"Secret access key"\n"AK";"${secret}"\n;\n`],
  ["a Secret's manifest", `kind: Secret\ndata:\n  accesskey: ${base64('AK')}\n  secretkey: ${base64(secret)}\n`],
  ["Velero's Secret", { secret: { cloud: `[default]\n${profile}` } }],
  ["k3s's Secret", { secret: { 'etcd-s3-access-key': 'AK', 'etcd-s3-secret-key': `${secret}\n` } }],
  ["Gardener's Secret", { secret: { 'a.json': `{"accessKeyID":"AK","secretAccessKey":"${secret}"}` } }],
  ["a PostgreSQL operator's Secret", { secret: { ACCESS_KEY_ID: 'AK', ACCESS_SECRET_KEY: secret } }],
  [
    'the AWS variables of a Secret that also has other keys',
    { secret: { S3_ACCESS_KEY: 'x', S3_SECRET_KEY: 'y', S3_ENDPOINT: 'z', ...environment } },
  ],
  ['the environment', { environment: { ...environment, OTEL_ENDPOINT: 'http://otel', AWS_ROLE_ARN: 'x' } }],
])('reads S3 keys from %s', async (_what, input) => {
  const { credentials, options } = await taken(url, input);
  expect({ credentials, options }).toEqual({ credentials: keys, options: {} });
});

test.each([
  [`${secret} # prod`, [expect.stringContaining('AWS_SECRET_ACCESS_KEY seems to end in a # comment')]],
  [`${secret}#prod`, []],
])('keeps the secret key %j of a Secret, and warns only about a likely comment', async (secretAccessKey, doubts) => {
  const read = await taken(url, { secret: { ...environment, AWS_SECRET_ACCESS_KEY: secretAccessKey } });
  expect(read).toMatchObject({ credentials: { secretAccessKey }, doubts });
});

test.each([
  ['MINIO_ROOT_USER=AK\nMINIO_ROOT_PASSWORD=a#b$c;d\n', 'a#b$c;d'],
  ['accessKey: AK\nsecretKey: 0123e4\n', '0123e4'],
  ['[default]\naccess_key = AK\nsecret_key = a=b:c#d\n', 'a=b:c#d'],
])('reads the secret in %j without altering it', async (text, secretAccessKey) => {
  expect((await taken(url, text)).credentials).toEqual({ ...keys, secretAccessKey });
});

const vpc = 'https://bucket.vpce-0abc.s3.eu-west-1.vpce.amazonaws.com';
const minio = { endpoint: 'http://minio:9000' };
test.each<[string, Input, StoreOptions]>([
  ['a VPC endpoint', `${rclone}endpoint = ${vpc}\n`, { endpoint: vpc, region: 'eu-west-1' }],
  [
    'an endpoint in China',
    `${k3s}etcd-s3-endpoint: s3.cn-north-1.amazonaws.com.cn\n`,
    { endpoint: 'https://s3.cn-north-1.amazonaws.com.cn', region: 'cn-north-1' },
  ],
  [
    "k3s's S3 endpoint, not its datastore endpoint",
    `datastore-endpoint: x\n${k3s}etcd-s3-endpoint: minio:9000\netcd-s3-insecure: true\n`,
    minio,
  ],
  ["s3cmd's endpoint", `${s3cmd}host_base = minio:9000\nuse_https = False\n`, minio],
  [
    'the S3-specific endpoint rather than the general endpoint',
    `${variables}AWS_ENDPOINT_URL=http://x\nAWS_ENDPOINT_URL_S3=http://minio:9000`,
    minio,
  ],
  ['an endpoint in the environment', { environment: { ...environment, AWS_ENDPOINT_URL: minio.endpoint } }, minio],
  [
    "a profile's nested s3 settings",
    `[default]\n${profile}s3 =\n  endpoint_url = http://minio:9000\n  addressing_style = path\n`,
    { ...minio, pathStyle: true },
  ],
  [
    "the endpoint in a profile's services section",
    `[default]\n${profile}services = own\n[services own]\ns3 =\n  endpoint_url = http://minio:9000\n`,
    minio,
  ],
  [
    "Thanos's endpoint",
    `type: S3\nconfig:\n  endpoint: minio:9000\n  insecure: true\n  access_key: AK\n  secret_key: ${secret}\n`,
    minio,
  ],
  [
    "rclone's options",
    `${rclone}storage_class = STANDARD_IA\nserver_side_encryption = aws:kms\nsse_kms_key_id = k\nforce_path_style = false\n`,
    { storageClass: 'STANDARD_IA', serverSideEncryption: 'aws:kms:k', pathStyle: false },
  ],
  [
    "Longhorn's endpoint and CA",
    { secret: { ...environment, AWS_ENDPOINTS: minio.endpoint, AWS_CERT: ca } },
    { ...minio, caBundle: ca },
  ],
  ['a CA in base64', `${k3s}etcd-s3-endpoint-ca: ${base64(ca)}\n`, { caBundle: ca }],
  [
    "S3's endpoint, not that of another service",
    `[default]\n${profile}services = a\n[services a]\ns3 =\n  endpoint_url = http://minio:9000\nsqs =\n  endpoint_url = http://x`,
    minio,
  ],
  ['an endpoint after a colon', `[default]\n${profile}endpoint_url: http://minio:9000`, minio],
])('takes %s from the credentials, and says so', async (_what, input, expected) => {
  const { options, notes } = await taken(url, input);
  expect(options).toEqual(expected);
  expect(notes.filter((note) => /^From .*: (?!the keys)/.test(note))).toHaveLength(Object.keys(expected).length);
});

test("takes a profile's endpoint and CA from the config file beside it", async () => {
  writeFileSync(join(folder, 'ca.pem'), ca);
  writeFileSync(
    join(folder, 'config'),
    '[default]\nregion = x\n[profile b]\nendpoint_url = http://minio:9000\nca_bundle = ca.pem\n',
  );
  const { options } = await taken(url, { path: join(folder, 'credentials'), text: `[b]\n${profile}` });
  expect(options).toEqual({ ...minio, caBundle: ca });
});

test.each<[string, Input, string]>([
  ['the name of the profile that it uses', `[backup]\n${profile}`, 'the keys of backup'],
  ['the default profile, if there are others', `[default]\n${profile}[b]\n${other}`, 'the keys of default'],
  [
    'the only profile, if AWS_PROFILE names another',
    { text: `[default]\n${profile}`, environment: { AWS_PROFILE: 'eks' } },
    'the keys of default',
  ],
  [
    'which of two key pairs it uses',
    `${variables}MINIO_ROOT_USER=a\nMINIO_ROOT_PASSWORD=b`,
    'the keys under AWS_ACCESS_KEY_ID',
  ],
  ['an empty endpoint variable', `${variables}AWS_ENDPOINT_URL=`, 'AWS_ENDPOINT_URL in given is empty'],
  [
    'an unused restic repository',
    `${variables}RESTIC_REPOSITORY=s3:https://minio/b`,
    'RESTIC_REPOSITORY in given is not used',
  ],
  [
    'an endpoint in the local environment that is not passed on',
    { text: variables, environment: { AWS_ENDPOINT_URL: 'http://minio' } },
    'do not get AWS_ENDPOINT_URL',
  ],
  [
    'an endpoint that --endpoint overrides',
    { text: `${rclone}endpoint = http://minio/path`, given: minio },
    '--endpoint overrides it',
  ],
  ['an ignored request to skip TLS verification', `${k3s}etcd-s3-skip-ssl-verify: true`, 'always checked'],
  ['an unused bucket setting', `${k3s}etcd-s3-bucket: another`, 'etcd-s3-bucket in given is not used'],
])('reading credentials reports %s in a note', async (_what, input, note) => {
  expect((await taken(url, input)).notes.join('\n')).toContain(note);
});

test('a section that is named like a property of every object changes no global object', async () => {
  await taken(url, `[constructor]\npolluted = yes\n[default]\n${profile}`);
  expect(Object).not.toHaveProperty('polluted');
});

test('doubts temporary credentials, with which backups would stop', async () => {
  expect((await taken(url, `${variables}AWS_SESSION_TOKEN=${secret}`)).doubts).toEqual([
    expect.stringContaining('temporary'),
  ]);
});

const example = 'such as AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...';
const secretWith = (id: string) => `kind: Secret\nstringData:\n  accessKey: ${id}\n  secretKey: ${secret}\n`;
const withId = (id: string) => `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${secret}\n`;
test.each<[string, Input, string]>([
  ['an empty file', '', 'the file is empty'],
  ['an empty key ID', withId(''), 'AWS_ACCESS_KEY_ID is empty'],
  ['a blank key ID', withId(' '), 'AWS_ACCESS_KEY_ID is empty'],
  [
    'an empty key ID next to valid MinIO keys',
    `${withId('""')}MINIO_ROOT_USER=a\nMINIO_ROOT_PASSWORD=b`,
    'AWS_ACCESS_KEY_ID is empty',
  ],
  [
    'an empty key ID in the default profile',
    `[default]\naws_access_key_id =\n  aws_secret_access_key = ${secret}\n[b]\n${other}`,
    'aws_access_key_id is empty',
  ],
  ['a key ID variable without a value', `AWS_ACCESS_KEY_ID\nAWS_SECRET_ACCESS_KEY=${secret}`, 'half of a key'],
  ['a CSV row with an empty key ID', `Access key ID,Secret access key\n,${secret}`, 'Access key ID is empty'],
  ['a CSV row with too few columns', `Access key ID,Secret access key\n${secret}`, 'do not fit'],
  ['a CSV file with two keys', `Access key ID,Secret access key\nA,${secret}\nB,${secret}`, 'row 1, row 2'],
  ...['${ID}', '"${ID:-x}"', '$ID', '$(cat id)', '`cat id`', '%KEY_ID%'].map((id): [string, Input, string] => [
    `the unexpanded key ID ${id}`,
    withId(id),
    'not expanded',
  ]),
  ...['<your key>', '{{ .Values.id }}', 'YOUR_ACCESS_KEY'].map((id): [string, Input, string] => [
    `the placeholder ${id}`,
    withId(id),
    'placeholder',
  ]),
  ['template placeholders in YAML', 'accessKey: {{ id }}\nsecretKey: {{ secret }}\n', 'placeholder'],
  [
    'an unexpanded variable as the secret key',
    'AWS_ACCESS_KEY_ID=AK\nAWS_SECRET_ACCESS_KEY=${SECRET}',
    'AWS_SECRET_ACCESS_KEY refers to a variable',
  ],
  ['a key ID in curly quotes', withId('“AK”'), 'quotation mark'],
  ['a key ID with an unclosed quote', withId('"AK'), 'quotation mark'],
  [
    'a Secret with a quoted key',
    { secret: { ...environment, AWS_SECRET_ACCESS_KEY: `"${secret}"` } },
    'quotation marks, which kubectl keeps',
  ],
  [
    'a Secret with a quoted key ID and a comment',
    { secret: { ...environment, AWS_ACCESS_KEY_ID: "'AK' # prod" } },
    'quotation marks, which kubectl keeps',
  ],
  [
    'a Secret with a comment after the key ID',
    { secret: { ...environment, AWS_ACCESS_KEY_ID: 'AK # prod' } },
    'comment, which kubectl keeps',
  ],
  ['a key ID with an invisible character', withId('A\u200bK'), 'invisible'],
  ['two variables on one line', withId(`AK AWS_SESSION_TOKEN=${secret}`), 'not a key ID'],
  [
    'a swapped key ID and secret key',
    `AWS_ACCESS_KEY_ID=${secret}\nAWS_SECRET_ACCESS_KEY=AKIAIOSFODNN7EXAMPLE`,
    'swapped',
  ],
  ['a temporary key without its session token', withId('ASIAIOSFODNN7EXAMPLE'), 'AWS_SESSION_TOKEN'],
  ['several profiles with no default', `[a]\n${profile}[b]\n${other}`, 'a, b; choose one with AWS_PROFILE'],
  [
    'a profile that assumes a role through a source profile',
    `[default]\nrole_arn = x\nsource_profile = b\n[b]\n${profile}`,
    'role_arn',
  ],
  ['a profile with both keys and a role', `[default]\nrole_arn = x\n${profile}`, 'role_arn'],
  ['truncated JSON', `{"AccessKeyId": "AK", "SecretAccessKey": "${secret}`, 'not valid JSON'],
  ['JSON after a comment', `// prod\n{\n"accessKeyID": "AK",\n"secretAccessKey": "${secret}"\n}`, 'not valid JSON'],
  ['a header of 2,000 characters', `[${'a'.repeat(2_000)}]\n${profile}`, example],
  ['two words', `AK ${secret}`, example],
  ['a key pair with a colon', `AK:${secret}`, example],
  ['XML', `<AccessKeyId>AK</AccessKeyId><SecretAccessKey>${secret}</SecretAccessKey>`, example],
  ["another service's keys in a Secret", { secret: { STRIPE_ACCESS_KEY: 'x', STRIPE_SECRET_KEY: secret } }, example],
  [
    'an AWS_PROFILE that is none of several profiles',
    { text: `[default]\n${profile}[b]\n${other}`, environment: { AWS_PROFILE: 'c' } },
    'no profile c (AWS_PROFILE), only default, b',
  ],
  ['a broken header, which would merge two profiles', `[default]\n${profile}[b\n${other}`, 'line 4 is not a header'],
  ['two Secrets in one file', `${secretWith('A')}---\n${secretWith('B')}`, 'document 1, document 2'],
  [
    'a Secret with two default profiles',
    { secret: { a: `[default]\n${profile}`, b: `[default]\n${other}` } },
    'several sets',
  ],
  ['a CA on several lines of a variable', `${variables}CA_CERT="${ca}"\n`, '--ca-bundle'],
  ['an endpoint with a path', `${rclone}endpoint = https://minio/storage/v1/s3`, 'add --endpoint https://minio'],
  ['an endpoint with a password', `${rclone}endpoint = https://AK:${secret}@minio`, 'endpoint https://...@minio'],
  ['an unexpanded variable as the endpoint', `${variables}AWS_ENDPOINT_URL=\${URL}`, 'not expanded'],
  ['two conflicting endpoints', `${variables}AWS_ENDPOINT=http://a\nAWS_ENDPOINT_URL=http://b`, 'disagree'],
  ['an invalid region', `${rclone}region = EU West`, '--region'],
  ['an invalid storage class', `${rclone}storage_class = cold one`, '--storage-class'],
  ['a missing CA file', `${k3s}etcd-s3-endpoint-ca: /no/such/file`, '--ca-bundle'],
  [
    'a Secret with two key pairs',
    { secret: { S3_ACCESS_KEY: 'x', S3_SECRET_KEY: secret, MINIO_ACCESS_KEY: 'z', MINIO_SECRET_KEY: secret } },
    'several sets',
  ],
  [
    'a Secret with halves of two different key pairs',
    { secret: { S3_ACCESS_KEY: 'x', MINIO_SECRET_KEY: secret } },
    'half of a key',
  ],
  [
    "another service's keys in the environment",
    { environment: { STRIPE_ACCESS_KEY: 'x', STRIPE_SECRET_KEY: secret } },
    example,
  ],
])('refuses %s without showing the secret', async (_what, input, why) => {
  expect(await refused(url, input)).toContain(why);
});

test('a listing hides a secret that was mistakenly stored as the access key ID', () => {
  const credentials = { kind: 's3', accessKeyId: `AWS_SECRET_ACCESS_KEY=${secret}`, secretAccessKey: secret } as const;
  const stored = { name: 'a', version: 1, url, options: {}, by: 'anna', at: '', credentials };
  expect(JSON.stringify(redactStoreDefinition(stored))).not.toContain(secret);
});

const config = '[default]\nregion = home-1\nendpoint_url = https://s3.example\n';
const indented = (text: string) => text.replace(/^(?=.)/gm, '    ');
const manifest = `apiVersion: v1\nkind: Secret\ntype: Opaque\nstringData:\n  credentials: |\n${indented(`[default]\n${profile}`)}`;

test.each<[string, Input]>([
  ['a Secret', { secret: { config, credentials: `[default]\n${profile}` } }],
  ['a Secret that has the keys as values', { secret: { ...environment, config } }],
  [
    'a Secret with several profiles',
    {
      secret: {
        config: `[default]\nregion = other\n${config.replace('default', 'profile b')}`,
        credentials: `[default]\n${other}[b]\n${profile}`,
      },
      environment: { AWS_PROFILE: 'b' },
    },
  ],
  ["a Secret's manifest", `${manifest}  config: |\n${indented(config)}`],
])("reads AWS's config file in %s", async (_what, input) => {
  expect(await taken(url, input)).toMatchObject({
    credentials: keys,
    options: { endpoint: 'https://s3.example', region: 'home-1' },
  });
});

test('reads the keys of a Secret among other manifests', async () => {
  expect(await taken(url, `kind: Namespace\n---\n${manifest}`)).toMatchObject({ credentials: keys });
});
