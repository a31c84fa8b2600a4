// Jest's configuration can't choose the Node.js, its flags or the network. So jest.config.js starts Jest again with the
// right ones. This is plain JavaScript, because the first Node.js may be too old for TypeScript.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import { basename, delimiter, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { installedNodes } from '../../../packaging/platforms.cjs';

const checkout = fileURLToPath(new URL('../../..', import.meta.url));
const closedNetwork = join(checkout, 'hack/closed-network');

/**
 * Jest loads all modules again for each file. With these flags, which its workers inherit, that costs less CPU.
 * V8's compilation cache would keep the modules of every finished file alive. A worker would grow to gigabytes, and
 * pause for a second to collect garbage.
 */
const flags = [
  '--min-semi-space-size=64',
  '--max-semi-space-size=64',
  '--single-threaded-gc',
  '--no-compilation-cache',
];

const works = (program, argument) => spawnSync(program, [argument], { stdio: 'ignore' }).status === 0;

/** Returns only in the restarted Jest, and in other programs that read the configuration. */
export async function restartIfNeeded() {
  const isJest = basename(process.argv[1] ?? '', '.js') === 'jest';
  if (!isJest || flags.every((flag) => process.execArgv.includes(flag))) return;

  const lockedNodes = installedNodes(join(checkout, 'node_modules')).map(({ binary }) => binary);
  const node = lockedNodes.find((binary) => works(binary, '--version')) ?? process.execPath;
  const command = [node, ...process.execArgv, ...flags, ...process.argv.slice(1)];
  // In a container without privileges, even root can't make a namespace. Only the first tier's tests run there.
  if (process.getuid?.() === 0 && works(closedNetwork, 'true')) command.unshift(closedNetwork);

  process.env['PATH'] = [dirname(node), process.env['PATH']].join(delimiter);
  process.env['NODE_OPTIONS'] = `${process.env['NODE_OPTIONS'] ?? ''} --experimental-vm-modules --no-warnings`.trim();
  const jest = spawn(command[0], command.slice(1), { stdio: 'inherit' });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => jest.kill(signal));
  const [code, signal] = await once(jest, 'exit');
  process.exit(code ?? 128 + constants.signals[signal]);
}
