import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { expect, test } from '@jest/globals';
import { openSession } from '../../../../core/cluster/grpc/session.ts';

const listenScript = `const server = net.createServer().listen({ host: '127.0.0.1', port: 0, backlog: 1 }, () => {
  fs.writeSync(1, String(server.address().port));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60_000);
  process.exit();
})`;

test.each(['http', 'https'])('destroying a session ends an unanswered %s connection attempt', async (scheme) => {
  using resources = new DisposableStack();
  const listener = resources.adopt(spawn(process.execPath, ['-e', listenScript]), (child) => child.kill('SIGKILL'));
  const port = Number(String(await once(listener.stdout, 'data')));
  // Once the backlog is full, the kernel ignores new connections, as a machine does that is off.
  for (let count = 0; count < 2; count++) {
    await once(
      resources.adopt(connect(port, '127.0.0.1'), (socket) => socket.destroy()),
      'connect',
    );
  }
  const session = openSession({ url: `${scheme}://127.0.0.1:${port}`, credentials: {} }, 65_536);
  session.destroy();
  // A session emits `close` only after its socket has closed.
  await expect(once(session, 'close', { signal: AbortSignal.timeout(3_000) })).resolves.toEqual([]);
});
