import { expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { complete } from '../../../../plugin/commands/completion/run-complete.ts';
import { completionScripts } from '../../../../plugin/commands/completion/completion.command.ts';
import { kubectlEtcd } from '../../../../plugin/commands/program.ts';
import { openScreen } from '../../report/screen.ts';

const program = kubectlEtcd({
  terminal: openScreen().terminal,
  environment: {},
  signal: new AbortController().signal,
  run: () => Promise.resolve(),
});
const valuesFor = (line: string) =>
  complete(program, line.split(' '), { nodes: ['cp1', 'cp2'] }).candidates.map(({ value }) => value);

test.each([
  ['sta', ['status']],
  ['snapshot ver', ['verify']],
  ['status --con', ['--context']],
  // A flag before the command.
  ['--verbose snapshot ver', ['verify']],
  ['status --context logs -o ', ['wide', 'json', 'yaml', 'name']],
  ['status --output=y', ['--output=yaml']],
  ['logs ', ['cp1', 'cp2']],
  ['logs cp2', ['cp2']],
  ['completion f', ['fish']],
  ['status --no-such-thing x', []],
  ['status anything', []],
])('completing the command line %j offers %j', (line, values) => {
  expect(valuesFor(line)).toEqual(values);
});

test('offers every command with a description', () => {
  const { candidates } = complete(program, [''], { nodes: [] });
  expect(candidates.length).toBe(program.createHelp().visibleCommands(program).length);
  expect(candidates.every(({ description }) => description !== '')).toBe(true);
});

test.each(['snapshot verify ', 'status --kubeconfig ', 'status --access=/h'])('offers file names for %j', (line) => {
  expect(complete(program, line.split(' '), { nodes: [] }).offersFiles).toBe(true);
});

const command = join(import.meta.dirname, '../../../../dist/kubectl-etcd');
test('the bash script completes a command', () => {
  // Simulates Tab in bash, against the built program.
  expect(existsSync(command)).toBe(true);
  const typed = `${completionScripts.bash}
    COMP_WORDS=('${command}' snapshot ver); COMP_CWORD=2
    __kubectl_etcd; printf '%s\\n' "\${COMPREPLY[@]}"`;
  expect(execFileSync('bash', ['-c', typed]).toString()).toBe('verify\n');
});
