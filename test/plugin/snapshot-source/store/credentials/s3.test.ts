import { afterAll, expect, test } from '@jest/globals';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeAuthority } from '../../../../../core/access/certificates.ts';
import { redactedDefinition, type StoreOptions } from '../../../../../core/store/definition.ts';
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
const ca = makeAuthority({ clusterName: 'test' }).certificate.trim();
const folder = mkdtempSync(join(tmpdir(), 'credentials-'));
afterAll(() => rmSync(folder, { recursive: true }));

test.each<[string, Input]>([
  ['the default profile', `[other]\n${other}[default]\n${profile}`],
  ['the only profile', `# prod\n[backup]\n${profile}`],
  ['the only profile with keys', `[default]\noutput = json\n[profile backup] ; ours\n${profile}`],
  ['the profile in AWS_PROFILE', { text: `[default]\n${other}[b]\n${profile}`, environment: { AWS_PROFILE: 'b' } }],
  ['a profile saved on Windows', `[Default]\n${profile}`.replaceAll('\n', '\r\n')],
  ['a profile without its header', profile],
  ['a profile with colons and quotes', `[default]\naws_access_key_id: "AK"\naws_secret_access_key: '${secret}'\n`],
  ['shell variables', `#!/bin/sh\nexport AWS_ACCESS_KEY_ID=AK # anna\nAWS_SECRET_ACCESS_KEY="${secret}"\n`],
  ['variables after an empty one', `AWS_SESSION_TOKEN= \n${variables}`],
  ['PowerShell variables', `$Env:AWS_ACCESS_KEY_ID="AK"\n$Env:AWS_SECRET_ACCESS_KEY = "${secret}"\n`],
  ['cmd.exe variables', `SET AWS_ACCESS_KEY_ID=AK\nset "AWS_SECRET_ACCESS_KEY=${secret}"\n`],
  ['aws iam create-access-key', JSON.stringify({ AccessKey: { AccessKeyId: 'AK', SecretAccessKey: secret } }, null, 4)],
  [
    'aws iam create-access-key as YAML',
    `AccessKey:\n  AccessKeyId: AK\n  SecretAccessKey: ${secret}\n  Status: Active\n`,
  ],
  ['k3s', k3s],
  ['Gardener', `{ "accessKeyID": "AK", "secretAccessKey": "${secret}" }`],
  ['s3cmd', `${s3cmd}host_base = s3.amazonaws.com\nbucket_location = US\nserver_side_encryption = False\n`],
  ['the S3 remote of rclone', `[drive]\ntype = drive\ntoken = x\n${rclone}`],
  ["the console's table", `Access key ID,Secret access key\r\nAK,${secret}\r\n`],
  ['a table with a quoted comma', `User name,Password,Access key ID,Secret access key\nanna,"a,b",AK,${secret}\n`],
  ['a table saved by a spreadsheet', `Keys;\n"Access key ID";"Secret access key"\n"AK";"${secret}"\n;\n`],
  ["a Secret's manifest", `kind: Secret\ndata:\n  accesskey: ${base64('AK')}\n  secretkey: ${base64(secret)}\n`],
  ["Velero's Secret", { secret: { cloud: `[default]\n${profile}` } }],
  ["k3s's Secret", { secret: { 'etcd-s3-access-key': 'AK', 'etcd-s3-secret-key': `${secret}\n` } }],
  ["Gardener's Secret", { secret: { 'a.json': `{"accessKeyID":"AK","secretAccessKey":"${secret}"}` } }],
  ["a PostgreSQL operator's Secret", { secret: { ACCESS_KEY_ID: 'AK', ACCESS_SECRET_KEY: secret } }],
  [
    "AWS's keys beside others",
    { secret: { S3_ACCESS_KEY: 'x', S3_SECRET_KEY: 'y', S3_ENDPOINT: 'z', ...environment } },
  ],
  ['the environment', { environment: { ...environment, OTEL_ENDPOINT: 'http://otel', AWS_ROLE_ARN: 'x' } }],
])('reads the keys from this source: %s', async (_what, input) => {
  const { credentials, options } = await taken(url, input);
  expect({ credentials, options }).toEqual({ credentials: keys, options: {} });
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
  ["s3cmd's server", `${s3cmd}host_base = minio:9000\nuse_https = False\n`, minio],
  [
    'the endpoint for S3 over the general one',
    `${variables}AWS_ENDPOINT_URL=http://x\nAWS_ENDPOINT_URL_S3=http://minio:9000`,
    minio,
  ],
  ['an endpoint in the environment', { environment: { ...environment, AWS_ENDPOINT_URL: minio.endpoint } }, minio],
  [
    'nested settings',
    `[default]\n${profile}s3 =\n  endpoint_url = http://minio:9000\n  addressing_style = path\n`,
    { ...minio, pathStyle: true },
  ],
  [
    'a services section',
    `[default]\n${profile}services = own\n[services own]\ns3 =\n  endpoint_url = http://minio:9000\n`,
    minio,
  ],
  [
    "Thanos's server",
    `type: S3\nconfig:\n  endpoint: minio:9000\n  insecure: true\n  access_key: AK\n  secret_key: ${secret}\n`,
    minio,
  ],
  [
    "rclone's options",
    `${rclone}storage_class = STANDARD_IA\nserver_side_encryption = aws:kms\nsse_kms_key_id = k\nforce_path_style = false\n`,
    { storageClass: 'STANDARD_IA', serverSideEncryption: 'aws:kms:k', pathStyle: false },
  ],
  [
    "Longhorn's server and CA",
    { secret: { ...environment, AWS_ENDPOINTS: minio.endpoint, AWS_CERT: ca } },
    { ...minio, caBundle: ca },
  ],
  ['a CA in base64', `${k3s}etcd-s3-endpoint-ca: ${base64(ca)}\n`, { caBundle: ca }],
  ['a CA on several lines', `${variables}CA_CERT="${ca}"\n`, { caBundle: ca }],
])('takes store options from the credentials, and says so: %s', async (_what, input, expected) => {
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

test.each<[Input, string]>([
  [`[backup]\n${profile}`, 'the keys of backup'],
  [`${variables}AWS_ENDPOINT_URL=`, 'AWS_ENDPOINT_URL in given is empty'],
  [`${variables}AWS_SESSION_TOKEN=${secret}`, 'temporary'],
  [`${variables}RESTIC_REPOSITORY=s3:https://minio/b`, 'RESTIC_REPOSITORY in given is not used'],
  [{ text: variables, environment: { AWS_ENDPOINT_URL: 'http://minio' } }, 'do not get AWS_ENDPOINT_URL'],
  [{ text: `${rclone}endpoint = http://minio/path`, given: minio }, '--endpoint overrides it'],
  [`${k3s}etcd-s3-skip-ssl-verify: true`, 'always checked'],
  [`${k3s}etcd-s3-bucket: another`, 'etcd-s3-bucket in given is not used'],
])('adds a note for %j', async (input, note) => {
  expect((await taken(url, input)).notes.join('\n')).toContain(note);
});

const withId = (id: string) => `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${secret}\n`;
test.each<[Input, string]>([
  ['', 'the file is empty'],
  [withId(''), 'AWS_ACCESS_KEY_ID is empty'],
  [withId(' '), 'AWS_ACCESS_KEY_ID is empty'],
  [`${withId('""')}MINIO_ROOT_USER=a\nMINIO_ROOT_PASSWORD=b`, 'AWS_ACCESS_KEY_ID is empty'],
  [`[default]\naws_access_key_id =\n  aws_secret_access_key = ${secret}\n[b]\n${other}`, 'aws_access_key_id is empty'],
  [`AWS_ACCESS_KEY_ID\nAWS_SECRET_ACCESS_KEY=${secret}`, 'half of a key'],
  [`Access key ID,Secret access key\n,${secret}`, 'Access key ID is empty'],
  [`Access key ID,Secret access key\n${secret}`, 'do not fit'],
  [`Access key ID,Secret access key\nA,${secret}\nB,${secret}`, 'row 1, row 2'],
  ...['${ID}', '"${ID:-x}"', '$ID', '$(cat id)', '`cat id`', '%KEY_ID%'].map((id): [Input, string] => [
    withId(id),
    'not expanded',
  ]),
  ...['<your key>', '{{ .Values.id }}', 'YOUR_ACCESS_KEY'].map((id): [Input, string] => [withId(id), 'placeholder']),
  ['accessKey: {{ id }}\nsecretKey: {{ secret }}\n', 'placeholder'],
  ['AWS_ACCESS_KEY_ID=AK\nAWS_SECRET_ACCESS_KEY=${SECRET}', 'AWS_SECRET_ACCESS_KEY refers to a variable'],
  [withId('“AK”'), 'quotation mark'],
  [withId('"AK'), 'quotation mark'],
  [withId('A\u200bK'), 'invisible'],
  [withId(`AK AWS_SESSION_TOKEN=${secret}`), 'not a key ID'],
  [`AWS_ACCESS_KEY_ID=${secret}\nAWS_SECRET_ACCESS_KEY=AKIAIOSFODNN7EXAMPLE`, 'swapped'],
  [withId('ASIAIOSFODNN7EXAMPLE'), 'AWS_SESSION_TOKEN'],
  [`[a]\n${profile}[b]\n${other}`, 'a, b; choose one with AWS_PROFILE'],
  [`[default]\nrole_arn = x\nsource_profile = b\n[b]\n${profile}`, 'role_arn'],
  [`[default]\nrole_arn = x\n${profile}`, 'role_arn'],
  [`{"SecretAccessKey": ${secret}}`, 'not valid JSON'],
  [`${rclone}endpoint = https://minio/storage/v1/s3`, 'add --endpoint https://minio'],
  [`${rclone}endpoint = https://AK:${secret}@minio`, 'endpoint https://...@minio'],
  [`${variables}AWS_ENDPOINT_URL=\${URL}`, 'not expanded'],
  [`${variables}AWS_ENDPOINT=http://a\nAWS_ENDPOINT_URL=http://b`, 'disagree'],
  [`${rclone}region = EU West`, '--region'],
  [`${rclone}storage_class = cold one`, '--storage-class'],
  [`${k3s}etcd-s3-endpoint-ca: /no/such/file`, '--ca-bundle'],
  [{ secret: { A_ACCESS_KEY: 'x', A_SECRET_KEY: secret, B_ACCESS_KEY: 'z', B_SECRET_KEY: secret } }, 'several sets'],
  [{ secret: { A_ACCESS_KEY: 'x', B_SECRET_KEY: secret } }, 'half of a key'],
  [{ environment: { STRIPE_ACCESS_KEY: 'x', STRIPE_SECRET_KEY: secret } }, 'S3 needs'],
])('refuses %j without showing the secret', async (input, why) => {
  expect(await refused(url, input)).toContain(why);
});

test('a listing hides a secret that was mistakenly stored as the access key ID', () => {
  const credentials = { kind: 's3', accessKeyId: `AWS_SECRET_ACCESS_KEY=${secret}`, secretAccessKey: secret } as const;
  const stored = { name: 'a', version: 1, url, options: {}, by: 'anna', at: '', credentials };
  expect(JSON.stringify(redactedDefinition(stored))).not.toContain(secret);
});
