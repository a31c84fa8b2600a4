import { spawn, type ChildProcess } from 'node:child_process';
import type { LocalUser } from './local-user.ts';
import type { SshQuestion } from './questions.ts';
import script from './supervisor.sh';

/** A shell that cleans up after one login, even if this program is killed. */
export interface Supervisor extends Disposable {
  readonly controlPath: string;
  /** The program for SSH_ASKPASS. */
  readonly askpassPath: string;
  /** Ends this process, with its group, on disposal or when this program ends. */
  readonly watch: (child: ChildProcess) => void;
}

/**
 * @param answer must not reject.
 * @returns undefined on Windows, and if no folder is usable.
 */
export async function startSupervisor(
  user: LocalUser,
  answer: (question: SshQuestion) => Promise<string>,
): Promise<Supervisor | undefined> {
  if (process.platform === 'win32') return undefined;
  const shell = spawn('/bin/sh', ['-c', script.replace(/^ *#.*\n/gm, ''), 'kubectl-etcd'], {
    ...user,
    detached: true,
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  const started = Promise.withResolvers<string | undefined>();
  for (const event of ['error', 'exit']) shell.on(event, () => started.resolve(undefined));
  for (const stream of [shell.stdin, shell.stdout]) stream.on('error', () => undefined);
  const send = (line: string) => {
    if (shell.stdin.writable) shell.stdin.write(`${line.replaceAll('\n', '')}\n`);
  };
  let unread = '';
  shell.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    const records = (unread + chunk).split('\0');
    unread = records.pop() ?? '';
    for (const record of records) {
      const [, id, asker = '', kind = '', text = ''] = /^(\d+) (\d+) (\w+) (.*)$/s.exec(record) ?? [];
      if (id === undefined) started.resolve(record);
      else void answer({ asker, kind, text }).then((line) => send(`${id} ${line}`));
    }
  });
  const folder = await started.promise;
  if (folder === undefined) return undefined;
  const running = new Set<ChildProcess>();
  const report = () => send(`running ${[...running].map(({ pid }) => pid).join(' ')}`);
  return {
    controlPath: `${folder}/socket`,
    askpassPath: `${folder}/askpass`,
    watch: (child) => {
      running.add(child);
      report();
      // Its ID may be reused from now on.
      child.once('exit', () => running.delete(child) && report());
    },
    [Symbol.dispose]: () => void shell.stdin.end(),
  };
}
