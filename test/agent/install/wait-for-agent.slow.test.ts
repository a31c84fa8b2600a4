import { createServer } from 'node:net';
import { join } from 'node:path';
import { beforeEach, expect, jest, test } from '@jest/globals';
import { waitForAgent } from '../../../agent/install/keeper.ts';
import { renderAgentSystemdUnit } from '../../../agent/install/unit.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let work: string;
let socket: string;
beforeEach(() => {
  work = temporaryFolder();
  socket = join(work, 'agent.sock');
});

/** Advances the clock by 5 s on every read, and passes the new time to `onRead`. */
function fastClock(onRead: (seconds: number) => void) {
  let seconds = -5;
  return jest.spyOn(performance, 'now').mockImplementation(() => {
    onRead((seconds += 5));
    return seconds * 1000;
  });
}

test("keeps waiting when the previous agent takes systemd's full timeout to stop", async () => {
  const stopSeconds = Number(/^TimeoutStopSec=(\d+)$/m.exec(renderAgentSystemdUnit(work))?.[1]);
  await using agent = createServer((connection) => connection.destroy());
  using _clock = fastClock((seconds) => {
    if (seconds === stopSeconds + 10) agent.listen(socket);
  });
  await waitForAgent(socket);
  expect(agent.listening).toBe(true);
});

test("gives up on an agent that never answers, and points to the unit's log", async () => {
  using _clock = fastClock(() => undefined);
  await expect(waitForAgent(socket)).rejects.toMatchObject({
    reason: 'resident-silent',
    what: 'the agent did not answer within 60 s after it started',
    next: 'on the node: journalctl -u kubectl-etcd-agent.service',
  });
});
