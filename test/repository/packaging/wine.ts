/** Runs Windows programs under Debian 13's Wine, in a cached chroot. Nothing of Wine is installed on this machine. */
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { cached } from '../../lab/cache.ts';
import { downloading } from '../../lab/closed-network.ts';
import { attempt, run, type CommandResult } from '../../lab/command.ts';
import { installPackages, mirrorOf } from '../../lab/packages.ts';
import { nodeSuite } from '../../lab/where.ts';

/** Returns the chroot. Takes minutes on a new machine. */
export async function wineSystem(): Promise<string> {
  await installPackages(['debootstrap', 'util-linux']);
  return await cached({
    name: 'wine-trixie-1',
    what: "Wine of Debian's trixie",
    async make({ directory, cgroup }) {
      const logFile = `${directory}.log`;
      const mirror = await mirrorOf(nodeSuite);
      const options = ['--variant=minbase', '--include=wine,wine64'];
      await run(downloading(['debootstrap', ...options, 'trixie', directory, mirror]), { logFile, cgroup });
      await rm(join(directory, 'var/cache/apt/archives'), { recursive: true, force: true });
      await mkdir(join(directory, 'work'));
      await rm(logFile);
    },
  });
}

/**
 * Runs a line as typed in cmd.exe. Wine's services end with it, because they share its PID namespace.
 * @param work a folder that becomes the current directory, Z:\work. It also holds the Windows installation.
 */
export async function inCmd(system: string, work: string, line: string): Promise<CommandResult> {
  // Node.js for Windows can't use the Unix pipes that Wine inherits, so cmd.exe redirects to files.
  await writeFile(join(work, 'line.cmd'), `@call ${line} <NUL >stdout.txt 2>stderr.txt\r\n@exit %ERRORLEVEL%\r\n`);
  const outputs = ['stdout.txt', 'stderr.txt'].map((name) => join(work, name));
  for (const file of outputs) await writeFile(file, '');
  // The empty resolv.conf and the overrides keep Wine from looking up names and downloading Mono and Gecko.
  const script = `set -e; cd "$1"
    mount --bind "$2" work; mount -t proc proc proc; mount -t tmpfs tmpfs tmp; mount --bind /dev/null etc/resolv.conf
    chroot . env -i -C /work PATH=/usr/bin HOME=/work LANG=C.UTF-8 WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml= \\
      sh -c 'wine cmd /c line.cmd; code=$?; wineserver -k; wineserver -w; exit $code'`;
  const isolated = ['unshare', '--mount', '--pid', '--kill-child'];
  const wine = await attempt([...isolated, 'sh', '-c', script, 'sh', system, work], { timeoutMs: 180_000 });
  const [stdout = '', stderr = ''] = await Promise.all(outputs.map((file) => readFile(file, 'utf8')));
  return { code: wine.code, stdout, stderr: wine.code === 0 ? stderr : `${stderr}${wine.stderr}` };
}
