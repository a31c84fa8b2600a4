import { expect, jest, test } from '@jest/globals';
import { requestEnrollment } from '../../../agent/access/auto-enrollment/auto-enrollment.ts';
import { catchFailure } from '../../../core/base/errors/failure.ts';

test.each([
  ['its own cluster', 'ours', true],
  ['another cluster that shares the etcd and the name', 'theirs', false],
  ['any agent that can write to etcd, while its API server is down', undefined, true],
])('a new node decides correctly on the CA of %s', async (_, ownUid, isAdopted) => {
  const adopt = jest.fn();
  const withdraw = jest.fn();
  const granted = { register: { cluster: { uid: 'ours' } } };
  const mailbox = { readReply: () => ({ granted }), whyUnguarded: () => undefined, withdraw };
  const dependencies = {
    access: { adopt },
    history: { merge: () => undefined },
    clusterUid: () => ownUid,
    log: () => undefined,
  };
  const request = { request: { node: 'cp4', recipient: '' }, identity: '' };
  const failure = await catchFailure(requestEnrollment(mailbox as never, request, dependencies as never));
  expect(failure?.reason).toBe(isAdopted ? undefined : 'not-enrolled');
  expect(adopt).toHaveBeenCalledTimes(isAdopted ? 1 : 0);
  expect(withdraw).toHaveBeenCalled();
});
