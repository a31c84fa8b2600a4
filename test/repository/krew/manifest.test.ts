import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { parse } from 'yaml';
import { manifestProblems } from '../../../krew/manifest-rules.ts';
import { manifestFor } from '../../../krew/manifest.ts';
import { platforms } from '../../../packaging/platforms.cjs';

const template = await readFile(join(import.meta.dirname, '../../../krew/etcd.yaml'), 'utf8');
const archives = platforms.map((platform, index) => ({ platform, sha256: `${index + 1}`.repeat(64) }));
const onWindows = archives.filter(({ platform }) => platform.os === 'windows');
const forKrew = archives.filter((archive) => !onWindows.includes(archive));

test.each([
  ['all platforms', archives, forKrew] as const,
  ...forKrew.map((one) => [`only ${one.platform.os}-${one.platform.arch}`, [one], [one]] as const),
])('the manifest for %s is valid, and has the checksum of each archive', (_title, built, listed) => {
  const manifest: unknown = parse(manifestFor(template, built) ?? '');
  expect(manifestProblems('etcd.yaml', manifest)).toEqual([]);
  expect(manifest).toMatchObject({
    spec: {
      platforms: listed.map(({ platform: { os, arch }, sha256 }) => ({
        selector: { matchLabels: { os, arch } },
        uri: expect.stringContaining(`_${os}_${arch}.tar.gz`),
        sha256,
      })),
    },
  });
});

test('there is no manifest if only Windows is packaged', () => {
  expect(manifestFor(template, onWindows)).toBeUndefined();
});

test('refuses to write a manifest that krew would reject', () => {
  expect(() => manifestFor(template.replace('kind: Plugin', 'kind: Pod'), archives)).toThrow('krew would refuse');
});
