import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { parseVersion } from '../../core/etcd-versions.ts';
import { advise, Failure } from '../../core/failure.ts';
import { probeToolVersion, toolDirectories, type FindToolOptions } from './find-tool.ts';
import { librariesFolder } from './keep-tools.ts';
import { dynamicLoaderArguments } from './shared-libraries.ts';

/** An etcd binary that has been run here and has reported its version. */
export interface EtcdProgram {
  /** The path as this process sees it. */
  readonly path: string;
  readonly version: string;
  /** Arguments that go before the path: its dynamic loader, if needed. */
  readonly argvPrefix: readonly string[];
}

/**
 * Finds an etcd binary of the same minor version, among the copies saved by `cacheEtcdTools` or on the host. Other versions
 * can't read the data, or make it unreadable for the cluster.
 * @throws {Failure} `no-etcd-program`, listing all candidates.
 */
export async function findEtcdProgram(options: Omit<FindToolOptions, 'needsBump'>): Promise<EtcdProgram> {
  const { version } = options;
  const said: string[] = [];
  for await (const { name, here } of toolDirectories(options)) {
    const path = join(here, 'etcd');
    if ((await stat(path).catch(() => undefined))?.isFile() !== true) continue;
    const answer = await probeToolVersion(path, await dynamicLoaderArguments(join(here, librariesFolder)), '--version');
    if ('why' in answer) said.push(`${name}/etcd ${answer.why}`);
    else if (sameMinor(answer.version, version)) return { path, ...answer };
    else said.push(`${name}/etcd is ${answer.version}`);
  }
  throw new Failure({
    reason: 'no-etcd-program',
    what: `the etcd ${version} binary is missing on this node`,
    why: said.length === 0 ? "the agent couldn't copy it from etcd's image, and the host has none" : said.join('; '),
    next: advise`put the etcd ${version} binary in /usr/local/bin on the node; you can copy it from etcd's release archive or image`,
  });
}

function sameMinor(one: string, other: string): boolean {
  const [first, second] = [parseVersion(one), parseVersion(other)];
  return first !== undefined && first.major === second?.major && first.minor === second.minor;
}
