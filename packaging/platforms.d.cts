/** A platform that the plugin runs on, named as in Go, krew and GitHub. */
export interface Platform {
  readonly os: 'linux' | 'darwin' | 'windows';
  readonly arch: 'amd64' | 'arm64';
  /** The lock file's Node.js package for this platform. */
  readonly node: string;
}

export interface InstalledNode extends Platform {
  readonly folder: string;
  readonly binary: string;
}

export const platforms: readonly Platform[];

/** The platforms whose Node.js is in a node_modules folder. After `npm ci --os`, they aren't the local one. */
export function installedNodes(modules: string): InstalledNode[];

export function isThisPlatform(platform: Platform): boolean;
