/** Interrupts the certificate exchange at each rename on a real file system, then resumes or undoes it. */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { swapInStagedCertificatesStep } from '../../../../agent/operation/steps/exchange-certificates.ts';
import { issueCertificatesStep } from '../../../../agent/operation/steps/issue-certificates.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { clientProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { X509Certificate } from 'node:crypto';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { everything } from '../../../support/local/tier.ts';

let root = '';
const pki = '/etc/kubernetes/pki/etcd';
const at = (path: string) => join(root, path);
const write = (name: string, text: string, mode = 0o644) => writeFileSync(at(`${pki}/${name}`), text, { mode });
const read = (path: string) => readFileSync(at(path), 'utf8');
beforeEach(() => {
  // Waiting for a busy disk to sync takes most of the time, so only `--all` uses one.
  root = mkdtempSync(!everything && existsSync('/dev/shm') ? '/dev/shm/exc-' : '/tmp/exc-');
  mkdirSync(at(pki), { recursive: true });
  const authority = createCertificateAuthority({ clusterName: 'etcd', nowMs: Date.now() - 1e10 });
  write('ca.crt', authority.certificate);
  write('ca.key', authority.key, 0o600);
  for (const name of ['server', 'peer']) {
    // EC keys, because RSA keys are slow to generate.
    const { key, publicKey } = generatePemKeyPair();
    write(
      `${name}.crt`,
      issueCertificate({ authority, publicKey, role: 'agent', name: 'n', dnsName: 'n' }).certificate,
    );
    write(`${name}.key`, key, 0o600);
  }
});
afterEach(() => rmSync(root, { recursive: true, force: true }));

const pairFiles = ['server', 'peer'].map((name) => ({ certFile: `${pki}/${name}.crt`, keyFile: `${pki}/${name}.key` }));
const issue: StepOfKind<'issue-certificates'> = {
  kind: 'issue-certificates',
  pairs: pairFiles.map((files) => ({
    ...files,
    authority: { certFile: `${pki}/ca.crt`, keyFile: `${pki}/ca.key` },
    profile: clientProfile('made-anew'),
  })),
};
const had = (hadCert = true, hadKey = true): StepOfKind<'exchange-certificates'> => ({
  kind: 'exchange-certificates',
  pairs: pairFiles.map((files) => ({ ...files, hadCert, hadKey })),
});
const context = () =>
  ({
    root: new HostFilesystem(root),
    node: 'cp1',
    operation: 'c-test1',
    progress: () => undefined,
    signal: new AbortController().signal,
  }) as unknown as StepContext;

