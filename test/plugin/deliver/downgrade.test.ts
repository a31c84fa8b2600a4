import { expect, test } from '@jest/globals';
import { catchFailure } from '../../../core/failure.ts';
import { programBuild, programVersion } from '../../../core/version.ts';
import { confirmDowngrade } from '../../../plugin/deliver/downgrade.ts';
import { openScreen } from '../report/screen.ts';

const { signal } = new AbortController();
const newer = [
  { node: 'cp1', build: programBuild },
  { node: 'cp2', build: `${programVersion}+1000.abc` },
];

test.each([undefined, '0.0.1', programVersion, programBuild])('replaces the build %s without a word', async (build) => {
  const { terminal, written } = openScreen();
  await confirmDowngrade([{ node: 'cp1', build }], {}, { terminal, signal });
  expect(written.stderr).toBe('');
});

test('refuses a downgrade without a terminal, even with --yes', async () => {
  const flags = { yes: true, clusterName: 'demo', dryRun: false };
  await expect(confirmDowngrade(newer, flags, { ...openScreen(), signal })).rejects.toMatchObject({
    exit: 5,
    why: `this plugin is ${programBuild}, but cp2 has ${programVersion}+1000.abc`,
  });
});

test.each([{ allowDowngrade: true }, { dryRun: true }])('only warns with %j', async (flags) => {
  const { terminal, written } = openScreen();
  await confirmDowngrade(newer, flags, { terminal, signal });
  expect(written.stderr).toMatch(/^warning: .*cp2 has/);
});

test.each([
  ['y', true],
  ['n', false],
  ['', false],
])('the answer "%s" allows the downgrade: %s', async (answer, isAllowed) => {
  const { terminal } = openScreen({ terminals: ['stdin', 'stdout', 'stderr'] });
  const outcome = catchFailure(confirmDowngrade(newer, {}, { terminal, signal }));
  terminal.input.unshift(`${answer}\n`);
  expect((await outcome) === undefined).toBe(isAllowed);
});
