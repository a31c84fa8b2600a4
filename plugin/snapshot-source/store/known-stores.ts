import type * as v from 'valibot';
import * as valibot from 'valibot';
import { storePath } from '../../../core/backup/paths.ts';
import { definitionsReply } from '../../../core/backup/store-messages.ts';
import { Failure } from '../../../core/failure.ts';
import { storeDefinition } from '../../../core/store/definition.ts';
import type { StoreDefinition } from '../../../core/store/definition.ts';
import { askAny } from '../../connect/agent/ask-agents.ts';
import { followStores } from '../../connect/agent/follow-stores.ts';
import type { Reach } from '../../connect/agent/reach.ts';
import type { ReachFlags, CommandContext } from '../../connect/context.ts';
import { findAccess } from '../../connect/find-access.ts';

export interface KnownStores {
  readonly stores: readonly StoreDefinition[];
  /** Where they are from, where no agent answers; and why none does. */
  readonly without: { readonly file: string; readonly why: Failure } | undefined;
  /** Whether an access file here has them as well, for the day on which no agent answers. */
  readonly inFile: boolean;
}

/**
 * The stores that are defined, with all that is needed to open them: as an agent knows them, and where none answers as the access file does. What an agent says is
 * put into that file.
 * @throws {Failure} why no agent was reached, where there is no such file either.
 */
export async function knownStores(options: {
  readonly open: () => Promise<Reach>;
  readonly flags: ReachFlags;
  readonly context: CommandContext;
}): Promise<KnownStores> {
  const { open, flags, context } = options;
  const { environment, signal } = context;
  try {
    const request = { target: storePath.definitions, schema: definitionsReply };
    const reach = await open();
    const { stores } = await askAny(reach, request, signal);
    return { stores: definitionsIn(stores), without: undefined, inFile: await followStores(reach, stores) };
  } catch (why) {
    signal.throwIfAborted();
    if (!(why instanceof Failure)) throw why;
    const found = await findAccess(flags.access, flags, environment).catch(() => undefined);
    const kept = definitionsIn(found?.access.stores ?? []);
    if (found === undefined || kept.length === 0) throw why;
    return { stores: kept, without: { file: found.path, why }, inFile: true };
  }
}

/** One that this version does not understand was made by a newer one: the others are as good as ever. */
function definitionsIn(records: readonly unknown[]): StoreDefinition[] {
  return records.flatMap((record): v.InferOutput<typeof storeDefinition>[] => {
    const result = valibot.safeParse(storeDefinition, record);
    return result.success && result.output.removed !== true ? [result.output] : [];
  });
}
