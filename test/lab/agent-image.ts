/**
 * Builds the agent's image for the lab, with the same files and paths as the Dockerfile but without a base image from a
 * registry. hack/image-check compares the two.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { object, string } from 'valibot';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { listProgramFiles } from '../../core/base/files/program-files.ts';
import { writeImageArchive, type ImageEntry } from './image-archive.ts';
import { sharedLibraries } from './shared-libraries.ts';
import { checkout } from './where.ts';

export const entrypoint = ['/usr/local/bin/node', '/usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs'] as const;
export const env = ['PATH=/usr/local/bin'] as const;

/** Path of Node in the image. The libraries that `ldd` lists keep their original paths, and there is no shell. */
export const nodePath = '/usr/local/bin/node';
/** The agent's pod uses nsenter to run host commands. */
const nsenterPath = '/usr/bin/nsenter';

/**
 * Maps the image's own files to their sources in dist/, which `npm run build` creates.
 * @throws {Failure} `not-built` without dist/
 */
export async function agentFiles(builtCheckout = checkout): Promise<readonly ImageEntry[]> {
  const dist = join(builtCheckout, 'dist/program');
  const names = await listProgramFiles(dist).catch((): string[] => []);
  if (!names.includes('kubectl-etcd-agent.cjs')) {
    throw new Failure({ reason: 'not-built', what: `the agent is missing from ${dist}`, next: 'npm run build' });
  }
  return [
    ...names.map((name) => ({ path: `/usr/local/lib/kubectl-etcd/${name}`, from: join(dist, name) })),
    { path: '/tmp', directoryMode: 0o1777 },
  ];
}

/** Returns the image reference that the manifests use, with the version from package.json. */
export async function agentImageReference(): Promise<string> {
  const path = join(checkout, 'package.json');
  const { version } = decodeJson(object({ version: string() }), await readFile(path, 'utf8'), { what: path });
  return `ghcr.io/kubectl-etcd/kubectl-etcd-agent:v${version}`;
}

/** Writes the archive of the agent's image and returns its reference. @throws {Failure} `not-built` without dist/ */
export async function writeAgentImage(file: string): Promise<string> {
  const files = await agentFiles();
  const reference = await agentImageReference();
  await writeImageArchive(file, { reference, entrypoint, env, layers: [await runtimeLayer(), files] });
  return reference;
}

/** The bottom layer: Node (the lock file's version, which runs this process), nsenter and their libraries. */
export async function runtimeLayer(): Promise<readonly ImageEntry[]> {
  const libraries = await Promise.all([process.execPath, nsenterPath].map(sharedLibraries));
  const byPath = new Map(libraries.flat().map((entry) => [entry.path, entry]));
  return [
    { path: nodePath, from: process.execPath },
    { path: nsenterPath, from: nsenterPath },
    ...[...byPath.values()].sort((a, b) => (a.path < b.path ? -1 : 1)),
  ];
}
