import { advise, Failure } from '../../../core/failure.ts';
import { hasMemberFolder } from '../../host/fs/durable.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';

/** For steps that start etcd indirectly. Its disk may have gone since the plan was made. @throws {Failure} */
export async function assertMemberDataPresent(dataDir: string | undefined, root: HostFilesystem): Promise<void> {
  if (dataDir === undefined || (await hasMemberFolder(await root.here(dataDir)))) return;
  throw new Failure({
    reason: 'cluster-changed',
    what: `there is no data in ${dataDir} any more, so etcd must not start`,
    next: advise`roll this operation back; then diagnose again: $ kubectl etcd doctor`,
  });
}
