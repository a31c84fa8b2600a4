/** Copies etcd's CA and key onto a node: resumable, undoable, readable only by root, and only the CA in the plan. */
import { beforeEach, describe, expect, test } from '@jest/globals';
import { createHash, X509Certificate } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { copyCaFromPeerStep } from '../../../../agent/operation/steps/fetch-authority.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const pki = '/etc/kubernetes/pki/etcd';
const authority = createCertificateAuthority({ clusterName: 'etcd' });
const another = createCertificateAuthority({ clusterName: 'etcd' });
const step: StepOfKind<'fetch-authority'> = {
  kind: 'fetch-authority',
  from: 'cp1',
  authorities: [
    {
      source: { certFile: `${pki}/ca.crt`, keyFile: `${pki}/ca.key` },
      certFile: `${pki}/ca.crt`,
      keyFile: `${pki}/ca.key`,
      fingerprint: createHash('sha256').update(new X509Certificate(authority.certificate).raw).digest('hex'),
    },
  ],
};

describe("copying etcd's CA to a node", () => {
  let root = '';
  let asked = 0;
  const at = (path: string) => join(root, path);
  beforeEach(() => {
    root = temporaryFolder();
    mkdirSync(at('/operation'));
    asked = 0;
  });

  const context = (given = authority) =>
    ({
      root: new HostFilesystem(root),
      node: 'cp3',
      operation: 'a-test1',
      folder: at('/operation'),
      progress: () => undefined,
      fetchAuthorities: () => {
        asked += 1;
        return Promise.resolve([given]);
      },
    }) as unknown as StepContext;
  const apply = (given = authority) => copyCaFromPeerStep.apply(step, context(given));
  const undo = () => copyCaFromPeerStep.undo(step, context());
  const put = (name: string, text: string) => {
    mkdirSync(at(pki), { recursive: true });
    writeFileSync(at(`${pki}/${name}`), text);
  };
  const read = (name: string) => readFileSync(at(`${pki}/${name}`), 'utf8');

  test("makes the key readable only by root, and keeps the key out of the step's records", async () => {
    const result = await apply();
    expect([read('ca.crt'), read('ca.key')]).toEqual([authority.certificate, authority.key]);
    expect(statSync(at(`${pki}/ca.key`)).mode & 0o777).toBe(0o600);
    expect(JSON.stringify(result ?? '')).not.toContain('PRIVATE');
    for (const name of readdirSync(at('/operation'))) {
      expect(readFileSync(at(`/operation/${name}`), 'utf8')).not.toContain('PRIVATE');
    }
    await apply();
    expect(asked).toBe(1);
  });

  test('leaves no trace after undo, which also works twice or before apply', async () => {
    await undo();
    await apply();
    await undo();
    await undo();
    expect(existsSync(at(pki))).toBe(false);
  });

  test('keeps existing files through apply and undo', async () => {
    put('ca.crt', authority.certificate);
    await apply();
    expect(read('ca.key')).toBe(authority.key);
    // A retry after a crash must not mistake the copied key for an existing one.
    await apply();
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.crt']);
    put('ca.key', authority.key);
    rmSync(at('/operation/brought-authorities.json'));
    await apply();
    await undo();
    expect(readdirSync(at(pki)).sort()).toEqual(['ca.crt', 'ca.key']);
  });

  test('resumes after an interruption between writing the key and writing the certificate', async () => {
    await apply();
    rmSync(at(`${pki}/ca.crt`));
    writeFileSync(at(`${pki}/ca.crt.kubectl-etcd.part`), 'half');
    await apply();
    expect(read('ca.crt')).toBe(authority.certificate);
    await undo();
    expect(existsSync(at(pki))).toBe(false);
  });

  test("doesn't delete a copied file on undo if someone has replaced it", async () => {
    await apply();
    writeFileSync(at(`${pki}/ca.key`), another.key);
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
    expect(read('ca.key')).toBe(another.key);
  });

  test('changes nothing if the node has a different key without a certificate', async () => {
    put('ca.key', another.key);
    await expect(apply()).rejects.toMatchObject({ reason: 'authority-foreign', node: 'cp3' });
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
    expect(read('ca.key')).toBe(another.key);
  });

  test('fails if a different key appears during the write', async () => {
    const racing = context();
    const { root: host } = racing;
    // The certificate's path is first resolved after all checks have run.
    const here = host.localPath.bind(host);
    host.localPath = async (path) => {
      if (asked === 1 && path.endsWith('ca.crt')) put('ca.key', another.key);
      return here(path);
    };
    await expect(copyCaFromPeerStep.apply(step, racing)).rejects.toMatchObject({ reason: 'authority-foreign' });
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
    expect(read('ca.key')).toBe(another.key);
  });

  test('adds the certificate to a matching existing key, and keeps that key on undo', async () => {
    put('ca.key', authority.key);
    await apply();
    expect(read('ca.crt')).toBe(authority.certificate);
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
  });

  test.each([
    ['the node has a different certificate', () => put('ca.crt', another.certificate)],
    [
      'the node has a different key',
      () => {
        put('ca.crt', authority.certificate);
        put('ca.key', another.key);
      },
    ],
  ])('neither fetches nor changes anything if %s', async (_, prepare) => {
    prepare();
    const before = readdirSync(at(pki)).map((name) => read(name));
    await expect(apply()).rejects.toMatchObject({ reason: 'authority-foreign', node: 'cp3' });
    expect(readdirSync(at(pki)).map((name) => read(name))).toEqual(before);
    expect(asked).toBe(0);
  });

  test.each([
    ["the fetched CA isn't the planned one", another],
    ["the fetched key doesn't match", { certificate: authority.certificate, key: another.key }],
    ['the response is garbage', { certificate: 'no', key: 'no' }],
  ])('writes nothing if %s', async (_, given) => {
    await expect(apply(given)).rejects.toMatchObject({ reason: 'authority-foreign', node: 'cp1' });
    expect(existsSync(at(`${pki}/ca.key`))).toBe(false);
  });
});
