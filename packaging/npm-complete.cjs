#!/usr/bin/env node
// npm links this file as `kubectl_complete-etcd`, which kubectl runs for shell completion.
process.argv.splice(2, 0, '__complete');
require('./npm-command.cjs');
