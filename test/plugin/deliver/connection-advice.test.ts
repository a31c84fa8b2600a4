import { expect, test } from '@jest/globals';
import { remoteExitFailure } from '../../../plugin/connect/agent/link-failure.ts';
import { apiFailure } from '../../../plugin/connect/kubeconfig/api-failure.ts';
import { connectionAdvice } from '../../../plugin/deliver/machines/connection-advice.ts';

test.each([
  ['ECONNREFUSED', /--ssh \S+@10\.0\.0\.11\n/],
  ['EHOSTUNREACH', /^nothing answers at 10\.0\.0\.11[^]*--ssh \S+@NODE\n/],
  ['ETIMEDOUT', /--ssh \S+@NODE\n/],
])("suggests SSH to the API server's address only if a machine answers there: %s", async (code, advice) => {
  const url = 'https://10.0.0.11:6443';
  const failure = apiFailure(Object.assign(new Error(code), { code }), 'list the nodes', url);
  expect(String(await connectionAdvice({ url, failure }))).toMatch(advice);
});

test("doesn't say that a pod runs if Kubernetes can't start it", () => {
  const status = JSON.stringify({ message: 'unable to upgrade connection: container not found ("agent")' });
  expect(remoteExitFailure(status, '', 'cp1', 'ImagePullBackOff').message).toBe(
    "cp1: the agent's pod is not ready: ImagePullBackOff",
  );
  expect(remoteExitFailure('', 'connect ENOENT', 'cp1').what).toContain('pod runs');
});
