#!/usr/bin/env node
// npm links this file as `kubectl-etcd` on every system, and package.json runs its scripts through it with --run PATH.
// On an old Node.js, it hands over to the version that npm installed as a package. This file must work on every Node
// since 18.
const { spawn } = require('node:child_process');
const { existsSync } = require('node:fs');
const { constants } = require('node:os');
const { dirname, join } = require('node:path');
const { pathToFileURL } = require('node:url');

const script = process.argv[2] === '--run' ? process.argv[3] : undefined;
const main = join(__dirname, '..', script ?? 'dist/program/kubectl-etcd.cjs');
const argv = process.argv.slice(script === undefined ? 2 : 4);

function packagedNode() {
  const system = { linux: 'linux', darwin: 'darwin', win32: 'win' }[process.platform];
  for (const name of [`node-${system}-${process.arch}`, `node-bin-${system}-${process.arch}`, `node-${system}-x64`]) {
    try {
      const node = join(
        dirname(require.resolve(`${name}/package.json`)),
        'bin',
        system === 'win' ? 'node.exe' : 'node',
      );
      if (existsSync(node)) return node;
    } catch {
      // npm skips the packages for other systems.
    }
  }
  return undefined;
}

if (Number(process.versions.node.split('.')[0]) >= 24) {
  process.argv.splice(1, process.argv.length, main, ...argv);
  if (script === undefined) require(main);
  else void import(pathToFileURL(main));
} else {
  const node = packagedNode();
  if (node === undefined) {
    process.stderr.write(
      `kubectl-etcd: needs Node.js 24 or newer, and this is ${process.version}; install a newer one, or install this again without --omit=optional\n`,
    );
    process.exit(1);
  }
  const heap = ['--max-semi-space-size=4', '--min-semi-space-size=4', '--heap-growing-percent=30'];
  const child = spawn(node, [...heap, main, ...argv], { stdio: 'inherit' });
  // Both processes get Ctrl-C. Ignore it here, and let the child decide.
  process.on('SIGINT', () => undefined);
  for (const signal of ['SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal));
  child.on('error', (error) => {
    process.stderr.write(`kubectl-etcd: ${node}: ${error.message}\n`);
    process.exitCode = 1;
  });
  child.on('exit', (code, signal) => (process.exitCode = code ?? 128 + constants.signals[signal]));
}
