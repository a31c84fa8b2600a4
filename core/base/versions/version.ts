import packageFile from '../../../package.json' with { type: 'json' };
import { compareNames } from '../text/compare-names.ts';

/** The version of this program. The plugin and the agent of a release have the same version. */
export const programVersion: string = packageFile.version;

/**
 * Orders builds that have the same version. Increase it whenever agents should be upgraded without a version change. It
 * can't be derived from git, because the image and source archives are built without git.
 */
const buildNumber = 2;

/** The built programs' entry files set this global variable to a hash of their code. It is unset when run from source. */
export const codeHashGlobal = 'kubectlEtcdCodeHash';
const codeHash: unknown = Reflect.get(globalThis, codeHashGlobal);

/** This program's identity, as a semantic version: `VERSION+NUMBER.HASH`. */
export const programBuild = `${programVersion}+${buildNumber}${typeof codeHash === 'string' ? `.${codeHash}` : ''}`;

/** The only version whose agents may not report a build. */
export const versionWithoutBuild = '0.1.0';

/** `different`: the code differs, but we can't tell which is newer. */
export type BuildOrder = 'older' | 'same' | 'newer' | 'different';

/**
 * How `build` relates to `ownBuild`. Older agents report a version without a build number, which sorts before all
 * numbered builds of that version.
 */
export function compareBuilds(build: string, ownBuild: string): BuildOrder {
  const [a, b] = [parseBuild(build), parseBuild(ownBuild)];
  const order =
    compareNames(a.release, b.release) ||
    Number(a.prerelease === '') - Number(b.prerelease === '') ||
    compareNames(a.prerelease, b.prerelease) ||
    compareNames(a.number, b.number);
  if (order !== 0) return order < 0 ? 'older' : 'newer';
  return a.hash === b.hash || a.hash === undefined || b.hash === undefined ? 'same' : 'different';
}

function parseBuild(build: string) {
  const [version = '', metadata = '0'] = build.split('+');
  const [release = '', ...prerelease] = version.split('-');
  const [number = '', hash] = metadata.split('.');
  return { release, prerelease: prerelease.join('-'), number, hash };
}

/** Follows the output of `version` on standard error when we stand in for etcdctl or etcdutl. Agents look for it. */
export const standInNotice = 'This is kubectl-etcd';
