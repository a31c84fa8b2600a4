import { expect, test } from '@jest/globals';
import { parseKnownHosts } from '../../../core/store/sftp/host-keys.ts';
import { isFileThere } from '../../../core/store/sftp/sftp-connection.ts';

test.each<[what: string, lines: string, port: number, keys: number]>([
  ['its port', '[nas]:2222 ssh-ed25519 AAAA', 2222, 1],
  ['the bare host, as a fallback for any port', 'nas ssh-ed25519 AAAA', 2222, 1],
  ['both, and the port entry wins', 'nas ssh-ed25519 AAAA\nnas ssh-rsa BBBB\n[nas]:2222 ssh-ed25519 CCCC', 2222, 1],
  ['another port', '[nas]:2222 ssh-ed25519 AAAA', 22, 0],
])('matches known_hosts entries: %s', (_what, lines, port, keys) => {
  expect(parseKnownHosts(lines, 'nas', port)).toHaveLength(keys);
});

test.each<[mode: number | undefined, longName: string, expected: boolean]>([
  [0o100600, '-rw------- 1 u g 7 Nov 21 backup.db', true],
  [0o040700, 'drwx------ 1 u g 7 Nov 21 folder', false],
  [0o120777, '', false],
  // Servers that report only the permissions, or no mode.
  [0o600, '-rw------- 1 u g 7 Nov 21 backup.db', true],
  [0o700, 'drwx------ 1 u g 7 Nov 21 folder', false],
  [undefined, '', true],
])('whether an entry with mode %s and long name %j is a file: %s', (mode, longName, expected) => {
  expect(isFileThere({ mode }, longName)).toBe(expected);
});
