#!/usr/bin/env node
// npm links this file as `kubectl-etcd` on every system, and package.json runs its scripts through it with --run PATH.
// On an old Node.js, it hands over to the version that npm installed as a package. This file must work on every Node
// since 18.
const { spawn } = require('node:child_process');
const { constants } = require('node:os');
const path = require('node:path');
const { pathToFileURL } = require('node:url');
const { installedNodes, isThisPlatform } = require('./platforms.cjs');

// Through a link with one of these names, the plugin stands in for that tool.
const tool = /^(etcd[cu]tl)(?:\.exe)?$/.exec(path.basename(process.argv[1] ?? ''))?.[1];
if (tool !== undefined) process.argv.splice(2, 0, `__${tool}`);

const script = process.argv[2] === '--run' ? process.argv[3] : undefined;
const main = path.join(__dirname, '..', script ?? 'dist/program/kubectl-etcd.cjs');
const argv = process.argv.slice(script === undefined ? 2 : 4);

if (Number(process.versions.node.split('.')[0]) >= 24) {
  process.argv.splice(1, process.argv.length, main, ...argv);
  if (script === undefined) require(main);
  else void import(pathToFileURL(main));
} else {
  const node = module.paths.flatMap(installedNodes).find(isThisPlatform)?.binary;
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
