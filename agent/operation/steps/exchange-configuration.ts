import { lstat, mkdir, readFile, readlink, symlink } from 'node:fs/promises';
import { dirname, join, posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { renameDurably, syncDirectory, writeDurably } from '../../../core/base/files/durable.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { newConfiguration, type NewConfiguration } from '../../../core/base/protocol/in-place.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { startUnit } from '../../control/start-unit.ts';
import { pathExists } from '../../host/fs/paths.ts';
import { restartKubeletStep } from './restart-kubelet.ts';
import type { StepContext, StepDriver } from './step.ts';

/** About how long a kubelet needs to start its static pods. */
const kubeletStartMs = scaledDelayMs(5_000);

/**
 * Stops the control plane, sets its old files aside, and writes the new ones. The kubelet is stopped meanwhile, so that
 * it starts no pod on a mixture of both. No manifest of the control plane is in place afterwards.
 */
export const exchangeConfigurationStep: StepDriver<'exchange-configuration'> = {
  apply: async ({ file, files, pods }, context) => {
    const { run, progress } = context;
    const text = await readFile(join(context.folder, file), 'utf8');
    const contents = decodeJson(newConfiguration, text, { what: 'the new configuration' });
    await run(['systemctl', 'stop', 'kubelet']);
    progress('writing the new configuration');
    for (const { path, aside, existed } of files) {
      const [localPath, localAside, content] = [
        await entryPath(path, context),
        await entryPath(aside, context),
        contents[path],
      ];
      if (content !== undefined && (await hasContent(localPath, content))) continue;
      // After a crash, the file may be one that the kubelet has written since. The original is then aside already.
      const isOriginal = existed && !(await pathExists(localAside));
      await moveIfExists(localPath, isOriginal ? localAside : `${localAside}.edited`);
      if (content !== undefined) await write(localPath, content);
    }
    await Promise.all(pods.map((pod) => context.control(pod).stop(0, context)));
    await run(['systemctl', 'daemon-reload']);
    await run(['systemctl', 'enable', '--quiet', 'kubelet']).catch(() => undefined);
    await restartKubeletStep.apply({ kind: 'restart-kubelet', readyFor: pods }, context);
  },

  undo: async ({ files, kubelet }, context) => {
    const { run } = context;
    await run(['systemctl', 'stop', 'kubelet']);
    for (const { path, aside, existed, staysAside } of files.toReversed()) {
      const [localPath, localAside] = [await entryPath(path, context), await entryPath(aside, context)];
      // The file was never replaced, or is back already.
      if (existed && !(await pathExists(localAside))) continue;
      // Keep the new file too, because a key that this operation has generated may be in use by now.
      await moveIfExists(localPath, `${localAside}.undone`);
      if (existed && staysAside !== true) await renameDurably(localAside, localPath);
    }
    await run(['systemctl', 'daemon-reload']);
    if (kubelet !== 'stopped') await startUnit('kubelet', ['restart', '--no-block'], run);
    // Don't wait for more than its start: a kubelet that was running may be unable to read its old files again.
    if (kubelet === 'working') await sleep(kubeletStartMs, undefined, { signal: context.signal });
  },
};

/** Resolves only the folder, so that a symlink is moved instead of its target. */
async function entryPath(path: string, { root }: StepContext): Promise<string> {
  return join(await root.localPath(posix.dirname(path)), posix.basename(path));
}

async function moveIfExists(from: string, to: string): Promise<void> {
  if (await pathExists(from)) await renameDurably(from, to);
}

async function hasContent(path: string, content: NewConfiguration[string]): Promise<boolean> {
  const stats = await lstat(path).catch(() => undefined);
  if ('linksTo' in content) return stats?.isSymbolicLink() === true && (await readlink(path)) === content.linksTo;
  return stats?.isFile() === true && (await readFile(path, 'base64')) === content.base64;
}

async function write(path: string, content: NewConfiguration[string]): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o755 });
  if ('base64' in content) {
    await writeDurably(path, Buffer.from(content.base64, 'base64'), { mode: content.mode });
    return;
  }
  await symlink(content.linksTo, path);
  await syncDirectory(dirname(path));
}
