/** Fakes clocks with Debian's libfaketime, which affects every clock that a program reads, including OpenSSL's. */
import { existsSync, globSync } from 'node:fs';
import { installPackages } from '../lab/packages.ts';
import type { Stage } from './stage.ts';

const onNode = '/var/lib/libfaketime.so';
const dropIn = '/run/systemd/system/kubectl-etcd-agent.service.d';

export async function fakeTimeLibrary(): Promise<string> {
  await installPackages(['faketime']);
  const found = globSync('/usr/lib/*/faketime/libfaketimeMT.so.1').find((path) => existsSync(path));
  if (found === undefined) throw new Error('Debian has no libfaketime here');
  return found;
}

/**
 * Restarts a node's agent with a fake clock. Disposing restarts it with the real clock.
 * @param offset seconds, with a leading + or -.
 */
export async function agentClock({ lab, shell }: Stage, node: string, offset: string): Promise<AsyncDisposable> {
  const library = await fakeTimeLibrary();
  await lab.on(node, ['sh', '-c', `cat > ${onNode}`], { stdinFile: library });
  const faked = `FAKETIME=${offset} FAKETIME_DONT_FAKE_MONOTONIC=1`;
  const settings = `[Service]\\nEnvironment=LD_PRELOAD=${onNode} ${faked}\\n`;
  const restart = `systemctl daemon-reload; systemctl restart kubectl-etcd-agent
    until ss -ltn | grep -q ':2378 '; do sleep 0.2; done`;
  await shell(node, `mkdir -p ${dropIn}; printf '${settings}' > ${dropIn}/clock.conf; ${restart}`);
  const environment = '/proc/$(systemctl show -p MainPID --value kubectl-etcd-agent)/environ';
  const has = await shell(node, `tr '\\0' '\\n' < ${environment} | grep -c FAKETIME=`);
  if (has.trim() !== '1') throw new Error(`the agent of ${node} was not given another clock`);
  return {
    [Symbol.asyncDispose]: async () => {
      await shell(node, `rm -rf ${dropIn} ${onNode}; ${restart}`);
    },
  };
}
