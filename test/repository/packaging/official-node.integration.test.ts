/** Runs hack/official-node against a folder laid out like nodejs.org, signed with a key made for the test. */
import { execFileSync, spawnSync } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, test } from '@jest/globals';
import { installPackages } from '../../lab/packages.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const [release, output] = [join(work, 'v24.0.0'), join(work, 'output')];
const shell = (script: string) =>
  execFileSync('bash', ['-ec', script], { cwd: work, env: { ...process.env, GNUPGHOME: work }, stdio: 'pipe' });

const pack = (content: string) =>
  shell(`mkdir -p node-v24.0.0-{linux-x64/bin,win-x64}
    printf '${content} for Linux' > node-v24.0.0-linux-x64/bin/node
    printf '${content} for Windows' > node-v24.0.0-win-x64/node.exe
    tar -czf v24.0.0/node-v24.0.0-linux-x64.tar.gz node-v24.0.0-linux-x64
    zip -qr v24.0.0/node-v24.0.0-win-x64.zip node-v24.0.0-win-x64`);
const sign = (key: string) =>
  shell(`cd v24.0.0; sha256sum node-* | gpg --local-user ${key} --clearsign > SHASUMS256.txt.asc`);

function download() {
  return spawnSync(
    join(import.meta.dirname, '../../../hack/official-node'),
    ['24.0.0', output, 'linux-x64', 'win-x64'],
    { env: { ...process.env, NODE_DIST: `file://${work}`, NODE_KEYRING: `file://${work}/keyring` }, encoding: 'utf8' },
  );
}

beforeAll(async () => {
  await installPackages(['gpg', 'gpg-agent', 'gpgv', 'curl', 'zip', 'unzip']);
  shell(`for name in releaser stranger; do gpg --batch --passphrase '' --quick-generate-key $name ed25519; done
    gpg --export releaser > keyring`);
}, 180_000);
beforeEach(() => {
  for (const folder of [release, output]) rmSync(folder, { recursive: true, force: true });
  mkdirSync(release);
  pack('Node.js');
  sign('releaser');
});
afterAll(() => void shell('gpgconf --kill gpg-agent'));

test('unpacks builds that match the signed checksums', () => {
  expect(download().status).toBe(0);
  expect(readFileSync(join(output, 'linux-x64'), 'utf8')).toBe('Node.js for Linux');
  expect(readFileSync(join(output, 'win-x64'), 'utf8')).toBe('Node.js for Windows');
});

test.each([
  { fault: 'a replaced archive', says: 'does not match the signed checksums', cause: () => pack('Malware') },
  { fault: 'a signature by an unknown key', says: 'not signed by a release key', cause: () => sign('stranger') },
  {
    fault: 'a checksum added after the signature',
    says: 'does not match the signed checksums',
    cause: () => {
      pack('Malware');
      appendFileSync(join(release, 'SHASUMS256.txt.asc'), shell('cd v24.0.0; sha256sum node-*'));
    },
  },
  {
    fault: 'unsigned checksums',
    says: 'not signed by a release key',
    cause: () => writeFileSync(join(release, 'SHASUMS256.txt.asc'), shell('cd v24.0.0; sha256sum node-*')),
  },
  { fault: 'a missing build', says: 'cannot download', cause: () => rmSync(join(release, 'node-v24.0.0-win-x64.zip')) },
])('refuses $fault and writes nothing', ({ says, cause }) => {
  cause();
  expect(download()).toMatchObject({ status: 1, stderr: expect.stringContaining(says) });
  expect(existsSync(output)).toBe(false);
});
