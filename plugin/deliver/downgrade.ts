/**
 * Guards against accidental downgrades. The plugin installs its own build on the nodes, so an old plugin would replace
 * newer agents.
 */
import * as v from 'valibot';
import { advise, refusalFailure } from '../../core/base/errors/failure.ts';
import { compareBuilds, programBuild } from '../../core/base/versions/version.ts';
import type { CommandContext } from '../connect/context.ts';
import type { SshLogin } from '../connect/ssh/agent-over-ssh.ts';
import { askLine } from '../report/ask.ts';
import { agentProgramsDirectory } from './program/deliver.ts';

export interface InstalledBuild {
  readonly node: string;
  /** Undefined if the node has no agent, or if its build can't be read. */
  readonly build: string | undefined;
}

export function isNewerThanPlugin({ build }: InstalledBuild): boolean {
  return build !== undefined && compareBuilds(build, programBuild) === 'newer';
}

/** The output of `version --client -o json`. Older builds omit `build`. */
const versionOutputSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ plugin: v.string(), build: v.optional(v.string()) }),
);

/**
 * Reads the installed build by running the program on the machine's disk. We don't ask the agent, because it may be
 * stopped.
 */
export async function readInstalledBuild({ host, root }: SshLogin): Promise<InstalledBuild> {
  const program = `${agentProgramsDirectory}/current/kubectl-etcd`;
  // Unset HOME, so that the program doesn't leave a cache in the user's home directory.
  const { stdout } = await root.run(['/usr/bin/env', '-u', 'HOME', program, 'version', '--client', '-o', 'json']);
  const { success, output } = v.safeParse(versionOutputSchema, stdout);
  return { node: host, build: success ? (output.build ?? output.plugin) : undefined };
}

/**
 * Asks for confirmation before newer agents are replaced; a dry run only warns. --yes doesn't confirm a downgrade,
 * because scripts pass that flag just to enroll new nodes.
 * @throws {Failure} `not-confirmed`, exit code 5.
 */
export async function confirmDowngrade(
  installedBuilds: readonly InstalledBuild[],
  flags: { readonly allowDowngrade?: boolean; readonly dryRun?: boolean },
  context: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<void> {
  const newerBuilds = new Set(
    installedBuilds.filter(isNewerThanPlugin).map(({ node, build = '' }) => `${node} has ${build}`),
  );
  if (newerBuilds.size === 0) return;
  const summary = 'installing would downgrade the agents';
  const explanation = `this plugin is ${programBuild}, but ${[...newerBuilds].join(', ')}`;
  if (flags.dryRun === true || flags.allowDowngrade === true) {
    context.terminal.note(`${flags.dryRun === true ? summary : 'downgrading the agents'}: ${explanation}`);
    return;
  }
  if (/^y(es)?$/i.test((await askLine(`warning: ${summary}: ${explanation}\nDowngrade them? [y/N] `, context)) ?? '')) {
    return;
  }
  throw refusalFailure({
    reason: 'not-confirmed',
    what: summary,
    why: explanation,
    next: advise`no agent was changed; upgrade the plugin, or repeat the command with --allow-downgrade`,
  });
}
