/** A directory of snapshots as agents write them, with real files and signatures. */
import { mkdtemp, readdir, rm, utimes, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { emptyHistory } from '../../../core/data/snapshot/lineage.ts';
import {
  dayMs,
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../core/cluster/access/certificates.ts';
import type { SnapshotOwner } from '../../../core/backups/retention/ownership.ts';
import { signManifest } from '../../../core/backups/seal/sign.ts';
import { serializeManifest, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { DirectoryStore } from '../../../core/backups/store/directory/directory-store.ts';
import { manifestOf as unverifiedManifestOf } from '../../core/data/snapshot/fixtures/manifest.ts';

const content = 'file';

export async function storedBackups() {
  const directory = await mkdtemp(join(tmpdir(), 'stored-'));
  return {
    directory,
    store: await DirectoryStore.open({ url: 'file://s', directory, locality: 'shared' }),
    /**
     * Writes a snapshot file and, optionally, a manifest (an object or raw text). The file's mtime is `storedAt`, or
     * else the manifest's time.
     */
    put: async (name: string, manifest?: SnapshotManifest | string, storedAt?: Date) => {
      await writeFile(join(directory, name), content);
      if (manifest === undefined) return;
      const text = typeof manifest === 'string' ? manifest : serializeManifest(manifest);
      await writeFile(join(directory, `${name}.json`), text);
      if (typeof manifest === 'string') return;
      const at = storedAt ?? new Date(manifest.time);
      await utimes(join(directory, name), at, at);
    },
    age: async (name: string, days: number) => {
      const at = new Date(Date.now() - days * 24 * 3_600_000);
      await utimes(join(directory, name), at, at);
    },
    names: async () => (await readdir(directory)).sort(),
    [Symbol.asyncDispose]: () => rm(directory, { recursive: true, force: true }),
  };
}

export function manifestOf(name: string, more: Partial<SnapshotManifest> = {}): SnapshotManifest {
  return unverifiedManifestOf(name, {
    raftIndex: (more.revision ?? 7) + 5,
    cluster: { name: 'prod', uid: 'uid-1', etcdClusterId: 'cdf8' },
    stored: { name, sizeBytes: content.length, sha256: 'b'.repeat(64), compress: 'none', encryptTo: [] },
    verified: { at: '2026-11-27T12:00:00.000Z', how: 'read-back' },
    ...more,
  });
}

/** An installation: a CA and an agent that signs manifests. */
export function installation() {
  const authority = createCertificateAuthority({ clusterName: 'prod' });
  const { key, publicKey } = generatePemKeyPair();
  const { certificate, serial } = issueCertificate({
    authority,
    publicKey,
    role: 'agent',
    name: 'cp1',
    lifeMs: 30 * dayMs,
  });
  return {
    serial,
    sign: (manifest: SnapshotManifest) => signManifest(manifest, { certificate, key }),
    own: {
      cluster: { name: 'prod', uid: 'uid-1' },
      authority: authority.certificate,
      revoked: new Set<string>(),
      history: emptyHistory,
    } satisfies SnapshotOwner,
  };
}
