import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const show = defineCommand({
  name: 'show',
  summary: 'Show an access file and test it',
  details: 'Shows the owner, when the file expires, and which agents answer. Never shows the key.',
  arguments: { '[file]': 'Access file; default: the one used if the API server is down' },
  flags: outputFlag('json or yaml'),
  examples: { 'Check that you can connect without the API server': 'kubectl etcd access show' },
  anyRole: true,
  exits: { done: 'valid, and every agent answers', degraded: 'valid, but an agent does not answer' },
  run: async ({ flags, context }, { file }) => {
    const { runAccessShow } = await import('./run-show.ts');
    const { resolveAccessFile } = await import('../../connect/find-access.ts');
    const find = () => resolveAccessFile(file ?? flags.access, flags, context.environment);
    return await runAccessShow({ find, flags, context });
  },
});
