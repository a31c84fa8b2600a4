import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../core/failure.ts';
import { scaled } from '../../core/time-scale.ts';
import { MemberClient } from '../etcd/member-client.ts';
import { keepTools } from '../etcd/tools/keep-tools.ts';
import type { HostRoot } from '../host/fs/root.ts';
import type { NodeEtcd } from '../serve/routes.ts';

const answerWithinMs = 2_000;
const pollEveryMs = 60_000;
/** Shorter interval until etcd has been seen once, since the agent may start first. */
const firstPollEveryMs = scaled(3_000);
/** Relative to the state directory. */
export const versionFile = 'etcd-version';

interface ToolParts {
  readonly etcd: NodeEtcd;
  readonly stateDirectory: string;
  readonly root: HostRoot;
  /** Writes to the agent's log. */
  readonly say: (line: string) => void;
}

/** While etcd runs, copies its tools out of its container and remembers its version, for when it is down. */
export async function keepToolsAlways(parts: ToolParts, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    await keepToolsNow(parts).catch((thrown: unknown) => {
      parts.say(messageOf(thrown));
    });
    const isKnown = (await lastVersion(parts.stateDirectory)) !== undefined;
    await sleep(isKnown ? pollEveryMs : firstPollEveryMs, undefined, { signal, ref: false }).catch(() => undefined);
  }
}

async function keepToolsNow({ etcd, stateDirectory, root }: ToolParts): Promise<void> {
  const found = await running(etcd);
  if (found === undefined) return;
  const { pid, version } = found;
  if (version === (await lastVersion(stateDirectory))) return;
  await keepTools({ pid, version, stateDirectory, root });
  await mkdir(stateDirectory, { recursive: true, mode: 0o700 });
  await writeFile(join(stateDirectory, versionFile), `${version}\n`, { mode: 0o600 });
}

/** Undefined if etcd isn't running or doesn't answer. That isn't an error: there is just nothing to copy. */
async function running(etcd: NodeEtcd): Promise<{ readonly pid: number; readonly version: string } | undefined> {
  try {
    const { pid, state } = await etcd.process();
    if (state !== 'running' || pid === undefined) return undefined;
    using client = new MemberClient(await etcd.endpoint());
    return { pid, version: (await client.status(answerWithinMs)).version };
  } catch {
    return undefined;
  }
}

/** The version of the etcd last seen on this node, if any. */
export async function lastVersion(stateDirectory: string): Promise<string | undefined> {
  const text = await readFile(join(stateDirectory, versionFile), 'utf8').catch(() => '');
  return text.trim() || undefined;
}
