import { createReadStream } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import * as v from 'valibot';
import { readAgeHeaders, withDecodedFileKey } from '../../../agent/backup/fetch/download.ts';
import { publishSnapshot } from '../../../core/backups/publish.ts';
import type { Failure } from '../../../core/base/errors/failure.ts';
import { type DecryptionKeys, decryptAndDecompress } from '../../../core/backups/seal/unseal.ts';
import type { NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { openStore } from '../../../core/backups/store/open-store.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import type { AgentSession } from '../../../plugin/connect/agent/agent-session.ts';
import { isUnusableBackupFailure, decryptBackupFileKeys } from '../../../plugin/transfer/download-to-node.ts';
import { manifestOf } from '../../agent/backup/stored-backups.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const { signal } = new AbortController();
const folder = temporaryFolder();
let store: Store;
let identity: string;
let full: NamedBackup;
let increment: NamedBackup;
let plain: NamedBackup;

const publish = (name: string, encryptTo: readonly string[]) =>
  publishSnapshot({
    store,
    name,
    writeOptions: {},
    plain: Readable.from([Buffer.from(name)]),
    seal: { compress: 'zstd', encryptTo },
    describe: () => manifestOf(name),
    onReadBack: () => undefined,
    signer: undefined,
    alteredReason: 'backup-altered',
    signal,
  });

beforeAll(async () => {
  store = await openStore({ url: `file://${folder}` }, { onNode: false, signal });
  identity = await generateIdentity();
  const recipients = [await identityToRecipient(identity)];
  full = await publish('full', recipients);
  increment = await publish('increment', recipients);
  plain = await publish('plain', []);
  await publish('other', recipients);
});
afterAll(() => store.close());

/** The node answers each request with the header of the next file in `sent`, whichever file was asked for. */
function unwrap(links: readonly NamedBackup[], sent: string[], identities: DecryptionKeys = [identity]) {
  const session: Pick<AgentSession, 'ask'> = {
    ask: async ({ reply }) => v.parse(reply, { headers: await readAgeHeaders(store, sent.splice(0, 1), signal) }),
  };
  return decryptBackupFileKeys(links, { session, store: { name: 'main' }, identities, signal });
}

async function expectRelay(work: Promise<unknown>, reason: string): Promise<void> {
  await expect(work).rejects.toMatchObject({ reason, what: expect.stringContaining('increment') });
  expect(await work.catch((error: unknown) => isUnusableBackupFailure(error as Failure))).toBe(false);
}

test('unwraps the key of each file of a chain', async () => {
  const opened = (await unwrap([full, increment], ['full', 'increment']))
    .map(withDecodedFileKey)
    .map(({ name, key }) =>
      text(decryptAndDecompress(createReadStream(join(folder, name)), { identities: key ?? [] }).bytes),
    );
  expect(await Promise.all(opened)).toEqual(['full', 'increment']);
});

test.each([
  ["another file's header", 'other'],
  ['no header', 'plain'],
])('does not use the private key if the node sends %s', async (_what, sent) => {
  const identities = jest.fn(() => Promise.resolve([identity]));
  await expectRelay(unwrap([increment], [sent], identities), 'seal-header-differs');
  expect(identities).not.toHaveBeenCalled();
});

test('checks the later headers of a chain too', async () => {
  await expectRelay(unwrap([full, increment], ['full', 'other']), 'seal-header-differs');
});

test('relays a chain if an older version saved any of its files', async () => {
  const older = structuredClone(increment);
  delete older.manifest.stored?.headerSha256;
  await expectRelay(unwrap([full, older], ['full', 'increment']), 'seal-header-unknown');
});

test('ignores a header sent for an unencrypted file', async () => {
  expect(await unwrap([plain], ['other'])).toMatchObject([{ name: 'plain', fileKey: undefined }]);
});
