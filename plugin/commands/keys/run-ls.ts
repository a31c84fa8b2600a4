import type { ExitCode } from '../../../core/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { assertNoNamespace, listKeys } from '../../keys/list-keys.ts';
import { listObjects, namespaceOf, keyPrefixesToScan } from '../../keys/list-objects.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { encodeKeyAsByteString } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { parseOutputFormat } from '../../report/output.ts';
import type { LiveLsFlags } from './flags.ts';

/**
 * `ls`: lists a resource's objects, the keys under a prefix that starts with a slash, or the count of each resource.
 */
export async function runLs(
  options: CommandInput<LiveLsFlags> & { readonly what: string | undefined },
): Promise<ExitCode> {
  const { what, flags, context } = options;
  const { terminal } = context;
  const isPrefix = what?.startsWith('/') === true;
  const format = parseOutputFormat(flags.output, isPrefix ? ['json'] : ['wide', 'json', 'yaml', 'name']);
  if (isPrefix) assertNoNamespace(what, namespaceOf(flags));
  const first = {
    prefixes: isPrefix ? [encodeKeyAsByteString(what)] : keyPrefixesToScan(what, flags),
    ...(format === 'wide' && what !== undefined ? { values: true } : {}),
  };
  using reader = await LiveKeyReader.open({ ...options, revision: parseRevisionFlag(flags.revision), first });
  if (isPrefix) return await listKeys({ reader, prefix: what, withValues: false, isJson: format === 'json', terminal });
  return await listObjects({ reader, resource: what, flags, format, withTimes: format === 'wide', terminal });
}
