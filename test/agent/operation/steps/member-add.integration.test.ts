/** Tests that the member list is saved atomically before a member is added, because undo depends on it. */
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, watch, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { memberAddStep } from '../../../../agent/operation/steps/member-add.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { realEtcd, startEtcd, type RunningEtcd } from '../../etcd-tools/real-etcd.ts';

let work = '';
let etcd: RunningEtcd;
beforeEach(async () => {
  work = temporaryFolder();
  const { folder } = await realEtcd('3.5');
  const argv = [join(folder, 'etcd')];
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  etcd = await startEtcd({ argv, folder, dataDirectory: join(work, 'data'), name: 'n1', peerUrl });
  mkdirSync(join(work, 'operation'));
}, 60_000);
afterEach(async () => etcd[Symbol.asyncDispose]());

const step: StepOfKind<'member-add'> = {
  kind: 'member-add',
  name: 'n2',
  peerUrls: ['http://127.0.0.1:2'],
  asLearner: true,
};

test('adds a member and removes it on undo, saving the previous member list atomically despite a leftover partial file', async () => {
  const folder = join(work, 'operation');
  const context = {
    node: 'n1',
    operation: 'a-test1',
    folder,
    signal: new AbortController().signal,
    progress: () => undefined,
    etcd: () => Promise.resolve({ url: etcd.clientUrl, credentials: {} }),
  } as unknown as ConnectedStepContext;
  const note = `before-${Buffer.from(step.peerUrls.join()).toString('hex')}.json`;
  writeFileSync(join(folder, `.${note}.part`), '["half');
  const members = () => etcd.ctl('member', 'list').trim().split('\n').length;
  const written: string[] = [];
  const watching = watch(folder, (event, name) => written.push(`${event} ${name ?? ''}`));
  await memberAddStep.apply(step, context);
  expect(members()).toBe(2);
  expect(readdirSync(folder)).toEqual([note]);
  expect(JSON.parse(readFileSync(join(folder, note), 'utf8'))).toHaveLength(1);
  // Once this file's event arrives, all earlier events have arrived too.
  writeFileSync(join(folder, 'end'), '');
  while (!written.includes('rename end')) await once(watching, 'change');
  watching.close();
  expect(written.filter((each) => each.endsWith(` ${note}`))).toEqual([`rename ${note}`]);

  await memberAddStep.apply(step, context);
  await memberAddStep.undo(step, context);
  expect(members()).toBe(1);
}, 60_000);