/** Every file under the directory, with its content and mode. */
function whole(folder = at('/etc')): Record<string, string> {
  const entries = readdirSync(folder, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  return Object.fromEntries(
    entries.map((entry) => {
      const path = join(entry.parentPath, entry.name);
      return [path.slice(root.length), `${(statSync(path).mode & 0o777).toString(8)} ${readFileSync(path, 'utf8')}`];
    }),
  );
}

test('installs matching new certificates, keeps the old ones private, and can undo it all', async () => {
  const before = whole();
  const leaf = new X509Certificate(read(`${pki}/server.crt`));
  await issueCertificatesStep.apply(issue, context());
  // Issuing doesn't change the live files.
  expect(whole()).toMatchObject(before);
  await swapInStagedCertificatesStep.apply(had(), context());
  const now = new X509Certificate(read(`${pki}/server.crt`));
  expect({ subject: now.subject, names: now.subjectAltName }).toEqual({
    subject: leaf.subject,
    names: leaf.subjectAltName,
  });
  expect(now.serialNumber).not.toBe(leaf.serialNumber);
  const kept = `${pki}/.kubectl-etcd/c-test1/old`;
  expect(read(`${kept}/server.key`)).toBe(before[`${pki}/server.key`]?.slice(4));
  for (const name of ['server.crt', 'server.key', 'peer.crt', 'peer.key']) {
    expect(statSync(at(`${kept}/${name}`)).mode & 0o777).toBe(0o600);
  }
  expect(statSync(at(kept)).mode & 0o777).toBe(0o700);
  await swapInStagedCertificatesStep.undo(had(), context());
  await issueCertificatesStep.undo(issue, context());
  expect(whole()).toEqual(before);
});

test('no certificate or key file is ever missing while it is being replaced or restored', async () => {
  await issueCertificatesStep.apply(issue, context());
  const looked = new Int32Array(new SharedArrayBuffer(12));
  const files = pairFiles.flatMap(({ certFile, keyFile }) => [at(certFile), at(keyFile)]);
  const looker = new Worker(
    `const { existsSync } = require('node:fs'); const { workerData: { looked, files } } = require('node:worker_threads');
     while (Atomics.load(looked, 0) === 0) for (const file of files) Atomics.add(looked, existsSync(file) ? 1 : 2, 1);`,
    { eval: true, workerData: { looked, files }, execArgv: [] },
  );
  while (Atomics.load(looked, 1) === 0) await sleep(5);
  for (let round = 0; round < 20; round += 1) {
    await swapInStagedCertificatesStep.apply(had(), context());
    await swapInStagedCertificatesStep.undo(had(), context());
  }
  Atomics.store(looked, 0, 1);
  await once(looker, 'exit');
  expect({ missing: Atomics.load(looked, 2) }).toEqual({ missing: 0 });
}, 180_000);

test('creates missing certificates and keys, and removes them again on undo', async () => {
  for (const { certFile, keyFile } of pairFiles) for (const file of [certFile, keyFile]) rmSync(at(file));
  const before = whole();
  await issueCertificatesStep.apply(issue, context());
  await swapInStagedCertificatesStep.apply(had(false, false), context());
  expect(new X509Certificate(read(`${pki}/peer.crt`)).subject).toBe('CN=made-anew');
  expect(statSync(at(`${pki}/peer.key`)).mode & 0o777).toBe(0o600);
  await swapInStagedCertificatesStep.undo(had(false, false), context());
  await issueCertificatesStep.undo(issue, context());
  expect(whole()).toEqual(before);
});

test('keeps the CA chain from the old certificate file', async () => {
  writeFileSync(at(`${pki}/server.crt`), `${read(`${pki}/server.crt`)}${read(`${pki}/ca.crt`)}`);
  await issueCertificatesStep.apply(issue, context());
  await swapInStagedCertificatesStep.apply(had(), context());
  expect(read(`${pki}/server.crt`).endsWith(read(`${pki}/ca.crt`))).toBe(true);
  expect(read(`${pki}/server.crt`).match(/BEGIN/g)).toHaveLength(2);
});

test('replaces the target of a symlink, not the link', async () => {
  mkdirSync(at('/data'), { recursive: true });
  writeFileSync(at('/data/server.crt'), read(`${pki}/server.crt`));
  rmSync(at(`${pki}/server.crt`));
  symlinkSync('/data/server.crt', at(`${pki}/server.crt`));
  const old = read('/data/server.crt');
  await issueCertificatesStep.apply(issue, context());
  await swapInStagedCertificatesStep.apply(had(), context());
  expect(read('/data/server.crt')).not.toBe(old);
  expect(read('/data/.kubectl-etcd/c-test1/old/server.crt')).toBe(old);
});

describe('replacing certificates, when killed halfway,', () => {
  const steps = 8;
  /** Simulates a process killed after the first `count` changes of an exchange: hard links first, then renames. */
  async function killedAfter(count: number): Promise<void> {
    const { link, rename } = await import('node:fs/promises');
    const files = pairFiles.flatMap(({ certFile, keyFile }) => [keyFile, certFile]);
    const beside = (file: string, which: string) =>
      at(file.replace(`${pki}/`, `${pki}/.kubectl-etcd/c-test1/${which}/`));
    const changes = [
      ...files.map((file) => () => link(at(file), beside(file, 'old'))),
      ...files.map((file) => () => rename(beside(file, 'new'), at(file))),
    ];
    mkdirSync(at(`${pki}/.kubectl-etcd/c-test1/old`), { recursive: true, mode: 0o700 });
    for (const change of changes.slice(0, count)) await change();
  }

  test.each(Array.from({ length: steps + 1 }, (_, count) => count))(
    'resumes after %i file operations',
    async (count) => {
      const olds = pairFiles.map(({ certFile }) => read(certFile));
      await issueCertificatesStep.apply(issue, context());
      await killedAfter(count);
      await swapInStagedCertificatesStep.apply(had(), context());
      pairFiles.forEach(({ certFile, keyFile }, index) => {
        expect(read(certFile)).not.toBe(olds[index]);
        expect(new X509Certificate(read(certFile)).publicKey.asymmetricKeyType).toBe('ec');
        expect(existsSync(at(keyFile))).toBe(true);
      });
      await swapInStagedCertificatesStep.apply(had(), context());
    },
  );

  test.each(Array.from({ length: steps + 1 }, (_, count) => count))(
    'can be undone after %i file operations',
    async (count) => {
      const before = whole();
      await issueCertificatesStep.apply(issue, context());
      await killedAfter(count);
      await swapInStagedCertificatesStep.undo(had(), context());
      await swapInStagedCertificatesStep.undo(had(), context());
      await issueCertificatesStep.undo(issue, context());
      expect(whole()).toEqual(before);
    },
  );

  test('rewrites a partially written file', async () => {
    await issueCertificatesStep.apply(issue, context());
    const fresh = at(`${pki}/.kubectl-etcd/c-test1/new/server.crt`);
    writeFileSync(fresh, readFileSync(fresh, 'utf8').slice(0, 100));
    await issueCertificatesStep.apply(issue, context());
    expect(new X509Certificate(readFileSync(fresh, 'utf8')).subject).toMatch(/CN=n$/);
  });
});

test.each([
  ['an old file was put back by hand', () => writeFileSync(at(`${pki}/server.key`), 'x'), 'certificate-came-back'],
  [
    'the new files are gone',
    () => rmSync(at(`${pki}/.kubectl-etcd/c-test1/new`), { recursive: true }),
    'certificate-not-issued',
  ],
])('replacing certificates overwrites nothing if %s', async (_, meddle, reason) => {
  await issueCertificatesStep.apply(issue, context());
  const kept = at(`${pki}/.kubectl-etcd/c-test1/old/server.key`);
  putFile(kept, read(`${pki}/server.key`));
  rmSync(at(`${pki}/server.key`));
  meddle();
  await expect(swapInStagedCertificatesStep.apply(had(), context())).rejects.toMatchObject({ reason });
});
