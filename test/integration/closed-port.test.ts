/** An access file whose agent can't be reached on its port, but through a real sshd. */
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { formatAccessFileNotes, probeClosedAgentPorts, saveSshLogins } from '../../plugin/deliver/closed-ports.ts';
import { issueAccessFile, writeAccessFile } from '../../plugin/deliver/enroll/issue-access.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import { agentProgram } from '../support/local/local-cluster.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { startSftp } from './stores/sftp-server.ts';

test('reports a closed port, then reaches the agent through the recorded SSH login and checks its identity', async () => {
  await using agent = await (await LoneAgent.start()).enroll();
  await using stranger = await (await LoneAgent.start()).enroll();
  const signal = AbortSignal.timeout(100_000);
  const { connection, directory } = agent;
  const issued = await issueAccessFile({
    connection,
    holder: 'anna',
    lifeSeconds: 3_600,
    apiServer: undefined,
    signal,
  });
  expect(await probeClosedAgentPorts(issued.access, signal)).toEqual([]);

  const port = await freePort();
  const path = join(directory, 'access.json');
  const access = { ...issued.access, nodes: issued.access.nodes.map((node) => ({ ...node, port })) };
  await writeAccessFile(path, access, 'always');
  const closedPortNodes = await probeClosedAgentPorts(access, signal);
  expect(formatAccessFileNotes({ path, access }, true, closedPortNodes).map(String)).toEqual([
    expect.stringMatching(/of cp1 does not answer from this machine[^]*install --ssh root@127\.0\.0\.1$/),
    expect.not.stringContaining('connects'),
  ]);
  const file = await saveSshLogins({ path, access }, { closedPortNodes, logins: new Map([['cp1', 'cp1']]) });
  expect(formatAccessFileNotes(file, true, closedPortNodes).map(String)).toEqual([
    expect.stringContaining('connects through SSH to cp1'),
  ]);

  const [bin, shell] = [join(directory, 'bin'), join(directory, 'shell')];
  const leadTo = (to: LoneAgent) => {
    const bridge = `KUBECTL_ETCD_SOCKET=${to.directory}/agent.sock exec ${agentProgram} bridge`;
    const text = `#!/bin/sh\ncase $SSH_ORIGINAL_COMMAND in *bridge*) ${bridge} ;; *) echo 0 ;; esac\n`;
    return writeFile(shell, text, { mode: 0o755 });
  };
  await leadTo(agent);
  await using stack = new AsyncDisposableStack();
  const sshd = stack.adopt(await startSftp({ forceCommand: shell }), (server) => server.stop());
  await mkdir(bin);
  await writeFile(join(bin, 'key'), sshd.privateKey, { mode: 0o600 });
  await writeFile(join(bin, 'known'), `[${sshd.address}]:${sshd.port} ${sshd.hostKey}\n`);
  const settings = {
    HostName: sshd.address,
    Port: sshd.port,
    IdentityFile: `${bin}/key`,
    UserKnownHostsFile: `${bin}/known`,
  };
  const options = Object.entries(settings).map(([name, value]) => `-o ${name}=${value}`);
  await writeFile(join(bin, 'ssh'), `#!/bin/sh\nexec /usr/bin/ssh -F /dev/null ${options.join(' ')} "$@"\n`, {
    mode: 0o755,
  });
  const environment = { ...process.env, HOME: directory, PATH: `${bin}:${process.env['PATH'] ?? ''}` };
  const list = () => runPlugin(['access', 'list', '--access', path], { environment });

  const listed = await list();
  expectCode(listed, 0);
  expect(listed.stdout).toContain('anna');
  await leadTo(stranger);
  expect(await list()).toMatchObject({ code: 1, stderr: expect.stringContaining('belongs to another installation') });
}, 120_000);
