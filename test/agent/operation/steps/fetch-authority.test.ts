/** The authority of etcd comes onto a node, with its key: stopped anywhere, gone on with, undone; for root alone, and no other than was planned with. */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { createHash, X509Certificate } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { HostRoot } from '../../../../agent/host/fs/root.ts';
import { fetchAuthorityStep } from '../../../../agent/operation/steps/fetch-authority.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { makeAuthority } from '../../../../core/access/certificates.ts';
import type { StepOf } from '../../../../core/operation/steps.ts';

const pki = '/etc/kubernetes/pki/etcd';
const authority = makeAuthority({ clusterName: 'etcd' });
const another = makeAuthority({ clusterName: 'etcd' });
const step: StepOf<'fetch-authority'> = {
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

describe('the authority', () => {
  let root = '';
  let asked = 0;
  const at = (path: string) => join(root, path);
  beforeEach(() => {
    root = mkdtempSync('/tmp/fau-');
    mkdirSync(at('/operation'));
    asked = 0;
  });
  afterEach(() => rmSync(root, { recursive: true, force: true }));

  const context = (given = authority) =>
    ({
      root: new HostRoot(root),
      node: 'cp3',
      operation: 'a-test1',
      folder: at('/operation'),
      progress: () => undefined,
      fetchAuthorities: () => {
        asked += 1;
        return Promise.resolve([given]);
      },
    }) as unknown as StepContext;
  const apply = (given = authority) => fetchAuthorityStep.apply(step, context(given));
  const undo = () => fetchAuthorityStep.undo(step, context());
  const put = (name: string, text: string) => {
    mkdirSync(at(pki), { recursive: true });
    writeFileSync(at(`${pki}/${name}`), text);
  };
  const read = (name: string) => readFileSync(at(`${pki}/${name}`), 'utf8');

  test('is brought, its key for root alone; what the step keeps of it is not the key', async () => {
    const result = await apply();
    expect([read('ca.crt'), read('ca.key')]).toEqual([authority.certificate, authority.key]);
    expect(statSync(at(`${pki}/ca.key`)).mode & 0o777).toBe(0o600);
    expect(JSON.stringify(result ?? '')).not.toContain('PRIVATE');
    for (const name of readdirSync(at('/operation')))
      expect(readFileSync(at(`/operation/${name}`), 'utf8')).not.toContain('PRIVATE');
    await apply();
    expect(asked).toBe(1);
  });

  test('undone, it is gone as if it had never been there; also twice, and before anything was done', async () => {
    await undo();
    await apply();
    await undo();
    await undo();
    expect(existsSync(at(pki))).toBe(false);
  });

  test('what was there before stays, done or undone', async () => {
    put('ca.crt', authority.certificate);
    await apply();
    expect(read('ca.key')).toBe(authority.key);
    // A second look, after a crash: what was brought is not taken for what was there.
    await apply();
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.crt']);
    put('ca.key', authority.key);
    rmSync(at('/operation/brought-authorities.json'));
    await apply();
    await undo();
    expect(readdirSync(at(pki)).sort()).toEqual(['ca.crt', 'ca.key']);
  });

  test('stopped between key and certificate, it is gone on with', async () => {
    await apply();
    rmSync(at(`${pki}/ca.crt`));
    writeFileSync(at(`${pki}/ca.crt.kubectl-etcd.part`), 'half');
    await apply();
    expect(read('ca.crt')).toBe(authority.certificate);
    await undo();
    expect(existsSync(at(pki))).toBe(false);
  });

  test('what others have put in the place of what was brought stays, undone', async () => {
    await apply();
    writeFileSync(at(`${pki}/ca.key`), another.key);
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
    expect(read('ca.key')).toBe(another.key);
  });

  test('not where a key is there that is not its key, and no certificate to tell: nothing is written, nothing is taken away', async () => {
    put('ca.key', another.key);
    await expect(apply()).rejects.toMatchObject({ reason: 'authority-foreign', node: 'cp3' });
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
    expect(read('ca.key')).toBe(another.key);
  });

  test('nor where such a key comes while it is written', async () => {
    const racing = context();
    const { root: host } = racing;
    // The certificate's place is looked at first when all has been read.
    const here = host.here.bind(host);
    host.here = async (path) => {
      if (asked === 1 && path.endsWith('ca.crt')) put('ca.key', another.key);
      return here(path);
    };
    await expect(fetchAuthorityStep.apply(step, racing)).rejects.toMatchObject({ reason: 'authority-foreign' });
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
    expect(read('ca.key')).toBe(another.key);
  });

  test('its key of before stays with it', async () => {
    put('ca.key', authority.key);
    await apply();
    expect(read('ca.crt')).toBe(authority.certificate);
    await undo();
    expect(readdirSync(at(pki))).toEqual(['ca.key']);
  });

  test.each([
    ['another certificate is there', () => put('ca.crt', another.certificate)],
    [
      'another key is there',
      () => {
        put('ca.crt', authority.certificate);
        put('ca.key', another.key);
      },
    ],
  ])('not where %s: nothing is asked for, and nothing changed', async (_, prepare) => {
    prepare();
    const before = readdirSync(at(pki)).map((name) => read(name));
    await expect(apply()).rejects.toMatchObject({ reason: 'authority-foreign', node: 'cp3' });
    expect(readdirSync(at(pki)).map((name) => read(name))).toEqual(before);
    expect(asked).toBe(0);
  });

  test.each([
    ['another comes than was planned with', another],
    ['the key that comes is another’s', { certificate: authority.certificate, key: another.key }],
    ['nonsense comes', { certificate: 'no', key: 'no' }],
  ])('not where %s: nothing of it is written', async (_, given) => {
    await expect(apply(given)).rejects.toMatchObject({ reason: 'authority-foreign', node: 'cp1' });
    expect(existsSync(at(`${pki}/ca.key`))).toBe(false);
  });
});
