import { join } from 'node:path';
import { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { readConfiguration } from '../../../agent/configuration.ts';
import { NodeOperationService } from '../../../agent/operation/operations.ts';
import { planWith, snapshot, step } from '../../plugin/operation/harmless-plans.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

test("a new agent begins no step until its attempt to copy etcd's programs has ended", async () => {
  await using scratch = await scratchRoot({});
  const search = Promise.withResolvers<undefined>();
  const fail = () => search.promise.then(() => Promise.reject(new Error('there is no etcd')));
  const operations = new NodeOperationService({
    configuration: readConfiguration({
      NODE_NAME: 'n1',
      KUBECTL_ETCD_STATE: join(scratch.folder, 'state'),
      KUBECTL_ETCD_HOST_ROOT: scratch.folder,
    }),
    recordCluster: fail,
    log: () => undefined,
    etcd: { find: fail, endpoint: fail, process: fail, logs: () => [] as never },
    requestPeer: () => Readable.from([Buffer.from(snapshot)]),
    fences: {
      isEnrolled: () => false,
      all: () => [],
      ownFences: () => [],
      put: fail,
      disown: fail,
      onEnrollment: () => undefined,
      onChange: () => undefined,
    },
  });
  const plan = planWith('r-2222', 'a!: n1');
  await operations.store.begin(plan);
  const started = operations.run(AbortSignal.abort());
  const events = Array.fromAsync(operations.runner.run(plan.id, step('a', 'n1'), 'do'));
  await sleep(300);
  const { journal } = await operations.store.read(plan.id);
  search.resolve(undefined);
  await started;
  expect((await events).at(-1)).toMatchObject({ event: 'done' });
  expect(journal).toEqual([]);
});
