/** Rebuilds from Monday's bundle, after an access file was revoked and the key was changed. */
import { hash } from 'node:crypto';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { expect, test } from '@jest/globals';
import {
  extendAuthority,
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../../core/cluster/access/certificates.ts';
import type { AgentRegistry } from '../../../../core/cluster/access/register.ts';
import { encodeBundle } from '../../../../core/backups/bundle/bundle.ts';
import { accessStateFolder } from '../../../../core/backups/bundle/missing-items.ts';
import { generateAgeIdentity } from '../../../../core/backups/seal/new-identity.ts';
import { signManifest } from '../../../../core/backups/seal/sign.ts';
import type { SnapshotManifest } from '../../../../core/data/snapshot/manifest.ts';
import type { NetworkAccessFile } from '../../../../plugin/connect/agent/access-file-format.ts';
import {
  registerPath,
  updateAgentSettings,
  withOnlyRecipients,
  type LaterSources,
} from '../../../../plugin/repairs/rebuild/agent-settings.ts';
import { describeAgentSettings } from '../../../../plugin/repairs/rebuild/show-settings.ts';
import { manifestOf, prod } from '../restore/facts.ts';

const startMs = Date.now();
const daysAgo = (days: number) => new Date(startMs - days * 86_400_000).toISOString();
const authority = createCertificateAuthority({ clusterName: prod.name });
const [oldKey, newKey] = [await generateAgeIdentity(), await generateAgeIdentity()];
const stolen = {
  serial: 'aabbccdd',
  name: 'stolen@laptop',
  issuedAt: daysAgo(9),
  expiresAt: daysAgo(-99),
  issuedBy: 'cp1',
};
const made = { by: 'anna', at: daysAgo(9) };
const store = (version: number, recipient: string) => ({
  name: 'main',
  version,
  url: 's3://b/p',
  encryptTo: [recipient],
  ...made,
});
const monday: AgentRegistry = {
  cluster: { version: 1, ...prod, apiServers: [] },
  nodes: [],
  certificates: [stolen],
  revocations: [],
  stores: [store(1, oldKey.recipient)],
  schedules: [{ name: 'main', version: 1, cron: '0 0 * * *', store: 'main', keep: {}, ...made }],
};
const friday: AgentRegistry = {
  ...monday,
  revocations: [{ serial: stolen.serial, revokedAt: daysAgo(2), by: 'anna', expiresAt: stolen.expiresAt }],
  stores: [store(2, newKey.recipient)],
};
const filesOf = (registry: AgentRegistry) =>
  new Map([
    [registerPath, Buffer.from(JSON.stringify(registry))],
    [`${accessStateFolder}/ca.crt`, Buffer.from(authority.certificate)],
    [`${accessStateFolder}/ca.key`, Buffer.from(authority.key)],
  ]);

async function fridaysBackup({
  isByNode = true,
  ca = authority,
  name = prod.name,
  isSwapped = false,
  version = 1,
} = {}) {
  const encryptTo = [newKey.recipient];
  const files = Readable.from([...filesOf(friday)].map(([path, bytes]) => ({ path, bytes, mode: 0o600 })));
  const bytes = await buffer(encodeBundle(files, { encryptTo, at: new Date() }).bytes);
  const file = { name: 'friday', sizeBytes: bytes.length, sha256: hash('sha256', isSwapped ? '' : bytes) };
  const unsigned: SnapshotManifest = {
    ...manifestOf({ ...prod, name }),
    time: daysAgo(1),
    bundle: file,
    stored: { ...file, compress: 'zstd', encryptTo },
    schedule: { name: 'main', tick: daysAgo(1), versions: { schedule: version, store: 2, storeName: 'main' } },
  };
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({
    authority: ca,
    publicKey,
    role: isByNode ? 'agent' : 'plugin',
    name: 'cp1',
    lifeMs: 60_000,
  });
  const entry = {
    kind: 'snapshot',
    name: 'friday',
    modifiedAt: daysAgo(1),
    manifest: signManifest(unsigned, { certificate, key }),
  };
  return [{ store: { read: () => Readable.from([bytes]) }, entry }] as unknown as LaterSources['entries'];
}

async function rebuilt(sources: Partial<LaterSources>) {
  const settings = await updateAgentSettings(filesOf(monday), {
    manifest: { ...manifestOf(prod), time: daysAgo(5), bundle: { name: 'monday', sizeBytes: 1, sha256: '' } },
    entries: [],
    accessFiles: [],
    identities: [oldKey.identity, newKey.identity],
    signal: new AbortController().signal,
    ...sources,
  });
  if (settings === undefined) throw new Error('no settings');
  const { accessFiles, schedules, asOf } = describeAgentSettings(settings, startMs);
  return { accessFiles, encryptTo: schedules[0]?.encryptTo, asOf, doubts: settings.doubts };
}

const unchanged = { accessFiles: [stolen.name], encryptTo: [oldKey.recipient], asOf: daysAgo(5), doubts: [] };
const withNewKey = { ...unchanged, encryptTo: [newKey.recipient] };

test('lists what becomes valid again if nothing newer is known', async () => {
  expect(await rebuilt({})).toEqual(unchanged);
});

test('takes revocations and recipients from the newest bundle', async () => {
  expect(await rebuilt({ entries: await fridaysBackup() })).toEqual({
    ...withNewKey,
    accessFiles: [],
    asOf: daysAgo(1),
  });
});

test('takes the recipients from the manifest if its bundle is unreadable, and warns', async () => {
  const doubted = { ...withNewKey, doubts: [expect.stringContaining('cannot read the newer bundle')] };
  expect(await rebuilt({ entries: await fridaysBackup(), identities: [oldKey.identity] })).toEqual(doubted);
  expect(await rebuilt({ entries: await fridaysBackup({ isSwapped: true }) })).toEqual(doubted);
});

test('warns if a later backup shows a change of the schedule that no bundle has', async () => {
  const { doubts } = await rebuilt({ entries: await fridaysBackup({ version: 2, isSwapped: true }) });
  expect(doubts).toContainEqual(expect.stringMatching(/^schedule main was changed after the newest bundle/));
});

test("ignores a backup that an access file has signed, and another cluster's", async () => {
  expect(await rebuilt({ entries: await fridaysBackup({ isByNode: false }) })).toEqual(unchanged);
  expect(await rebuilt({ entries: await fridaysBackup({ name: 'staging' }) })).toEqual(unchanged);
});

test('takes nothing from a backup under another CA, but advises replacing the CA', async () => {
  const entries = await fridaysBackup({ ca: createCertificateAuthority({ clusterName: prod.name }) });
  expect(await rebuilt({ entries })).toEqual({ ...unchanged, doubts: [expect.stringContaining('access replace-ca')] });
});

test("takes newer stores from the user's access file", async () => {
  const file = { cluster: prod, authority: authority.certificate, stores: friday.stores } as NetworkAccessFile;
  expect(await rebuilt({ accessFiles: [file] })).toEqual(withNewKey);
});

test('takes revocations from an access file with an extended copy of the CA', async () => {
  const { certificate } = extendAuthority(authority, Date.parse('2099-01-01'));
  const file = {
    cluster: prod,
    authority: certificate,
    issuedAt: daysAgo(1),
    revocations: friday.revocations,
  } as NetworkAccessFile;
  expect(await rebuilt({ accessFiles: [file] })).toEqual({ ...unchanged, accessFiles: [] });
});

test("--encrypt-to replaces a store's recipients, and a schedule's own", () => {
  const schedules = monday.schedules?.map((schedule) => ({ ...schedule, encryptTo: [oldKey.recipient] }));
  const changed = withOnlyRecipients({ ...monday, schedules }, [newKey.recipient]);
  expect(JSON.stringify(changed)).not.toContain(oldKey.recipient);
});
