/**
 * Tests the ways to authenticate to S3, using the built plugin with only environment settings against a real server.
 */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { CreateBucketCommand, S3Client } from '@aws-sdk/client-s3';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { memberProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { startHttpProxy } from './fault-proxy.ts';
import type { HttpProxy } from './fault-proxy.ts';
import { startRoleServer } from './role-server.ts';
import type { RoleServer } from './role-server.ts';
import { startSwift } from './swift-server.ts';
import type { SwiftServer } from './swift-server.ts';

const sessionToken = 'FwoGZXIvYXdzEXAMPLE';
const proof = 'eyJhbGciOi.pod.token';
const home = temporaryFolder();
let swift: SwiftServer;
beforeAll(async () => {
  mkdirSync(join(home, '.aws'));
  swift = await startSwift();
  const { endpoint, region, credentials } = swift;
  const client = new S3Client({ endpoint, region, credentials: { ...credentials }, forcePathStyle: true });
  await client.send(new CreateBucketCommand({ Bucket: 'bucket' }));
  client.destroy();
}, 180_000);
afterAll(() => swift.stop());

/** Runs the plugin with only this environment: no cluster and no instance metadata. */
const list = (environment: NodeJS.ProcessEnv) =>
  runPlugin(['snapshot', 'list', 's3://bucket/here'], {
    environment: { HOME: home, PATH: '/usr/bin:/bin', AWS_EC2_METADATA_DISABLED: 'true', ...environment },
  });
const keys = () => ({
  AWS_ACCESS_KEY_ID: swift.credentials.accessKeyId,
  AWS_SECRET_ACCESS_KEY: swift.credentials.secretAccessKey,
});
const listedNothing = { code: 0, stderr: expect.stringContaining('s3://bucket/here has no snapshots') as unknown };

describe('a server with a private CA', () => {
  let proxy: HttpProxy;
  const authority = createCertificateAuthority({ clusterName: 'storage' });
  const caFile = () => join(home, 'ca.pem');
  beforeAll(async () => {
    const { certificate: cert, key } = issueKeyPair({ authority, profile: memberProfile('s3', ['127.0.0.1']) });
    proxy = await startHttpProxy(swift.endpoint, { cert, key });
    writeFileSync(caFile(), `# of the storage people\n${authority.certificate}`);
  });
  afterAll(() => proxy.stop());

  test('is trusted if the CA is given explicitly or is a system CA', async () => {
    const environment = { ...keys(), AWS_ENDPOINT_URL_S3: proxy.endpoint };
    expect(await list({ ...environment, AWS_CA_BUNDLE: caFile() })).toMatchObject(listedNothing);
    expect(await list({ ...environment, SSL_CERT_FILE: caFile() })).toMatchObject(listedNothing);
  });

  test('gets no requests without the CA, and the error explains how to give it', async () => {
    proxy.asked.length = 0;
    const other = join(home, 'other.pem');
    writeFileSync(other, createCertificateAuthority({ clusterName: 'somebody' }).certificate);
    for (const more of [{}, { AWS_CA_BUNDLE: other }]) {
      const { code, stderr } = await list({ ...keys(), AWS_ENDPOINT_URL_S3: proxy.endpoint, ...more });
      expect(code).toBe(1);
      expect(stderr).toMatch(/cannot trust the server(.|\n)*AWS_CA_BUNDLE/);
    }
    expect(proxy.asked).toEqual([]);
  });

  test('gets a different error than a server without TLS', async () => {
    const { stderr } = await list({ ...keys(), AWS_ENDPOINT_URL_S3: swift.endpoint.replace('http:', 'https:') });
    expect(stderr).toMatch(/does not use TLS(.|\n)*http:\/\//);
  });
});

describe('temporary credentials', () => {
  let roles: RoleServer;
  let proxy: HttpProxy;
  beforeEach(async () => {
    roles = await startRoleServer({ ...swift.credentials, sessionToken }, proof);
    writeFileSync(join(home, 'token'), proof);
    proxy = await startHttpProxy(swift.endpoint);
    // Swift checks the keys. The proxy adds the session token check that AWS performs.
    proxy.fault = (_line, headers) =>
      headers['x-amz-security-token'] === sessionToken ? undefined : { answer: 403, code: 'InvalidToken' };
  });
  afterEach(async () => {
    await roles.stop();
    await proxy.stop();
  });

  test.each<[string, () => NodeJS.ProcessEnv]>([
    ['from environment variables', () => ({ ...keys(), AWS_SESSION_TOKEN: sessionToken })],
    ['from an AWS profile', () => ({ AWS_PROFILE: 'backup' })],
    [
      "from the machine's IAM role",
      () => ({ AWS_EC2_METADATA_DISABLED: 'false', AWS_EC2_METADATA_SERVICE_ENDPOINT: roles.endpoint }),
    ],
    [
      "from a pod's role, through Pod Identity",
      () => ({
        AWS_CONTAINER_CREDENTIALS_FULL_URI: `${roles.endpoint}/pod`,
        AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: join(home, 'token'),
      }),
    ],
    [
      "from a service account's role",
      () => ({
        AWS_WEB_IDENTITY_TOKEN_FILE: join(home, 'token'),
        AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/backup',
        AWS_ENDPOINT_URL_STS: roles.endpoint,
        AWS_REGION: 'us-east-1',
      }),
    ],
  ])('are accepted %s', async (_whose, environment) => {
    const { accessKeyId, secretAccessKey } = swift.credentials;
    const profile = [`aws_access_key_id=${accessKeyId}`, `aws_secret_access_key=${secretAccessKey}`];
    writeFileSync(
      join(home, '.aws/credentials'),
      ['[default]', 'aws_access_key_id=other', 'aws_secret_access_key=other', '[backup]', ...profile]
        .concat(`aws_session_token=${sessionToken}`)
        .join('\n'),
    );
    const isOfProfile = environment()['AWS_PROFILE'] !== undefined;
    if (!isOfProfile) rmSync(join(home, '.aws/credentials'));
    expect(await list({ ...environment(), AWS_ENDPOINT_URL_S3: proxy.endpoint })).toMatchObject(listedNothing);
  });

  test('are rejected without their token, and the error contains no secret', async () => {
    const { code, stderr } = await list({ ...keys(), AWS_ENDPOINT_URL_S3: proxy.endpoint });
    expect(code).toBe(1);
    expect(stderr).toContain('rejects these credentials');
    expect(stderr).not.toContain(swift.credentials.secretAccessKey);
  });
});

test.each<[string, NodeJS.ProcessEnv, number, RegExp]>([
  ['no credentials', {}, 1, /no credentials for(.|\n)*AWS_ACCESS_KEY_ID/],
  ['a key ID without its secret', { AWS_ACCESS_KEY_ID: 'x' }, 2, /AWS_SECRET_ACCESS_KEY/],
  ['an unknown profile', { AWS_PROFILE: 'nobody' }, 2, /the AWS profile nobody/],
  ['a CA bundle without certificates', { AWS_CA_BUNDLE: '/etc/passwd' }, 2, /\/etc\/passwd has no CA certificates/],
])('explains what to do given %s', async (_what, environment, code, said) => {
  const ran = await list({ ...environment, AWS_ENDPOINT_URL_S3: swift.endpoint });
  expect(ran).toMatchObject({ code, stderr: expect.stringMatching(said) as unknown });
});
