/**
 * A survivor's log may end with entries that it doesn't know to be committed, including the last acknowledged write.
 * Recovery by restore must keep them too.
 */
import { afterEach, expect } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { testEach } from '../../support/local/tier.ts';

let scene: Scene;
afterEach(() => scene.close());

/** @returns whether the write was acknowledged. */
async function put(key: string): Promise<boolean> {
  const body = JSON.stringify({ key: Buffer.from(key).toString('base64') });
  const signal = AbortSignal.timeout(2_000);
  return await fetch(`${scene.cluster.member('n1').clientUrl}/v3/kv/put`, { method: 'POST', body, signal }).then(
    (reply) => reply.ok,
    () => false,
  );
}

testEach(['3.5', '3.4'], ['3.5'])(
  '--method restore reports and keeps the uncommitted log entries of a running etcd %s',
  async (version) => {
    scene = await Scene.open({ version });
    // Entries that a leader appends just after losing its followers stay above its commit index.
    expectCode(await scene.plugin('member', 'move-leader', 'n1'), 0);
    const acknowledged: string[] = [];
    const enough = new AbortController();
    const writing = (async () => {
      for (let at = 0; !enough.signal.aborted; at += 1) if (await put(`/load/${at}`)) acknowledged.push(`/load/${at}`);
    })();
    while (acknowledged.length < 20) await sleep(20);
    for (const name of ['n2', 'n3']) await scene.cluster.killAgent(name);
    for (const name of ['n2', 'n3']) await scene.cluster.killEtcd(name);
    enough.abort();
    await writing;
    const ran = expectCode(await scene.plugin('recover', '--method', 'restore', '--dead', 'n2,n3', ...consent), 0);
    expect(ran.stderr).toMatch(/n1 holds \d+ entr\S+ in its log that may not be committed: (?:it is|they are) kept/);
    const keys = scene.keysOn('n1');
    expect(keys).toEqual(expect.arrayContaining(acknowledged));
    expect(keys.length).toBeGreaterThan(acknowledged.length);
  },
  240_000,
);
