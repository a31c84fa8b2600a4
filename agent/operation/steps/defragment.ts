import { setTimeout as sleep } from 'node:timers/promises';
import { inLines } from '../../../core/advice.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, Failure, messageOf } from '../../../core/failure.ts';
import type { DefragResult } from '../../../core/operation/journal.ts';
import { describeLeftover, leftoverRemovalCommand } from '../../../core/protocol/defrag-leftovers.ts';
import type { MemberClient } from '../../etcd/member-client.ts';
import { createPeerMemberClient } from '../../etcd/other-member.ts';
import { findDefragTempFiles } from '../../host/defrag-leftovers.ts';
import type { StepDriverWithoutUndo, StepContext } from './step.ts';

const answerWithinMs = 10_000;
/** Allows for a database at its quota on a slow disk. */
const defragmentedWithinMs = 30 * 60_000;
/** Each member compacts in the background. Data that isn't compacted yet would end up in the new file. */
const compactedWithinMs = 60_000;
const pollEveryMs = 250;
const samePolls = 4;

/** Defragments one member after the other. Can be repeated at any time. */
export const defragmentStep: StepDriverWithoutUndo<'defragment'> = {
  apply: async ({ endpoints }, context) => {
    const own = await context.etcd();
    const found = await context.findEtcd();
    const members: DefragResult['members'][number][] = [];
    for (const { name, url, quotaBytes } of endpoints) {
      using client = createPeerMemberClient(url, own);
      context.progress(`waiting until ${name} has compacted`);
      await untilCompacted(client, context.signal);
      const beforeBytes = (await client.status(answerWithinMs)).dbSize;
      const isOwn = name === found.name;
      await context.requireNeeds({ kind: 'defragment', endpoints: [{ name, url }] }, isOwn ? 'here' : 'everywhere');
      context.progress(`defragmenting ${name}`);
      try {
        await client.defragment(defragmentedWithinMs);
      } catch (thrown) {
        throw await defragmentationFailed(thrown, { name, dataDir: isOwn ? found.dataDir : undefined }, context);
      }
      const afterBytes = (await client.status(answerWithinMs)).dbSize;
      members.push({ name, beforeBytes, afterBytes, ...omitUndefined({ quotaBytes }) });
    }
    return { members } satisfies DefragResult;
  },
};

/** @param dataDir undefined for a member on another node. */
async function defragmentationFailed(
  cause: unknown,
  { name, dataDir }: { readonly name: string; readonly dataDir: string | undefined },
  { root, node }: StepContext,
): Promise<Failure> {
  const leftovers = dataDir === undefined ? [] : await findDefragTempFiles(dataDir, root);
  return new Failure({
    reason: 'defragment-failed',
    what: `etcd could not defragment ${name}`,
    node,
    why: [messageOf(cause), ...leftovers.map(describeLeftover)].join('\n'),
    next: inLines([
      ...leftovers.map((each) => leftoverRemovalCommand(each, node)),
      advise`check that the member still runs, and look for an unfinished copy on its disk: $ kubectl etcd doctor`,
    ]),
    cause,
  });
}

/** Waits until the space in use has not shrunk for a second. */
async function untilCompacted(client: MemberClient, signal: AbortSignal): Promise<void> {
  const endMs = performance.now() + compactedWithinMs;
  let lastBytes = Infinity;
  for (let same = 0; same < samePolls && performance.now() < endMs;) {
    const { dbSizeInUse } = await client.status(answerWithinMs);
    same = dbSizeInUse < lastBytes ? 0 : same + 1;
    lastBytes = dbSizeInUse;
    await sleep(pollEveryMs, undefined, { signal });
  }
}
