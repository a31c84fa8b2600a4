import { appendFile, mkdir, readFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { messageOf } from '../../../../core/failure.ts';
import {
  hostKeyFingerprint,
  keyTypeOf,
  parseKnownHosts,
  verifyHostKey,
  type KnownHostKey,
} from '../../../../core/store/sftp/host-keys.ts';
import { hostKeyFailure } from '../failures.ts';
import type { Prompter } from '../prompter.ts';
import type { SshSettings } from '../settings.ts';

export async function loadKnownHostKeys({ knownHostsFiles, knownAs }: SshSettings): Promise<KnownHostKey[]> {
  const texts = await Promise.all(knownHostsFiles.map((file) => readFile(file, 'utf8').catch(() => '')));
  const [, host = knownAs, port = '22'] = /^\[(.+)\]:(\d+)$/.exec(knownAs) ?? [];
  return texts.flatMap((text) => parseKnownHosts(text, host, Number(port)));
}

/**
 * Checks the host key against known_hosts. Like ssh, prompts for an unknown key and adds it.
 * @throws {Failure} `ssh-host-key`, exit code 5, before anything is sent.
 */
export async function checkHostKey(
  settings: SshSettings,
  known: readonly KnownHostKey[],
  key: Buffer,
  people: Prompter,
): Promise<void> {
  const { host, knownAs, knownHostsFiles, onUnknownHost } = settings;
  const shown = `${keyTypeOf(key)} ${hostKeyFingerprint(key)}`;
  const [file = ''] = knownHostsFiles;
  const state = verifyHostKey(known, key);
  if (state === 'known') return;
  const question = `The host key of ${host} is not known yet: ${shown}\nIs it correct? Type yes to continue: `;
  const isAccepted =
    state === 'unknown' &&
    (onUnknownHost === 'accept' || (onUnknownHost === 'ask' && (await people.agreeTo(question))));
  if (!isAccepted) throw hostKeyFailure(settings, state, `the server presents ${shown}`);
  await recordHostKey(file, `${knownAs} ${keyTypeOf(key)} ${key.toString('base64')}\n`).catch((thrown: unknown) =>
    people.note(`warning: cannot write the host key of ${host} to ${file}: ${messageOf(thrown)}`),
  );
}

async function recordHostKey(file: string, line: string): Promise<void> {
  await mkdir(dirname(file), { recursive: true, mode: 0o700 });
  const text = await readFile(file, 'utf8').catch(() => '');
  await appendFile(file, text === '' || text.endsWith('\n') ? line : `\n${line}`, { mode: 0o600 });
}
