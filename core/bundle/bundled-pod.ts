/** Reads which files a static pod in a bundle uses. Pure. */
import { posix } from 'node:path';
import * as v from 'valibot';
import { parseCachedYaml } from '../files/bounded-yaml.ts';
import { filePathsInFlagValue } from './other-files.ts';

const list = <Item extends v.GenericSchema>(item: Item) => v.nullish(v.array(item), []);
const pod = v.object({
  spec: v.object({
    containers: v.array(
      v.object({
        image: v.nullish(v.string()),
        command: list(v.string()),
        args: list(v.string()),
        volumeMounts: list(
          v.object({
            name: v.string(),
            mountPath: v.pipe(
              v.string(),
              v.transform((path) => path.replace(/\/+$/, '')),
            ),
          }),
        ),
      }),
    ),
    volumes: list(
      v.object({ name: v.string(), hostPath: v.nullish(v.object({ path: v.string(), type: v.nullish(v.string()) })) }),
    ),
  }),
});

export interface BundledPod {
  readonly containers: readonly {
    /** The files that its flags refer to, by their paths in the container. */
    readonly named: readonly { readonly flag: string; readonly path: string }[];
    /** Maps a path in the container to the host. Undefined if the path isn't mounted from the host. */
    readonly hostPath: (inside: string) => string | undefined;
  }[];
  readonly images: readonly string[];
  /** Its hostPath volumes. */
  readonly mounts: readonly { readonly path: string; readonly type?: string | null | undefined }[];
}

/** Undefined for an invalid manifest, which the kubelet wouldn't run either. */
export function parseBundledPod(manifest = ''): BundledPod | undefined {
  const read = v.safeParse(pod, parsed(manifest));
  if (!read.success) return undefined;
  const { containers, volumes } = read.output.spec;
  return {
    images: containers.flatMap(({ image }) => image ?? []),
    mounts: volumes.flatMap(({ hostPath }) => hostPath ?? []),
    containers: containers.map(({ command, args, volumeMounts }) => ({
      named: [...command, ...args].flatMap((word) => {
        const [, flag = '', value = ''] = /^--([a-z-]+)=(.+)$/.exec(word) ?? [];
        return filePathsInFlagValue(flag, value).map((path) => ({ flag, path }));
      }),
      hostPath: (inside) => {
        const mount = volumeMounts
          .filter(({ mountPath }) => inside === mountPath || inside.startsWith(`${mountPath}/`))
          .sort((one, other) => other.mountPath.length - one.mountPath.length)[0];
        const from = volumes.find(({ name }) => name === mount?.name)?.hostPath?.path;
        return from === undefined ? undefined : posix.join(from, inside.slice(mount?.mountPath.length));
      },
    })),
  };
}

function parsed(text: string): unknown {
  try {
    return parseCachedYaml(text);
  } catch {
    return undefined;
  }
}
