/** Kills the exchange of a node's configuration at every change to the disk, then resumes or undoes it. */
import { afterAll, expect, jest, test } from '@jest/globals';
import { existsSync, globSync, lstatSync, mkdtempSync, readFileSync, readlinkSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { Killed, stoppable } from './stoppable-files.ts';

const stop = stoppable();
jest.unstable_mockModule('../../../../agent/operation/steps/restart-kubelet.ts', () => ({
  restartKubeletStep: { apply: () => Promise.resolve() },
}));
const { HostFilesystem } = await import('../../../../agent/host/fs/root.ts');
const { exchangeConfigurationStep } = await import('../../../../agent/operation/steps/exchange-configuration.ts');

const work = mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'configuration-'));
afterAll(() => rmSync(work, { recursive: true }));
const at = (path: string) => join(work, 'root', path);
const context = {
  root: new HostFilesystem(at('')),
  folder: at('operation'),
  run: () => Promise.resolve(''),
  progress: () => undefined,
} as unknown as StepContext;

const before = {
  'ca.key': 'old key',
  'current.pem': '-> /k/dated.pem',
  'dated.pem': 'old pem',
  'etcd.yaml': 'old pod',
};
const after = {
  'admin.conf': 'new admin',
  'ca.key': 'new key',
  'current.pem': '-> /k/new.pem',
  'dated.pem': 'old pem',
};
const step: StepOfKind<'exchange-configuration'> = {
  kind: 'exchange-configuration',
  file: 'configuration.json',
  pods: [],
  kubelet: 'stopped',
  files: ['etcd.yaml', 'ca.key', 'current.pem', 'admin.conf'].map((name) => ({
    path: `/k/${name}`,
    aside: `/aside/${name}`,
    existed: name in before,
  })),
};

function setUp(): void {
  stop.after = Infinity;
  rmSync(at(''), { recursive: true, force: true });
  for (const [name, text] of Object.entries(before)) {
    if (text.startsWith('-> ')) symlinkSync(text.slice(3), at(`k/${name}`));
    else putFile(at(`k/${name}`), text);
  }
  const file = (text: string) => ({ base64: btoa(text), mode: 0o600 });
  const contents = {
    '/k/ca.key': file('new key'),
    '/k/admin.conf': file('new admin'),
    '/k/current.pem': { linksTo: '/k/new.pem' },
  };
  putFile(at('operation/configuration.json'), JSON.stringify(contents));
}

function filesIn(folder: string): Record<string, string> {
  const read = (path: string) =>
    lstatSync(path).isSymbolicLink() ? `-> ${readlinkSync(path)}` : readFileSync(path, 'utf8');
  const names = globSync('*.{key,pem,yaml,conf,undone,edited}', { cwd: at(folder) });
  return Object.fromEntries(names.map((name) => [name, read(at(`${folder}/${name}`))]));
}

/** @returns whether it was killed before it had finished. */
async function killAfter(changes: number, run: () => Promise<unknown>): Promise<boolean> {
  [stop.done, stop.after] = [[], changes];
  const error = await run().then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  stop.after = Infinity;
  if (error !== undefined && stop.done.length < changes && !(error instanceof Killed)) throw error as Error;
  return error !== undefined;
}

const apply = () => exchangeConfigurationStep.apply(step, context);
const undo = () => exchangeConfigurationStep.undo(step, context);

test.each([
  ['resumed', apply, after],
  ['undone', undo, before],
] as const)('can be %s after a kill at any point', async (_, goOn, expected) => {
  let changes = 0;
  for (let wasKilled = true; wasKilled; changes++) {
    setUp();
    wasKilled = await killAfter(changes, apply);
    await goOn();
    expect(filesIn('k')).toEqual(expected);
    expect(Object.values({ ...filesIn('k'), ...filesIn('aside') }).concat(Object.values(filesIn('k')))).toContain(
      'old key',
    );
  }
  expect(changes).toBeGreaterThan(8);
});

test('finishes an undo that was killed, and keeps the new key too', async () => {
  for (let [changes, wasKilled] = [0, true]; wasKilled; changes++) {
    setUp();
    await apply();
    wasKilled = await killAfter(changes, undo);
    await undo();
    expect(filesIn('k')).toEqual(before);
    expect(filesIn('aside')['ca.key.undone']).toBe('new key');
  }
});

test('overwrites neither the original nor a file that has appeared since the plan', async () => {
  setUp();
  putFile(at('k/admin.conf'), 'copied by hand');
  await apply();
  putFile(at('k/ca.key'), 'edited by hand');
  await apply();
  expect(filesIn('aside')).toMatchObject({
    'admin.conf.edited': 'copied by hand',
    'ca.key': 'old key',
    'ca.key.edited': 'edited by hand',
  });
});

test('leaves a manifest aside if its etcd is not safe to start', async () => {
  setUp();
  await apply();
  const files = step.files.map((file) => ({ ...file, staysAside: file.path.endsWith('.yaml') }));
  await exchangeConfigurationStep.undo({ ...step, files }, context);
  expect([filesIn('k')['etcd.yaml'], filesIn('aside')['etcd.yaml']]).toEqual([undefined, 'old pod']);
});
