/** The few RPCs of the container runtime interface (CRI) that the agent calls (cri-api, pkg/apis/runtime/v1/api.proto). */
import * as v from 'valibot';
import {
  boolField,
  defineProtoPackage,
  int64Field,
  repeatedField,
  messageField,
  defineService,
  stringField,
  stringMapField,
} from '../../core/cluster/grpc/definitions.ts';

/**
 * The API versions in the order in which the kubelet tries them; they differ only in the package's name. containerd before 1.6 and dockershim only
 * have `v1alpha2`.
 */
export const criVersions = ['v1', 'v1alpha2'] as const;
export type CriVersion = (typeof criVersions)[number];

/** The full gRPC name of a CRI service. The runtime and image services share one socket. */
export function criServiceName(name: 'RuntimeService' | 'ImageService', version: CriVersion): string {
  return `runtime.${version}.${name}`;
}

export const criDefinitions = {
  ContainerState: { values: { CONTAINER_CREATED: 0, CONTAINER_RUNNING: 1, CONTAINER_EXITED: 2, CONTAINER_UNKNOWN: 3 } },
  PodSandboxState: { values: { SANDBOX_READY: 0, SANDBOX_NOTREADY: 1 } },
  VersionRequest: { fields: {} },
  VersionResponse: { fields: { runtimeName: stringField(2) } },
  ContainerMetadata: { fields: { attempt: messageField('uint32', 2) } },
  ContainerFilter: { fields: { labelSelector: stringMapField(4) } },
  ListContainersRequest: { fields: { filter: messageField('ContainerFilter', 1) } },
  Container: {
    fields: {
      id: stringField(1),
      metadata: messageField('ContainerMetadata', 3),
      state: messageField('ContainerState', 6),
      createdAt: int64Field(7),
    },
  },
  ListContainersResponse: { fields: { containers: repeatedField('Container', 1) } },
  ContainerStatusRequest: { fields: { containerId: stringField(1), verbose: boolField(2) } },
  ContainerStatus: {
    fields: {
      state: messageField('ContainerState', 3),
      startedAt: int64Field(5),
      finishedAt: int64Field(6),
      exitCode: messageField('int32', 7),
      image: messageField('ImageSpec', 8),
      reason: stringField(10),
      message: stringField(11),
      logPath: stringField(15),
    },
  },
  ContainerStatusResponse: { fields: { status: messageField('ContainerStatus', 1), info: stringMapField(2) } },
  PodSandboxFilter: { fields: { labelSelector: stringMapField(3) } },
  ListPodSandboxRequest: { fields: { filter: messageField('PodSandboxFilter', 1) } },
  PodSandbox: { fields: { id: stringField(1), state: messageField('PodSandboxState', 3), createdAt: int64Field(4) } },
  ListPodSandboxResponse: { fields: { items: repeatedField('PodSandbox', 1) } },
  StopContainerRequest: { fields: { containerId: stringField(1), timeout: int64Field(2) } },
  RemoveContainerRequest: { fields: { containerId: stringField(1) } },
  StopPodSandboxRequest: { fields: { podSandboxId: stringField(1) } },
  StatusRequest: { fields: { verbose: boolField(1) } },
  StatusResponse: { fields: { info: stringMapField(2) } },
  CgroupDriver: { values: { SYSTEMD: 0, CGROUPFS: 1 } },
  LinuxRuntimeConfiguration: { fields: { cgroupDriver: messageField('CgroupDriver', 1) } },
  RuntimeConfigRequest: { fields: {} },
  RuntimeConfigResponse: { fields: { linux: messageField('LinuxRuntimeConfiguration', 1) } },
  Done: { fields: {} },
  ImageSpec: { fields: { image: stringField(1) } },
  ImageStatusRequest: { fields: { image: messageField('ImageSpec', 1) } },
  Image: { fields: { id: stringField(1) } },
  ImageStatusResponse: { fields: { image: messageField('Image', 1) } },
  PullImageRequest: { fields: { image: messageField('ImageSpec', 1) } },
  ImageFsInfoRequest: { fields: {} },
  FilesystemIdentifier: { fields: { mountpoint: stringField(1) } },
  FilesystemUsage: { fields: { fsId: messageField('FilesystemIdentifier', 2) } },
  ImageFsInfoResponse: { fields: { imageFilesystems: repeatedField('FilesystemUsage', 1) } },
  ImageService: defineService(['ImageStatus', 'ImageFsInfo'], ['PullImage']),
  RuntimeService: defineService(
    ['Version', 'ListContainers', 'ContainerStatus', 'ListPodSandbox', 'Status', 'RuntimeConfig'],
    ['StopContainer', 'RemoveContainer', 'StopPodSandbox'],
  ),
};

