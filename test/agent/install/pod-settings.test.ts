import { expect, test } from '@jest/globals';
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { rootCertificates } from 'node:tls';
import { readConfiguration } from '../../../agent/configuration.ts';
import { prepareHostEnvironment, readPodCas } from '../../../agent/install/pod-settings.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const [one = '', other = ''] = rootCertificates.slice(0, 2).map((pem) => new X509Certificate(pem).toString());
writeFileSync(join(work, 'pod.pem'), `\uFEFF# ours\n${one}`.replaceAll('\n', '\r\n'));
writeFileSync(join(work, 'node.pem'), other);
writeFileSync(join(work, 'empty.pem'), '');

function withExtraEnv(extra: Record<string, string>) {
  const environment = {
    ...extra,
    KUBECTL_ETCD_EXTRA_ENV: Object.keys(extra).join(),
    KUBECTL_ETCD_HOST_ROOT: work,
    KUBECTL_ETCD_STATE: join(work, 'state'),
  };
  return prepareHostEnvironment(readConfiguration(environment), environment);
}

test('the agent gets a copy of the CA bundles in the pod and on the node', async () => {
  const { variables, warnings } = await withExtraEnv({
    AWS_CA_BUNDLE: join(work, 'pod.pem'),
    SSL_CERT_FILE: '/node.pem',
    NO_PROXY: '*',
    AWS_REGION: 'eu',
  });
  expect(warnings).toEqual([]);
  expect(readFileSync(variables['NODE_EXTRA_CA_CERTS'] ?? '', 'utf8')).toBe(one + other);
});

test.each([
  ['NODE_EXTRA_CA_CERTS', '/missing.pem', 'neither the pod nor the node has that file'],
  ['SSL_CERT_FILE', '/empty.pem', 'no PEM certificate'],
  ['AWS_SECRET_ACCESS_KEY', 'hidden', 'does not get AWS_SECRET_ACCESS_KEY from extraEnv'],
])("warns that %s=%s doesn't reach the agent", async (name, value, warning) => {
  const prepared = await withExtraEnv({ [name]: value });
  expect(prepared.warnings).toEqual([expect.stringContaining(warning)]);
  expect(JSON.stringify(prepared)).not.toContain('hidden');
});

test("ignores a distroless image's own CA bundle, unless extraEnv names it", async () => {
  const image = { SSL_CERT_FILE: '/etc/ssl/certs/ca-certificates.crt' };
  const ignored = { certificates: [], warnings: [] };
  expect(await readPodCas(work, image)).toEqual(ignored);
  expect(await readPodCas(work, { ...image, KUBECTL_ETCD_EXTRA_ENV: 'SSL_CERT_FILE,' })).not.toEqual(ignored);
});
