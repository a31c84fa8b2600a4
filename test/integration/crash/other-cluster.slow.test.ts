/**
 * A cluster restored from another cluster's snapshot takes on that cluster's identity, for all agents and access files.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { consent, Scene } from './scene.ts';

const first = 'aaaaaaaa-0000-4000-8000-000000000001';
const other = 'bbbbbbbb-0000-4000-8000-000000000002';

let scene: Scene;

beforeAll(async () => {
  scene = await Scene.open({ members: 1 });
}, 60_000);
afterAll(() => scene.close());

const restore = async (name: string, ...flags: string[]) => {
  const ran = await scene.plugin('restore', `${name}.db`, ...consent, ...flags);
  const stored = scene.etcdctl('n1', 'get', '/registry/namespaces/kube-system');
  return {
    code: ran.code,
    uid: /"uid":"([^"]+)/.exec(stored)?.[1],
    reason: /another cluster|is from this cluster(?=, not from)/.exec(ran.stderr)?.[0],
  };
};

/**
 * Saves a snapshot whose kube-system namespace has the given UID. The object is stored as JSON rather than protobuf.
 */
async function savedAs(name: string, uid: string): Promise<void> {
  const namespace = { kind: 'Namespace', apiVersion: 'v1', metadata: { name: 'kube-system', uid } };
  scene.etcdctl('n1', 'put', '/registry/namespaces/kube-system', JSON.stringify(namespace));
  expect(await scene.plugin('snapshot', 'save', `${name}.db`)).toMatchObject({ code: 0 });
}

test("restoring another cluster's snapshot gives this cluster the other cluster's identity", async () => {
  await savedAs('first', first);
  await savedAs('other', other);
  expect(await restore('first')).toEqual({ code: 0, uid: first, reason: undefined });
  expect(await restore('other')).toEqual({ code: 5, uid: first, reason: 'another cluster' });
  const plan = await scene.plugin('restore', 'other.db', '--different-cluster', other, '--dry-run');
  expect(plan.stdout).toMatch(/Loses: +the other cluster that etcd serves now/);
  expect(await restore('other', '--different-cluster', other)).toEqual({ code: 0, uid: other, reason: undefined });
  expect(await restore('other', '--different-cluster', other)).toEqual({
    code: 5,
    uid: other,
    reason: 'is from this cluster',
  });
  expect(await restore('other')).toEqual({ code: 0, uid: other, reason: undefined });
  expect(await restore('first')).toEqual({ code: 5, uid: other, reason: 'another cluster' });
}, 120_000);