export const criProtoDefinitions = defineProtoPackage(criDefinitions);

/**
 * Nanoseconds since 1970 as a string; zero if unset. Docker's runtimes, and sometimes containerd, send Go's zero time
 * instead, which is negative.
 */
const timestampNsSchema = v.pipe(
  v.string(),
  v.regex(/^-?\d+$/, 'it is not a time'),
  v.transform((decimal) => (decimal.startsWith('-') ? 0n : BigInt(decimal))),
);
const containerState = v.pipe(
  v.picklist(['CONTAINER_CREATED', 'CONTAINER_RUNNING', 'CONTAINER_EXITED', 'CONTAINER_UNKNOWN']),
  v.transform((name) => stateNames[name]),
);
const stateNames = {
  CONTAINER_CREATED: 'created',
  CONTAINER_RUNNING: 'running',
  CONTAINER_EXITED: 'exited',
  CONTAINER_UNKNOWN: 'unknown',
} as const;

export const versionReply = v.object({ runtimeName: v.string() });

export const listContainersReply = v.object({
  containers: v.array(
    v.object({
      id: v.string(),
      metadata: v.object({ attempt: v.number() }),
      state: containerState,
      createdAt: timestampNsSchema,
    }),
  ),
});
export type RuntimeContainer = v.InferOutput<typeof listContainersReply>['containers'][number];

export const containerStatusReply = v.object({
  status: v.object({
    state: containerState,
    startedAt: timestampNsSchema,
    finishedAt: timestampNsSchema,
    exitCode: v.number(),
    image: v.nullish(v.object({ image: v.string() })),
    reason: v.string(),
    message: v.string(),
    logPath: v.string(),
  }),
  info: v.record(v.string(), v.string()),
});
export type ContainerStatus = v.InferOutput<typeof containerStatusReply>['status'] & {
  readonly pid: number | undefined;
};

export const listPodSandboxReply = v.object({
  items: v.array(
    v.object({
      id: v.string(),
      state: v.pipe(
        v.picklist(['SANDBOX_READY', 'SANDBOX_NOTREADY']),
        v.transform((name) => name === 'SANDBOX_READY'),
      ),
      createdAt: timestampNsSchema,
    }),
  ),
});
export type PodSandbox = v.InferOutput<typeof listPodSandboxReply>['items'][number];

/** containerd and CRI-O both put the process id into the verbose `info`, as JSON text. */
export const containerVerboseInfo = v.object({ pid: v.pipe(v.number(), v.integer(), v.minValue(1)) });

/** `image` is absent if the runtime doesn't have it. */
export const imageStatusReply = v.object({ image: v.nullish(v.object({ id: v.string() })) });

export const imageFsInfoReply = v.object({
  imageFilesystems: v.array(v.object({ fsId: v.nullish(v.object({ mountpoint: v.string() })) })),
});

export const statusReply = v.object({ info: v.record(v.string(), v.string()) });

export const runtimeConfigReply = v.object({ linux: v.object({ cgroupDriver: v.picklist(['SYSTEMD', 'CGROUPFS']) }) });

export const emptyReply = v.object({});
