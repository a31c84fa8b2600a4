import type * as v from 'valibot';
import { advise, Failure, messageOf } from '../../core/base/errors/failure.ts';
import { decode, tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { GrpcError, grpcStatus, type GrpcTarget } from '../../core/cluster/grpc/session.ts';
import { UnaryGrpcClient } from '../../core/cluster/grpc/unary.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import {
  containerStatusReply,
  criProtoDefinitions,
  criVersions,
  imageFsInfoReply,
  imageStatusReply,
  listContainersReply,
  listPodSandboxReply,
  emptyReply,
  criServiceName,
  containerVerboseInfo,
  runtimeConfigReply,
  statusReply,
  versionReply,
  type ContainerStatus,
  type CriVersion,
  type PodSandbox,
  type RuntimeContainer,
} from './cri-messages.ts';
import { findRuntimeSocket } from './socket.ts';

/** Timeout for a call. A healthy runtime answers within milliseconds, but a full disk can slow it down. */
const requestTimeoutMs = 3_000;

/**
 * A client for the runtime that the kubelet uses. The clients of one inspection share a connection.
 * @throws {Failure} `runtime-not-found`.
 */
export async function openRuntime(root: HostFilesystem): Promise<ContainerRuntime> {
  return new ContainerRuntime(await findRuntimeSocket(root), { isShared: root.isCached });
}

/**
 * Client for this node's container runtime. Every call has a deadline and is never retried.
 * @throws {Failure} `runtime-unavailable`, with the runtime's message.
 */
export class ContainerRuntime implements Disposable {
  readonly socketPath: string;
  readonly #grpc: UnaryGrpcClient;
  /** The CRI version that the runtime supports, detected on the first call. */
  #apiVersion: Promise<CriVersion> | undefined;

