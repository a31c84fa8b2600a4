/** @jest-environment-options {"timeScale": 0.04} */
import { expect, test } from '@jest/globals';
import { duplexPair } from 'node:stream';
import { createAgentServer } from '../../../../agent/http/server.ts';
import { accessApi } from '../../../../core/api/routes/access.ts';
import { emptyRegistry } from '../../../../core/cluster/access/register.ts';
import { despiteRestart, identifyAgent } from '../../../../plugin/connect/ssh/agent-over-ssh.ts';
import { commandFailure } from '../../../../plugin/connect/ssh/failures.ts';
import { stubRoute } from '../../../support/local/raw-endpoints.ts';

const { signal } = new AbortController();
const json = { node: 'cp3', listening: true, register: emptyRegistry };
const server = createAgentServer([stubRoute(accessApi.state, () => Promise.resolve({ json }))], 'cp3');

/** Connects to an agent, which then goes away, and misses this many connections. */
async function reconnectAfter(missedCount: number) {
  const streams: ReturnType<typeof duplexPair>[number][] = [];
  const open = () => {
    const [near, far] = duplexPair();
    const isAway = streams.length > 0 && streams.length <= missedCount;
    streams.push(near);
    if (isAway) setImmediate(() => near.destroy(commandFailure('cp3', 'the agent does not answer')));
    else server.emit('connection', far);
    return Promise.resolve(near);
  };
  const agent = await identifyAgent({ host: 'cp3', open }, signal);
  streams[0]?.destroy();
  await new Promise(setImmediate);
  const askAgain = () => identifyAgent({ ...agent, host: 'cp3' }, signal);
  return await despiteRestart(askAgain, signal).finally(() => streams.at(-1)?.destroy());
}

test('waits for an agent that is restarting', async () => {
  expect((await reconnectAfter(1)).state.node).toBe('cp3');
});

test('gives up on an agent that stays away', async () => {
  await expect(reconnectAfter(Infinity)).rejects.toMatchObject({ reason: 'ssh-command-failed' });
});
