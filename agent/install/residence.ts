import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { Failure } from '../../core/failure.ts';
import { isFolder, isThere, writeDurably } from '../host/fs/durable.ts';
import { HostRoot } from '../host/fs/root.ts';
import { hostCommand, type HostCommand } from '../host/host-commands.ts';
import { readManifests } from '../host/static-pod/manifest-directory.ts';
import { environmentFile, programFolder, staticPodFile, unitName, unitPath } from './places.ts';
import { staticPodText } from './static-pod.ts';
import { environmentText, unitText } from './unit.ts';

/** There while SELinux is on, whether it forbids or only complains. */
const selinuxMark = '/sys/fs/selinux/enforce';

/** How the agent lives on the node, beyond any pod of the API server's. */
export interface Residence {
  readonly kind: 'unit' | 'static-pod';
  /** Writes what is needed, and has the agent started anew where that has changed or `anew` says so. Runs again after a crash of itself. */
  readonly settle: (anew: boolean) => Promise<void>;
  /** Has the agent that is there started anew, just as it is. */
  readonly restart: () => Promise<void>;
  /** Takes it all away but the running agent, which ends by itself afterwards. */
  readonly clear: () => Promise<void>;
}

export interface ResidenceParts {
  /** Where this process sees the host's root. */
  readonly hostRoot: string;
  readonly stateDirectory: string;
  /** The image of the keeper, for a static pod. */
  readonly image: string | undefined;
  /** What the agent is told. */
  readonly variables: Readonly<Record<string, string>>;
  /** Runs the host's systemctl; the usual way where undefined. */
  readonly run?: HostCommand;
}

/** Uses systemd if the host runs it, else a static pod. @throws {Failure} `no-residence` where the host has neither. */
export async function chooseResidence(parts: ResidenceParts): Promise<Residence> {
  // What sd_booted(3) looks at.
  if (await isFolder(join(parts.hostRoot, '/run/systemd/system'))) return unitResidence(parts);
  const manifests = await readManifests(new HostRoot(parts.hostRoot));
  if (manifests !== undefined && parts.image !== undefined)
    return staticPodResidence(parts, manifests.folder, parts.image);
  throw new Failure({
    reason: 'no-residence',
    what: 'nothing on this node can keep the agent running',
    why:
      manifests === undefined
        ? 'the host has neither systemd nor static pods'
        : 'the host has no systemd, and a static pod needs an image of the agent: kubectl etcd install --image REF',
  });
}

function unitResidence(parts: ResidenceParts): Residence {
  const { hostRoot, stateDirectory, variables, run = hostCommand(hostRoot) } = parts;
  const unit = join(hostRoot, unitPath);
  return {
    kind: 'unit',
    settle: async (anew) => {
      const told = environmentText({ ...variables, KUBECTL_ETCD_RESIDENCE: 'unit' });
      const environmentChanged = await replaceIfOther(join(stateDirectory, environmentFile), told, 0o600);
      const unitChanged = await replaceIfOther(unit, unitText(stateDirectory), 0o644);
      if (await isThere(join(hostRoot, selinuxMark))) await allowExecution(join(stateDirectory, programFolder), run);
      if (unitChanged) await run(['systemctl', 'daemon-reload']);
      await run(['systemctl', 'enable', '--quiet', unitName]);
      await run(['systemctl', anew || environmentChanged || unitChanged ? 'restart' : 'start', unitName]);
    },
    restart: async () => {
      await run(['systemctl', 'restart', unitName]);
    },
    clear: async () => {
      // Without a reload: systemd is to remember that the agent's own end is no reason to start it again.
      await run(['systemctl', 'disable', '--quiet', '--no-reload', unitName]);
      await rm(unit, { force: true });
    },
  };
}

function staticPodResidence(
  { hostRoot, stateDirectory, variables }: ResidenceParts,
  folder: string,
  image: string,
): Residence {
  const manifest = () => new HostRoot(hostRoot).here(join(folder, staticPodFile));
  return {
    kind: 'static-pod',
    settle: async (anew) => {
      // A pod is made anew when its manifest changes; the kubelet starts a container that has died by itself.
      const started = anew ? { KUBECTL_ETCD_STARTED: new Date().toISOString() } : {};
      const told = { ...variables, ...started, KUBECTL_ETCD_RESIDENCE: 'static-pod' };
      await replaceIfOther(await manifest(), staticPodText({ image, stateDirectory, variables: told }), 0o600);
    },
    // The kubelet does, when its container has ended.
    restart: () => Promise.resolve(),
    clear: async () => rm(await manifest(), { force: true }),
  };
}

/** @returns whether it has changed. */
async function replaceIfOther(path: string, text: string, mode: number): Promise<boolean> {
  if ((await readFile(path, 'utf8').catch(() => undefined)) === text) return false;
  await writeDurably(path, text, { mode });
  return true;
}

/** With SELinux, systemd may not run programs below /var/lib (203/EXEC), so this one gets the type of /usr/bin. Failing is harmless: policies differ. */
async function allowExecution(folder: string, run: HostCommand): Promise<void> {
  await run(['chcon', '-R', '-t', 'bin_t', folder]).catch(() => undefined);
}
