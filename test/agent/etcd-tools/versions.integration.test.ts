import { execFileSync } from 'node:child_process';
import { dirname, join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { readToolVersion } from '../../../agent/etcd-tools/tool-version.ts';
import { toolSuitability, type ToolProgram } from '../../../agent/etcd-tools/find-tool.ts';
import { compareVersions, parseVersion } from '../../../core/base/versions/etcd-versions.ts';
import { etcdBinaries } from '../../lab/etcd-packages.ts';
import { etcdVersions } from '../../lab/where.ts';

const bumps = { isSuitable: true, canBump: true };
const plain = { isSuitable: true, canBump: false };
const refused = (why: RegExp) => ({ isSuitable: false, why: expect.stringMatching(why) });

test.each<[string, ToolProgram, string, string, boolean, ReturnType<typeof refused> | typeof bumps]>([
  // title, program, tool version, etcd version, whether a revision bump is needed, verdict
  ['accepts a restore tool of the same version', 'etcdutl', '3.5.16', '3.5.16', true, bumps],
  ['accepts a restore tool of a later patch release', 'etcdutl', '3.5.10', '3.5.4', true, bumps],
  ['accepts a tool without --bump-revision if no bump is needed', 'etcdutl', '3.5.9', '3.5.16', false, plain],
  [
    'refuses a tool without --bump-revision if a bump is needed',
    'etcdutl',
    '3.5.9',
    '3.5.16',
    true,
    refused(/3\.5\.9: it cannot bump/),
  ],
  ['accepts a restore tool of an earlier patch release', 'etcdutl', '3.6.0', '3.6.6', true, bumps],
  ['accepts a restore tool of a later patch release', 'etcdutl', '3.7.1', '3.7.0', true, bumps],
  ['refuses a restore tool of a newer minor version', 'etcdutl', '3.6.6', '3.5.30', false, refused(/3\.6\.6: newer/)],
  ['refuses a restore tool of an older minor version', 'etcdutl', '3.5.30', '3.6.6', false, refused(/3\.5\.30: older/)],
  ['refuses a restore tool of a newer major version', 'etcdutl', '4.5.16', '3.5.16', false, refused(/newer/)],
  ['accepts etcdctl as the restore tool before 3.6', 'etcdctl', '3.5.16', '3.5.16', true, bumps],
  [
    'refuses a tool without --bump-revision if a bump is needed',
    'etcdctl',
    '3.5.9',
    '3.5.9',
    true,
    refused(/cannot bump/),
  ],
  ['accepts the first 3.4 release with --bump-revision', 'etcdctl', '3.4.27', '3.4.3', true, bumps],
  ['accepts a tool without --bump-revision if no bump is needed', 'etcdctl', '3.4.26', '3.4.30', false, plain],
  [
    'refuses a tool without --bump-revision if a bump is needed',
    'etcdctl',
    '3.4.26',
    '3.4.26',
    true,
    refused(/cannot bump/),
  ],
  ['accepts etcdctl as the restore tool before 3.6', 'etcdctl', '3.3.10', '3.3.10', false, plain],
  [
    "refuses etcdctl from 3.6 on, because it can't restore snapshots",
    'etcdctl',
    '3.6.0',
    '3.6.0',
    false,
    refused(/cannot restore snapshots since 3\.6/),
  ],
  ['refuses a restore tool of an older minor version', 'etcdctl', '3.4.27', '3.5.0', false, refused(/older/)],
  ['ignores vendor suffixes in versions', 'etcdutl', '3.5.9-k3s1', 'v3.5.4+git', false, plain],
  [
    "refuses a restore tool whose version can't be parsed",
    'etcdutl',
    'unknown',
    '3.5.16',
    false,
    refused(/"unknown", which is not a version/),
  ],
  [
    "refuses any restore tool if etcd's version is unknown",
    'etcdutl',
    '3.5.16',
    '',
    false,
    refused(/"", which is not a version/),
  ],
])('%s (%s %s for etcd %j)', (_what, program, toolVersion, serverVersion, needsBump, expected) => {
  expect(toolSuitability({ program, toolVersion, serverVersion, needsBump })).toEqual(expected);
});

const version = fc.tuple(fc.nat(4), fc.nat(12), fc.nat(60)).map((numbers) => numbers.join('.'));
const program = fc.constantFrom<ToolProgram>('etcdutl', 'etcdctl');

test("never accepts a tool of another minor version, or one that can't bump revisions when that is needed", () => {
  fc.assert(
    fc.property(program, version, version, fc.boolean(), (which, toolVersion, serverVersion, needsBump) => {
      const verdict = toolSuitability({ program: which, toolVersion, serverVersion, needsBump });
      if (!verdict.isSuitable) return;
      expect(toolVersion.replace(/\.\d+$/, '')).toBe(serverVersion.replace(/\.\d+$/, ''));
      if (needsBump) expect(verdict.canBump).toBe(true);
    }),
  );
});

test('compares versions numerically', () => {
  const parsed = ['3.4.27', '3.5.9', '3.5.10', '3.10.0', '4.0.0'].map((text) => parseVersion(text));
  const sorted = parsed.toReversed().sort((a, b) => (a && b ? compareVersions(a, b) : 0));
  expect(sorted).toEqual(parsed);
  expect(['3.5', '3.5.x', '3.5.1.2', 'etcd 3.5.1'].map(parseVersion)).toEqual(Array(4).fill(undefined));
});

describe.each(etcdVersions)('etcd %s', (suite) => {
  test('has --bump-revision in exactly the tools that our version table says, according to their --help', async () => {
    const { binaries } = await etcdBinaries(suite);
    const folder = dirname(binaries[0] ?? '');
    const programs = binaries.map((path) => path.slice(folder.length + 1)).filter((name) => name !== 'etcd');
    expect(programs).toEqual(suite === '3.4' ? ['etcdctl'] : ['etcdctl', 'etcdutl']);
    for (const which of programs as ToolProgram[]) {
      const path = join(folder, which);
      const answer = await readToolVersion([path, 'version']);
      if ('why' in answer) throw new Error(answer.why);
      const help = execFileSync(path, ['snapshot', 'restore', '--help'], { env: { ETCDCTL_API: '3' } }).toString();
      const verdict = toolSuitability({
        program: which,
        toolVersion: answer.version,
        serverVersion: answer.version,
        needsBump: false,
      });
      expect(verdict).toEqual({ isSuitable: true, canBump: help.includes('--bump-revision') });
    }
  }, 60_000);
});
