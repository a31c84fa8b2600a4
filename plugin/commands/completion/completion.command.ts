import { exitCode } from '../../../core/failure.ts';
import { defineCommand } from '../../command-line/command.ts';
import { completionScripts, shells } from './scripts.ts';

export const completion = defineCommand({
  name: 'completion',
  summary: 'Print a completion script for your shell',
  details:
    'The script completes "kubectl-etcd". To complete "kubectl etcd", kubectl 1.26 and later needs only kubectl_complete-etcd, which comes with the plugin, on the PATH.',
  arguments: { '<shell>': { text: 'Your shell', choices: shells } },
  connect: 'none',
  examples: {
    'Load it in ~/.bashrc': 'source <(kubectl etcd completion bash)',
    'Load it in ~/.zshrc, after compinit': 'source <(kubectl etcd completion zsh)',
  },
  exits: { done: 'printed' },
  run: ({ context }, { shell }) => {
    context.terminal.print(completionScripts[shell]);
    return Promise.resolve(exitCode.done);
  },
});
