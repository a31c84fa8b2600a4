import * as v from 'valibot';
import type { DrillReport } from '../../../core/backup/drill-messages.ts';
import { advise, Failure } from '../../../core/failure.ts';
import { apiErrorMessageOf, type DiscoveredApiResource, type ScratchApiClient } from './scratch-api.ts';

/** Requests only metadata. The server still decrypts and decodes the whole object. */
const onlyMetadata = 'application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1';
const page = v.object({
  metadata: v.object({ continue: v.optional(v.string()) }),
  items: v.nullish(v.array(v.unknown())),
});

/** Lists every resource. @throws {Failure} `drill-unreadable` if the API server can't decrypt or decode something. */
export async function listAllResources(
  api: ScratchApiClient,
  node: string,
): Promise<NonNullable<DrillReport['listed']>> {
  const listed = { resources: 0, objects: 0, secrets: 0, unchecked: [] as string[] };
  const problems: string[] = [];
  for (const resource of await api.resources()) {
    const name = [resource.plural, resource.group].filter(Boolean).join('.');
    // The same objects as the core group's events.
    if (name === 'events.events.k8s.io') continue;
    const count = await countOf(resource, api);
    if (typeof count === 'number') {
      listed.resources += 1;
      listed.objects += count;
      if (name === 'secrets') listed.secrets = count;
    } else if (count.includes('conversion webhook')) listed.unchecked.push(name);
    else problems.push(`${name}: ${count}`);
  }
  if (problems.length === 0) return listed;
  throw new Failure({
    reason: 'drill-unreadable',
    what: `the snapshot restores, but the API server cannot list ${problems.length} of its resources`,
    node,
    why: problems.slice(0, 5).join('; '),
    next: advise`if they cannot be decrypted, add the missing keys to the API server's encryption configuration; to see which keys the snapshot uses: $ kubectl etcd snapshot status SNAPSHOT`,
  });
}

/** The number of objects, or why they can't be listed. */
async function countOf({ root, plural }: DiscoveredApiResource, api: ScratchApiClient): Promise<number | string> {
  for (let count = 0, next = ''; ;) {
    const answer = await api.get(`${root}/${plural}?limit=100&continue=${encodeURIComponent(next)}`, onlyMetadata);
    if (answer.status !== 200) return apiErrorMessageOf(answer);
    const { metadata, items } = v.parse(page, JSON.parse(answer.text));
    count += items?.length ?? 0;
    next = metadata.continue ?? '';
    if (next === '') return count;
  }
}
