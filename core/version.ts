import packageFile from '../package.json' with { type: 'json' };

/** The version of this program. The plugin and the agent of a release have the same version. */
export const programVersion: string = packageFile.version;