  /** `socketPath` is the path as this process sees it. Connects on the first call. */
  constructor(socketPath: string, { isShared }: Pick<GrpcTarget, 'isShared'> = {}) {
    this.socketPath = socketPath;
    this.#grpc = new UnaryGrpcClient({
      url: `unix:${socketPath}`,
      credentials: {},
      isShared,
      definitions: criProtoDefinitions,
    });
  }

  /**
   * Creates a client for an image service on a separate socket. That service has no Version RPC, so the new client
   * reuses this client's CRI version. Make a call on this client first, so that the version is known.
   */
  imageServiceAt(socketPath: string): Pick<ContainerRuntime, 'imageId'> & Disposable {
    const service = new ContainerRuntime(socketPath);
    service.#apiVersion = this.#apiVersion;
    return service;
  }

  async version(): Promise<v.InferOutput<typeof versionReply>> {
    return this.#call(versionReply, 'Version', {});
  }

  criVersion(): Promise<CriVersion> {
    return (this.#apiVersion ??= this.#findVersion());
  }

  /** Containers that have all these labels, including exited ones, newest first. */
  async containers(labelSelector: Readonly<Record<string, string>>): Promise<readonly RuntimeContainer[]> {
    const { containers } = await this.#call(listContainersReply, 'ListContainers', { filter: { labelSelector } });
    return containers.toSorted((a, b) => Number(b.createdAt - a.createdAt));
  }

  /** Includes the PID if the container is running. */
  async containerStatus(id: string): Promise<ContainerStatus> {
    const { status, info } = await this.#call(containerStatusReply, 'ContainerStatus', {
      containerId: id,
      verbose: true,
    });
    return { ...status, pid: status.state === 'running' ? readPid(info['info']) : undefined };
  }

  /** Sandboxes that have all these labels, including stopped ones. */
  async podSandboxes(labelSelector: Readonly<Record<string, string>>): Promise<readonly PodSandbox[]> {
    return (await this.#call(listPodSandboxReply, 'ListPodSandbox', { filter: { labelSelector } })).items;
  }

  /** Sends SIGTERM, then SIGKILL after the grace period, and waits for the container to exit. Idempotent. */
  async stopContainer(id: string, graceSeconds: number): Promise<void> {
    await this.#call(
      emptyReply,
      'StopContainer',
      { containerId: id, timeout: graceSeconds },
      graceSeconds * 1000 + 10_000,
    );
  }

  /** Removes an exited container; its log stays in the kubelet's directory. Idempotent. */
  async removeContainer(id: string): Promise<void> {
    await this.#call(emptyReply, 'RemoveContainer', { containerId: id }, 10_000);
  }

  /** Kills everything left in the sandbox. Idempotent. */
  async stopPodSandbox(id: string): Promise<void> {
    await this.#call(emptyReply, 'StopPodSandbox', { podSandboxId: id }, 30_000);
  }

  /** Undefined if the runtime doesn't have the image. */
  async imageId(image: string): Promise<string | undefined> {
    const { image: status } = await this.#call(imageStatusReply, 'ImageStatus', { image: { image } });
    return status?.id || undefined;
  }

  /** Uses the runtime's own mirrors and credentials, as kubeadm does. */
  async pullImage(image: string, timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'PullImage', { image: { image } }, timeoutMs);
  }

  /** The host directory that holds the images; undefined if the runtime doesn't report it. */
  async imageFolder(): Promise<string | undefined> {
    const { imageFilesystems } = await this.#call(imageFsInfoReply, 'ImageFsInfo', {});
    return imageFilesystems[0]?.fsId?.mountpoint || undefined;
  }

  /**
   * Fetches what the runtime reports about its cgroup driver. containerd 2 and CRI-O 1.28 report the driver directly.
   * Older containerd versions return their whole configuration as JSON, which may contain registry passwords. Never
   * throws, because both RPCs are optional.
   */
  async cgroupSettings(): Promise<{ announcedDriver?: 'systemd' | 'cgroupfs'; configuration?: string | undefined }> {
    const [config, status] = await Promise.all([
      this.#call(runtimeConfigReply, 'RuntimeConfig', {}).catch(() => undefined),
      this.#call(statusReply, 'Status', { verbose: true }).catch(() => undefined),
    ]);
    if (config === undefined) return { configuration: status?.info['config'] };
    return { announcedDriver: config.linux.cgroupDriver === 'SYSTEMD' ? 'systemd' : 'cgroupfs' };
  }

  /** The sandbox (pause) image, which every pod needs. Undefined if the runtime doesn't report it. */
  async sandboxImage(): Promise<string | undefined> {
    const status = await this.#call(statusReply, 'Status', { verbose: true }).catch(() => undefined);
    return /"sandboxImage":"([^"]+)"/.exec(status?.info['config'] ?? '')?.[1];
  }

  [Symbol.dispose](): void {
    this.#grpc[Symbol.dispose]();
  }

  async #call<Schema extends v.GenericSchema>(
    schema: Schema,
    method: string,
    request: object,
    timeoutMs: number = requestTimeoutMs,
  ): Promise<v.InferOutput<Schema>> {
    let reply: unknown;
    try {
      const version = await this.criVersion();
      const service = criServiceName(method.includes('Image') ? 'ImageService' : 'RuntimeService', version);
      reply = await this.#grpc.call(service, method, request, timeoutMs);
    } catch (cause) {
      // Detect the version again next time: the runtime may have been upgraded.
      this.#apiVersion = undefined;
      throw new Failure({
        reason: 'runtime-unavailable',
        what: `the container runtime does not answer ${method} on ${this.socketPath}`,
        why: messageOf(cause),
        next: advise`on the node: $ systemctl status containerd kubelet`,
        cause,
      });
    }
    return decode(schema, reply, { what: `the container runtime's reply to ${method}` });
  }

  /** Picks the newest API version that implements Version, as kubelets 1.23 to 1.25 do. */
  async #findVersion(): Promise<CriVersion> {
    for (const version of criVersions) {
      try {
        await this.#grpc.call(criServiceName('RuntimeService', version), 'Version', {}, requestTimeoutMs);
        return version;
      } catch (error) {
        if (!(error instanceof GrpcError) || error.code !== grpcStatus.unimplemented) throw error;
      }
    }
    throw new Error(
      `it has neither runtime.${criVersions.join(' nor runtime.')}: Docker's own containerd has its CRI plugin disabled`,
    );
  }
}

function readPid(info: string | undefined): number | undefined {
  // `info` is debug output, and isn't guaranteed to be JSON.
  return tryDecodeJson(containerVerboseInfo, info)?.pid;
}
