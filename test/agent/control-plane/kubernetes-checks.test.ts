import { expect, test } from '@jest/globals';
import { checkKubeletResponse, isCutShort } from '../../../agent/control-plane/kubernetes-checks.ts';

const judge = (status: number, message: string) => [
  ...checkKubeletResponse({ status, body: JSON.stringify({ message }) }),
];

test.each([
  [500, 'Internal error occurred: failed calling webhook "guard": Post "https://127.0.0.1:9443/secret": EOF'],
  [400, 'admission webhook "guard" denied the request: no proxies'],
  [422, "ValidatingAdmissionPolicy 'guard' with binding 'guard' denied request: no proxies"],
])('does not blame the kubelet for %d %s', (status, message) => {
  expect(() => judge(status, message)).toThrow('an admission webhook or policy blocks');
});

test('reports a kubelet that refuses the connection', () => {
  expect(judge(503, 'error trying to reach service: connection refused')).toMatchObject([{ trouble: 'unreachable' }]);
});

test.each([
  [429, 'too many requests', true],
  [403, 'User "kube-apiserver" cannot get resource "nodes/proxy"', false],
  [400, 'admission webhook "guard" denied the request: no proxies', false],
])('a check that ends with %d %s is cut short: %s', async (status, message, expected) => {
  await expect(
    Promise.resolve()
      .then(() => judge(status, message))
      .catch(isCutShort),
  ).resolves.toBe(expected);
});
