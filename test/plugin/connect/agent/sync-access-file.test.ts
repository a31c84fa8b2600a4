import { chmodSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from '@jest/globals';
import type { NetworkAccessFile } from '../../../../plugin/connect/agent/access-file-format.ts';
import { syncAccessFile, mergeReportedNodes } from '../../../../plugin/connect/agent/sync-access-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

/** Parses a node's name, addresses and port, such as `cp1 10.0.0.11,10.9.9.1 2378`. */
const place = (line: string) => {
  const [name = '', addresses = '', port = '2378'] = line.split(' ');
  return { name, addresses: addresses.split(',').filter(Boolean), port: Number(port) };
};
const places = (text: string) => text.split('; ').filter(Boolean).map(place);

test.each<[string, string, string, string | undefined]>([
  ['stays the same if the agents report nothing new', 'cp1 a; cp2 b', 'cp1 a; cp2 b', undefined],
  ["keeps an external address that the agents don't know", 'cp1 a,outer', 'cp1 a', undefined],
  ['stays the same if only the order of the addresses differs', 'cp1 a,b', 'cp1 b,a', undefined],
  ["gets a moved node's new address, ahead of the old address", 'cp1 a; cp2 b', 'cp1 a; cp2 c', 'cp1 a; cp2 c,b'],
  ["gets a node's new port", 'cp1 a', 'cp1 a 2390', 'cp1 a 2390'],
  ['gains a node that has joined', 'cp1 a', 'cp1 a; cp2 b', 'cp1 a; cp2 b'],
  ['drops a node that has left', 'cp1 a; cp2 b', 'cp1 a', 'cp1 a'],
  ['stays the same if the agents report no nodes', 'cp1 a', '', undefined],
])("the access file's node list %s", (_, known, told, expected) => {
  expect(mergeReportedNodes(places(known), places(told))).toEqual(
    expected === undefined ? undefined : places(expected),
  );
});

test('keeps at most 16 addresses per node', () => {
  const known = [{ name: 'cp1', addresses: Array.from({ length: 16 }, (_, index) => `old${index}`), port: 2378 }];
  const [node] = mergeReportedNodes(known, places('cp1 new')) ?? [];
  expect(node?.addresses).toHaveLength(16);
  expect(node?.addresses[0]).toBe('new');
});

describe('the access file', () => {
  let directory: string;
  let path: string;
  const access: NetworkAccessFile = {
    formatVersion: 1,
    cluster: { name: 'prod', apiServers: [] },
    nodes: places('cp1 a'),
    holder: 'anna',
    issuedAt: '',
    expiresAt: '',
    authority: '-----BEGIN A',
    certificate: '-----BEGIN C\n',
    key: '-----BEGIN K',
  };
  const nodesIn = (file: string) => (JSON.parse(readFileSync(file, 'utf8')) as NetworkAccessFile).nodes;
  const follow = () => syncAccessFile(path, access, { agentAddresses: places('cp1 b') });
  beforeEach(() => {
    directory = temporaryFolder();
    path = join(directory, 'prod.json');
    writeFileSync(path, `${JSON.stringify(access, null, 2)}\n`, { mode: 0o600 });
  });

  test('is replaced with mode 0600, leaving no temporary file', async () => {
    await follow();
    expect(nodesIn(path)).toEqual(places('cp1 b,a'));
    expect(statSync(path).mode & 0o777).toBe(0o600);
    expect(readdirSync(directory)).toEqual(['prod.json']);
  });

  test('gets the stores that the agents report, even if no node has moved', async () => {
    const stores = [{ name: 'offsite', version: 2, url: 's3://backups/prod' }];
    await syncAccessFile(path, access, { agentAddresses: places('cp1 a'), stores });
    const file = JSON.parse(readFileSync(path, 'utf8')) as NetworkAccessFile;
    expect(file).toEqual({ ...access, stores });
    expect(statSync(path).mode & 0o777).toBe(0o600);
  });

  test.each<[string, () => void]>([
    ['the file is read-only', () => chmodSync(path, 0o400)],
    [
      'the certificate in the file has changed in the meantime',
      () => writeFileSync(path, JSON.stringify({ ...access, certificate: 'C2' })),
    ],
    [
      'the file is a symlink',
      () => {
        rmSync(path);
        writeFileSync(join(directory, 'kept'), JSON.stringify(access));
        symlinkSync('kept', path);
      },
    ],
  ])('is not rewritten if %s', async (_, make) => {
    make();
    const before = readFileSync(path, 'utf8');
    await follow();
    expect(readFileSync(path, 'utf8')).toBe(before);
  });

  test('causes no error if it cannot be written', async () => {
    rmSync(path);
    await expect(follow()).resolves.toBe(false);
  });
});
