import { posix } from 'node:path';
import * as v from 'valibot';
import { Bucket } from '../../../core/data/bbolt/bucket.ts';
import { Database } from '../../../core/data/bbolt/database.ts';
import { Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { decode } from '../../../core/base/protocol/decode.ts';
import { pathExists } from '../../host/fs/paths.ts';
import { HostFilesystem } from '../../host/fs/root.ts';
import { openRuntime } from '../../runtime/cri.ts';
import { findImageId, findLastEtcdImageId } from '../../runtime/image-id.ts';
import { dockerDataRoot } from '../../setups/docker.ts';
import {
  fullImageName,
  imageDigestSchema,
  digestHexOf,
  type ImageConfig,
  layerChainIds,
  imageConfig,
  readImageStoreJson,
  type ImageLookupFn,
  folderNameSchema,
} from './image-store.ts';
import type { ContainerFilesystem } from './layers.ts';

const defaultStores = [
  '/var/lib/containerd',
  '/var/lib/containers/storage',
  '/var/lib/rancher/rke2/agent/containerd',
  '/var/lib/rancher/k3s/agent/containerd',
];

/**
 * Finds the directories where the container runtime has unpacked an image. This only reads files, so it needs no
 * container, mount or kubelet, and leaves nothing behind. If the runtime doesn't answer, searches the default image
 * stores by image name.
 * @returns undefined if the node doesn't have the image as plain directories.
 * @throws {Failure} if no store has the image and one of them couldn't be read.
 */
export async function findImage(image: string, root: HostFilesystem): Promise<ContainerFilesystem | undefined> {
  const { id, folder } = await askRuntime(image, root);
  const dockerStore = await dockerDataRoot(root);
  // Try the reported directory and its parent: Docker reports the root of its image store, but other runtimes report a
  // subdirectory.
  const reportedStores = folder === undefined ? [] : [folder, posix.dirname(folder)];
  const query = { id, name: fullImageName(image) };
  let failure: Failure | undefined;
  for (const store of new Set([
    ...reportedStores,
    ...defaultStores,
    dockerStore,
    posix.join(dockerStore, 'containerd/daemon'),
  ])) {
    for (const search of [findInContainerd, findInCrio, findInDocker]) {
      const storedImage = await catchFailure(search(store, query, root));
      if (storedImage instanceof Failure) failure ??= storedImage;
      else if (storedImage !== undefined) {
        const layers = await Promise.all(
          storedImage.layers.map(async (layer) => new HostFilesystem(await root.localPath(layer))),
        );
        return { layers, programFolders: programFolders(storedImage.config) };
      }
    }
  }
  if (failure !== undefined) throw failure;
  return undefined;
}

async function askRuntime(
  image: string,
  root: HostFilesystem,
): Promise<{ readonly id?: string | undefined; readonly folder?: string | undefined }> {
  try {
    using runtime = await openRuntime(root);
    // Tolerate a failure to get the store's directory, since the image ID is useful without it. CRI-O and dockershim
    // measure the store's size before they reply, which can time out.
    const [reportedId, folder] = await Promise.all([
      catchFailure(findImageId(image, runtime, root)).then((id) =>
        typeof id === 'string' ? id : findLastEtcdImageId(image, runtime),
      ),
      runtime.imageFolder().catch(() => undefined),
    ]);
    // Normalize the ID, because CRI-O omits the `sha256:` prefix.
    const id = `sha256:${digestHexOf(reportedId ?? '')}`;
    return { id: v.is(imageDigestSchema, id) ? id : undefined, folder };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return {};
  }
}

/** The image's PATH, and the directory of its default command. */
function programFolders({ config: { Env, Entrypoint, Cmd } }: ImageConfig): readonly string[] {
  const path = Env.findLast((variable) => variable.startsWith('PATH='))?.slice('PATH='.length) ?? '';
  const [command = ''] = [...Entrypoint, ...Cmd];
  return [...path.split(':'), posix.dirname(command)].filter((folder) => posix.isAbsolute(folder));
}

// containerd's store: a content directory with the image's documents, and a snapshotter with the unpacked layers.

/**
 * The snapshotters that keep layers as plain directories. With overlayfs, each layer holds only its own changes
 * (`isStacked`). With the others, the top layer has all files.
 */
const snapshotters = [
  { name: 'overlayfs', subfolder: 'fs', isStacked: true },
  { name: 'fuse-overlayfs', subfolder: 'fs', isStacked: true },
  { name: 'native', subfolder: '', isStacked: false },
  { name: 'btrfs', subfolder: '', isStacked: false },
];

const descriptorSchema = v.object({ digest: imageDigestSchema });
/** An index of platforms, the manifest for one platform, or the configuration that a manifest points to. */
const imageDocumentSchema = v.union([
  imageConfig,
  v.object({ manifests: v.array(descriptorSchema) }),
  v.object({ config: descriptorSchema, layers: v.array(v.unknown()) }),
]);

const findInContainerd: ImageLookupFn = async (folder, { id, name }, root) => {
  const topDigest =
    id ?? (await findDigestByName(posix.join(folder, 'io.containerd.metadata.v1.bolt/meta.db'), name, root));
  if (topDigest === undefined) return undefined;
  // Try every platform in a multi-platform image. Only this machine's platform is unpacked, so no other can match.
  for await (const config of findImageConfigs(topDigest, folder, root)) {
    for (const { name: snapshotter, subfolder, isStacked } of snapshotters) {
      const snapshotterFolder = posix.join(folder, `io.containerd.snapshotter.v1.${snapshotter}`);
      const chainIds = layerChainIds(config).slice(0, isStacked ? undefined : 1);
      const snapshotIds = await readSnapshotIds(posix.join(snapshotterFolder, 'metadata.db'), chainIds, root);
      if (snapshotIds !== undefined) {
        return {
          config,
          layers: snapshotIds.map((snapshotId) =>
            posix.join(snapshotterFolder, 'snapshots', String(snapshotId), subfolder),
          ),
        };
      }
    }
  }
  return undefined;
};

/**
 * Limits recursion in a damaged store. In an intact store, documents are named by their hash, so they can't form a
 * cycle.
 */
const maxIndexDepth = 4;

async function* findImageConfigs(
  topDigest: string,
  folder: string,
  root: HostFilesystem,
  depth = 0,
): AsyncGenerator<ImageConfig> {
  const blobPath = posix.join(folder, 'io.containerd.content.v1.content/blobs/sha256', digestHexOf(topDigest));
  const content = await readImageStoreJson(imageDocumentSchema, blobPath, root);
  if (content === undefined || depth > maxIndexDepth) return;
  if ('rootfs' in content) yield content;
  else {
    for (const child of 'manifests' in content ? content.manifests : [content.config]) {
      yield* findImageConfigs(child.digest, folder, root, depth + 1);
    }
  }
}

/** Reads `v1/NAMESPACE/images/NAME/target/digest` (containerd, core/metadata/buckets.go). */
function findDigestByName(file: string, name: string, root: HostFilesystem): Promise<string | undefined> {
  return withDatabase(file, root, async (database) => {
    // The namespaces of the kubelet, of Docker, and of ctr and nerdctl.
    for (const namespace of ['k8s.io', 'moby', 'default']) {
      const target = await bucketAt(database, ['v1', namespace, 'images', name, 'target']);
      const digest = (await target?.get(Buffer.from('digest')))?.toString();
      if (v.is(imageDigestSchema, digest)) return digest;
    }
    return undefined;
  });
}

/**
 * Reads `v1/snapshots/NAMESPACE/NUMBER/CHAIN-ID/id`, which names a layer's directory (containerd,
 * core/snapshots/storage/bolt.go). Undefined unless all layers are there.
 */
function readSnapshotIds(
  file: string,
  chainIds: readonly string[],
  root: HostFilesystem,
): Promise<number[] | undefined> {
  return withDatabase(file, root, async (database) => {
    const snapshotIdsByChainId = new Map<string, number>();
    for await (const { page, first } of (await bucketAt(database, ['v1', 'snapshots']))?.leaves() ?? []) {
      for (let index = first; index < page.count; index++) {
        const chainId = posix.basename(page.key(index).toString());
        if (!page.isBucket(index) || !chainIds.includes(chainId)) continue;
        const varint = await Bucket.ofElement(database.pages, page, index).get(Buffer.from('id'));
        if (varint !== undefined) {
          snapshotIdsByChainId.set(
            chainId,
            varint.reduceRight((sum, byte) => sum * 128 + (byte & 127), 0),
          );
        }
      }
    }
    const snapshotIds = chainIds.flatMap((chainId) => snapshotIdsByChainId.get(chainId) ?? []);
    return snapshotIds.length === chainIds.length ? snapshotIds : undefined;
  });
}

async function bucketAt(database: Database, names: readonly string[]): Promise<Bucket | undefined> {
  let bucket = database.root;
  for (const name of names) {
    const position = await bucket.find(Buffer.from(name));
    if (position === undefined || !position.page.isBucket(position.first)) return undefined;
    bucket = Bucket.ofElement(database.pages, position.page, position.first);
  }
  return bucket;
}

const maxAttempts = 3;

/**
 * Reads one of containerd's databases without locking it, since containerd holds the lock. Retries if containerd writes
 * during the read.
 */
async function withDatabase<Result>(
  file: string,
  root: HostFilesystem,
  read: (database: Database) => Promise<Result>,
): Promise<Result | undefined> {
  const path = await root.localPath(file);
  if (!(await pathExists(path))) return undefined;
  for (let attempt = 1; ; attempt++) {
    try {
      await using source = await openFile(path);
      const result = await read(await Database.open(source));
      await source.assertUnchanged();
      return result;
    } catch (error) {
      if (attempt === maxAttempts) throw error;
    }
  }
}

// The store of CRI-O and Podman (containers/storage, images.go and layers.go).

/** The storage drivers that keep layers as plain directories. */
const crioDrivers = [
  { name: 'overlay', parentFolder: '', subfolder: 'diff', isStacked: true },
  { name: 'vfs', parentFolder: 'dir', subfolder: '', isStacked: false },
  { name: 'btrfs', parentFolder: 'subvolumes', subfolder: '', isStacked: false },
];

const crioImagesSchema = v.array(
  v.object({
    id: folderNameSchema,
    names: v.nullish(v.array(v.string()), []),
    /** The top layer. */
    layer: v.optional(folderNameSchema),
  }),
);
const crioLayersSchema = v.array(v.object({ id: folderNameSchema, parent: v.optional(folderNameSchema) }));

const findInCrio: ImageLookupFn = async (folder, query, root) => {
  for (const { name, parentFolder, subfolder, isStacked } of crioDrivers) {
    const indexFolder = posix.join(folder, `${name}-images`);
    const image = (await readImageStoreJson(crioImagesSchema, posix.join(indexFolder, 'images.json'), root))?.find(
      ({ id, names }) => (query.id === undefined ? names.includes(query.name) : id === digestHexOf(query.id)),
    );
    if (image?.layer === undefined) continue;
    // The configuration is stored under its digest, which is encoded because it contains a colon.
    const configFile = `=${Buffer.from(`sha256:${image.id}`).toString('base64')}`;
    const config = await readImageStoreJson(imageConfig, posix.join(indexFolder, image.id, configFile), root);
    const allLayers = await readImageStoreJson(
      crioLayersSchema,
      posix.join(folder, `${name}-layers/layers.json`),
      root,
    );
    if (config === undefined || allLayers === undefined) continue;
    const parents = new Map(allLayers.map(({ id, parent }) => [id, parent]));
    const layerIds = new Set([image.layer]);
    // Collect all ancestor layers. This works because iterating over a Set also visits entries added during the loop.
    if (isStacked) for (const id of layerIds) layerIds.add(parents.get(id) ?? id);
    return { config, layers: [...layerIds].map((id) => posix.join(folder, name, parentFolder, id, subfolder)) };
  }
  return undefined;
};

// Docker's own store, which cri-dockerd and dockershim use (moby, image/fs.go and layer/filestore.go).

/** The storage drivers that keep layers as plain directories. */
const dockerDrivers = [
  { name: 'overlay2', parentFolder: '', subfolder: 'diff', isStacked: true },
  { name: 'fuse-overlayfs', parentFolder: '', subfolder: 'diff', isStacked: true },
  { name: 'vfs', parentFolder: 'dir', subfolder: '', isStacked: false },
  { name: 'btrfs', parentFolder: 'subvolumes', subfolder: '', isStacked: false },
];

const dockerRepositoriesSchema = v.object({
  Repositories: v.record(v.string(), v.record(v.string(), imageDigestSchema)),
});

const findInDocker: ImageLookupFn = async (folder, query, root) => {
  for (const { name, parentFolder, subfolder, isStacked } of dockerDrivers) {
    const indexFolder = posix.join(folder, 'image', name);
    const id = query.id ?? (await findDockerImageId(indexFolder, query.name, root));
    if (id === undefined) continue;
    const config = await readImageStoreJson(
      imageConfig,
      posix.join(indexFolder, 'imagedb/content/sha256', digestHexOf(id)),
      root,
    );
    if (config === undefined) continue;
    const layers: string[] = [];
    for (const chainId of layerChainIds(config).slice(0, isStacked ? undefined : 1)) {
      const file = posix.join(indexFolder, 'layerdb/sha256', digestHexOf(chainId), 'cache-id');
      const layer = decode(folderNameSchema, await root.readText(file), { what: file });
      layers.push(posix.join(folder, name, parentFolder, layer, subfolder));
    }
    return { config, layers };
  }
  return undefined;
};

async function findDockerImageId(indexFolder: string, name: string, root: HostFilesystem): Promise<string | undefined> {
  const content = await readImageStoreJson(
    dockerRepositoriesSchema,
    posix.join(indexFolder, 'repositories.json'),
    root,
  );
  const images = Object.values(content?.Repositories ?? {}).flatMap((repository) => Object.entries(repository));
  return images.find(([reference]) => fullImageName(reference) === name)?.[1];
}
