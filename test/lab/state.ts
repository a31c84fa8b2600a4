/** The lab's state file. Everything else is read from the host. */
import { mkdir, readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { boolean, number, object, optional, picklist, string } from 'valibot';
import type { InferOutput } from 'valibot';
import { Failure, systemErrorCode } from '../../core/base/errors/failure.ts';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import { probeStyles } from './etcd-probes.ts';
import { kubernetesReleases } from './kubernetes-build.ts';
import { externalSetups } from './machines.ts';
import { etcdVersions, labDirectory } from './where.ts';

const schema = object({
  count: number(),
  etcd: picklist(etcdVersions),
  probes: optional(picklist(probeStyles), 'health'),
  kubernetes: optional(picklist(kubernetesReleases)),
  /** The version that runs, such as `v1.34.3`. While `starting`, it may be left over from the previous lab. */
  kubernetesVersion: optional(string()),
  binaries: optional(string()),
  containerd2: optional(boolean()),
  onlyEtcd: optional(boolean()),
  externalEtcd: optional(picklist(externalSetups)),
  kubespray: optional(boolean()),
  worker: optional(boolean()),
  virtualIp: optional(boolean()),
  ipv6: optional(boolean()),
  /** `starting` until the lab is first healthy. A verb that finds `starting` knows that `up` has yet to finish. */
  phase: picklist(['starting', 'ready']),
});
export type LabState = InferOutput<typeof schema>;

const path = join(labDirectory, 'lab.json');

/** Returns undefined if there is no lab. @throws {Failure} `protocol-mismatch` if the file is invalid. */
export async function readState(): Promise<LabState | undefined> {
  try {
    return decodeJson(schema, await readFile(path, 'utf8'), { what: path });
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined;
    throw error;
  }
}

/** Returns the state of the existing lab. @throws {Failure} `no-lab` */
export async function currentState(): Promise<LabState> {
  const state = await readState();
  if (state !== undefined) return state;
  throw new Failure({ reason: 'no-lab', what: 'there is no lab on this machine', next: 'hack/lab up' });
}

export async function writeState(state: LabState): Promise<void> {
  await mkdir(labDirectory, { recursive: true, mode: 0o700 });
  await writeFile(`${path}.part`, `${JSON.stringify(state)}\n`);
  await rename(`${path}.part`, path);
}
