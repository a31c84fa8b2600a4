import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { setConfigFileOptions } from '../../../agent/config-files/edit-config-file.ts';
import { parseManifest } from '../../../agent/config-files/static-manifest.ts';
import { editFileWithBackup, restoreOriginal } from '../../../agent/control/edit-file.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { readConfigFromInvocation } from '../../../agent/setups/read-invocation.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const config = '# Zürich\r\nname: cp1\r\ndata-dir: /data\r\ninitial-cluster-state: new\r\n';
const file = '/etcd.yml';

let folder: string;
beforeEach(() => void (folder = temporaryFolder()));

describe.each<[string, (text: string) => Buffer]>([
  ['UTF-16LE', (text) => Buffer.from(`\uFEFF${text}`, 'utf16le')],
  ['UTF-16BE', (text) => Buffer.from(`\uFEFF${text}`, 'utf16le').swap16()],
  ['UTF-8 with a byte-order mark', (text) => Buffer.from(`\uFEFF${text}`)],
])('with host files encoded as %s,', (_, encode) => {
  test("reads etcd's configuration file", async () => {
    await writeFile(join(folder, file), encode(config));
    const { etcd } = await readConfigFromInvocation({
      root: new HostFilesystem(folder),
      source: 'etcd.service',
      invocation: { kind: 'etcd', words: [`--config-file=${file}`], environment: {} },
      hostPath: (path) => path,
    });
    expect(etcd).toMatchObject({ name: 'cp1', dataDir: '/data' });
  });

  test('an edit keeps the encoding, and undoing it restores the original bytes', async () => {
    await writeFile(join(folder, file), encode(config));
    const root = new HostFilesystem(folder);
    const edited = { file, aside: '/aside/etcd.yml' };
    const options = new Map([['initial-cluster-state', 'existing']]);
    await editFileWithBackup(edited, (text) => setConfigFileOptions(text, options, file), root);
    expect(await readFile(join(folder, file))).toEqual(encode(config.replace('new', 'existing')));
    await restoreOriginal(edited, root);
    expect(await readFile(join(folder, file))).toEqual(encode(config));
  });

  test('reads a static manifest', () => {
    const manifest = 'kind: Pod\r\nmetadata: {name: etcd}\r\nspec: {containers: []}\r\n';
    expect(parseManifest(encode(manifest), 'etcd.yaml')?.metadata.name).toBe('etcd');
  });
});
