/**
 * Loads the real product with its surroundings replaced by the simulation: files, clocks, etcd, the container runtime
 * and the network. The exported modules are the real ones, bound to `world()`.
 */
import * as childProcess from 'node:child_process';
import * as crypto from 'node:crypto';
import * as files from 'node:fs/promises';
import * as http from 'node:http';
import * as http2 from 'node:http2';
import * as https from 'node:https';
import * as net from 'node:net';
import { posix } from 'node:path';
import * as timers from 'node:timers/promises';
import * as tls from 'node:tls';
import type * as apiServer from '../../../agent/api-server/send-request.ts';
import type * as advanceWalCommitIndex from '../../../agent/data-dir/raise-commit.ts';
import type * as buildDataDirFromSnapshot from '../../../agent/etcd-tools/build-data.ts';
import type * as findEtcdProgram from '../../../agent/etcd-tools/find-etcd.ts';
import type * as findRestoreTool from '../../../agent/etcd-tools/find-tool.ts';
import type * as loneMember from '../../../agent/etcd-tools/standalone-member.ts';
import type * as memberClient from '../../../core/cluster/etcd/member-client.ts';
import type * as snapshot from '../../../core/cluster/etcd/snapshot.ts';
import type * as session from '../../../core/cluster/grpc/session.ts';
import type * as unary from '../../../core/cluster/grpc/unary.ts';
import type * as dataHolder from '../../../agent/host/fs/lock-holder.ts';
import type * as hostCommands from '../../../agent/host/host-commands.ts';
import type * as etcdVersion from '../../../agent/inspect/etcd-version.ts';
import type * as inspectFiles from '../../../agent/inspect/inspect-files.ts';
import type * as cri from '../../../agent/runtime/cri.ts';
import type * as etcdContainer from '../../../agent/runtime/etcd-container.ts';
import type * as kubelet from '../../../agent/runtime/kubelet.ts';
import type * as service from '../../../agent/runtime/service.ts';
import type * as socket from '../../../agent/runtime/socket.ts';
import type * as asSnapshot from '../../../core/data/database/as-snapshot.ts';
import type * as hashSource from '../../../core/data/database/hash-source.ts';
import type * as summary from '../../../core/data/database/summary.ts';
import type * as clusterUid from '../../../core/data/keyspace/cluster-uid.ts';
import type * as hostPath from '../../../core/base/files/host-path.ts';
import type * as source from '../../../core/base/files/source.ts';
import type * as blockBuffers from '../../../core/base/protocol/block-buffers.ts';
import type * as blockReader from '../../../core/base/protocol/block-reader.ts';
import type * as blockWriter from '../../../core/base/protocol/block-writer.ts';
import type * as verify from '../../../core/data/snapshot/verify.ts';
import type * as readWal from '../../../core/data/wal/read-wal.ts';
import type * as keepFile from '../../../plugin/backups/kept/keep-file.ts';
import type * as keptFolder from '../../../plugin/backups/kept/kept-folder.ts';
import type * as save from '../../../plugin/backups/save/save.ts';
import type * as lost from '../../../core/data/compare/compare-snapshot.ts';
import type * as agentSession from '../../../plugin/connect/agent/agent-session.ts';
import type * as ask from '../../../plugin/report/ask.ts';
import type * as resolveLocalSnapshot from '../../../plugin/snapshot-source/local-snapshot.ts';
import type * as snapshotFacts from '../../../plugin/snapshot-source/snapshot-facts.ts';
import { SimulatedClient } from './etcd-client.ts';
import * as laptop from './laptop.ts';
import { SimulatedSession } from './link.ts';
import { connect, GrpcError, grpcStatus } from './network.ts';
import { piecesOf, readBlocks, writeBlocks } from './pieces.ts';
import { napMs } from './programs.ts';
import { decodeJson, inPod, lineByLine, remembering, untilChanged } from './remembered.ts';
import { containerState, findKubelet, kubeletSetting, runOnHost, SimulatedRuntime } from './runtime.ts';
import { world } from './stage.ts';
import { refuse, standIn } from './stand-in.ts';
import * as tools from './tools.ts';

/** Forwards each call to the current world's disks. */
const onSimulatedDisks = (name: string) => {
  const call = (...words: unknown[]) => {
    const known = world().files.promises as unknown as Readonly<Record<string, (...words: unknown[]) => unknown>>;
    return known[name] === undefined ? refuse(`${name} of node:fs/promises`) : known[name](...words);
  };
  return [name, call] as const;
};

standIn<typeof files>('node:fs/promises', {
  ...Object.fromEntries(Object.keys(files).map(onSimulatedDisks)),
  constants: files.constants,
});
// The simulation must never touch the real machine.
standIn<typeof childProcess>(
  'node:child_process',
  Object.fromEntries(Object.keys(childProcess).map((name) => [name, () => refuse(name)])),
);
standIn<typeof net>('node:net', { ...net, connect, createConnection: connect, createServer: () => refuse('a server') });
standIn<typeof tls>('node:tls', { ...tls, connect, createServer: () => refuse('a server') });
for (const [path, module] of Object.entries({ 'node:http': http, 'node:https': https, 'node:http2': http2 })) {
  const closed = ['connect', 'createServer', 'get', 'request'].map(
    (name) => [name, () => refuse(`${name} of ${path}`)] as const,
  );
  standIn<typeof module>(path, { ...module, ...Object.fromEntries(closed) });
}
standIn<typeof session>('../../../core/cluster/grpc/session.ts', { GrpcError, grpcStatus });
standIn<typeof unary>('../../../core/cluster/grpc/unary.ts', {});
// Makes operation IDs depend only on the seed.
standIn<typeof crypto>('node:crypto', { ...crypto, randomInt: (limit: number) => world().random.below(limit) });
standIn<typeof timers>('node:timers/promises', {
  ...timers,
  setTimeout: (delayMs = 0, ...words: [unknown?, object?]) => world().sleep(napMs(delayMs), ...words),
});

// These disks have no symlinks or systemd units: etcd and the API servers are static pods.
standIn<typeof hostPath>('../../../core/base/files/host-path.ts', {
  resolveHostSymlinks: (_root: string, path: string) => Promise.resolve(posix.normalize(path)),
});
standIn<typeof service>('../../../agent/runtime/service.ts', {
  findSystemdUnitFile: () => Promise.resolve(undefined),
  findSystemdServicesByName: () => Promise.resolve([]),
});
standIn<typeof kubelet>('../../../agent/runtime/kubelet.ts', {
  findKubeletCommandLine: findKubelet,
  readKubeletSetting: kubeletSetting,
});

// Cache the pure parsers and editors.
const decode = await import('../../../core/base/protocol/decode.ts');
standIn<typeof decode>('../../../core/base/protocol/decode.ts', { ...decode, decodeJson });
const journal = await import('../../../core/cluster/operation/journal.ts');
standIn<typeof journal>('../../../core/cluster/operation/journal.ts', {
  ...journal,
  parseJournal: lineByLine(journal.parseJournal),
});
const pods = await import('../../../agent/config-files/static-manifest.ts');
standIn<typeof pods>('../../../agent/config-files/static-manifest.ts', {
  ...pods,
  parseManifest: remembering(pods.parseManifest),
  findEtcdContainer: inPod(pods.findEtcdContainer),
  findContainerByProgram: inPod(pods.findContainerByProgram),
});
const flags = await import('../../../agent/config-files/edit-manifest.ts');
standIn<typeof flags>('../../../agent/config-files/edit-manifest.ts', {
  ...flags,
  setEtcdFlags: remembering(flags.setEtcdFlags),
});
const servers = await import('../../../agent/api-server/etcd-servers.ts');
standIn<typeof servers>('../../../agent/api-server/etcd-servers.ts', {
  ...servers,
  withEtcdServers: remembering(servers.withEtcdServers),
});
const drafts = await import('../../../agent/control/adapt-configuration.ts');
standIn<typeof drafts>('../../../agent/control/adapt-configuration.ts', {
  ...drafts,
  adaptManifestForMember: remembering(drafts.adaptManifestForMember),
});
const folder = await import('../../../agent/runtime/manifest-directory.ts');
standIn<typeof folder>('../../../agent/runtime/manifest-directory.ts', {
  ...folder,
  readManifests: untilChanged(folder.readManifests),
});

// Transfers and file formats.
standIn<typeof blockBuffers>('../../../core/base/protocol/block-buffers.ts', {
  readFileWithReusedBuffer: piecesOf,
  freeChunksAfterUse: (bytes: unknown) => bytes,
  joinChunks: (bytes: unknown) => bytes,
});
standIn<typeof blockReader>('../../../core/base/protocol/block-reader.ts', { readBlocks });
standIn<typeof blockWriter>('../../../core/base/protocol/block-writer.ts', { writeBlocks });
standIn<typeof source>('../../../core/base/files/source.ts', { openFile: tools.openFile });
standIn<typeof summary>('../../../core/data/database/summary.ts', {
  readSummary: tools.readSummary,
  readFileSummary: async (file: string) => tools.readSummary(await tools.openFile(file)),
});
// The simulated data has no Kubernetes objects.
standIn<typeof clusterUid>('../../../core/data/keyspace/cluster-uid.ts', {
  searchClusterOrigin: () => Promise.resolve(undefined),
});
standIn<typeof hashSource>('../../../core/data/database/hash-source.ts', { hashSource: tools.verifySnapshot });
standIn<typeof asSnapshot>('../../../core/data/database/as-snapshot.ts', { readAsSnapshot: tools.readAsSnapshot });
standIn<typeof verify>('../../../core/data/snapshot/verify.ts', { verifySnapshot: tools.verifySnapshot });
standIn<typeof inspectFiles>('../../../agent/inspect/inspect-files.ts', {
  findWalDamage: () => Promise.resolve(undefined),
  checkStoppedDatabase: () => Promise.resolve(undefined),
  findPermissionProblem: () => Promise.resolve(undefined),
  findSalvageableData: () => Promise.resolve({}),
});
standIn<typeof etcdVersion>('../../../agent/inspect/etcd-version.ts', {
  etcdVersionOf: async (...[, known, sources]: Parameters<typeof etcdVersion.etcdVersionOf>) =>
    known.reportedVersion ?? (await sources.lastVersion()),
});
standIn<typeof readWal>('../../../core/data/wal/read-wal.ts', { readWal: tools.readWal });

// etcd, the container runtime, and etcd's tools.
standIn<typeof memberClient>('../../../core/cluster/etcd/member-client.ts', {
  MemberClient: SimulatedClient,
  isReadConfirmedByQuorum: tools.isReadConfirmedByQuorum,
});
standIn<typeof snapshot>('../../../core/cluster/etcd/snapshot.ts', { openSnapshot: tools.openSnapshot });
standIn<typeof etcdContainer>('../../../agent/runtime/etcd-container.ts', { readContainerState: containerState });
standIn<typeof hostCommands>('../../../agent/host/host-commands.ts', { createHostCommandRunner: () => runOnHost });
standIn<typeof cri>('../../../agent/runtime/cri.ts', {
  ContainerRuntime: SimulatedRuntime,
  openRuntime: () => Promise.resolve(new SimulatedRuntime()),
});
standIn<typeof socket>('../../../agent/runtime/socket.ts', { findRuntimeSocket: () => Promise.resolve('') });
standIn<typeof apiServer>('../../../agent/api-server/send-request.ts', {
  waitForApiServerReady: tools.untilReady,
  sendApiServerRequest: tools.sendApiServerRequest,
});
standIn<typeof dataHolder>('../../../agent/host/fs/lock-holder.ts', { findLockHolderPid: tools.holderOf });
standIn<typeof buildDataDirFromSnapshot>('../../../agent/etcd-tools/build-data.ts', {
  buildDataDirFromSnapshot: tools.buildDataDirFromSnapshot,
  removeBuiltDataDirs: tools.removeBuiltDataDirs,
});
standIn<typeof findEtcdProgram>('../../../agent/etcd-tools/find-etcd.ts', { findEtcdProgram: tools.findEtcdProgram });
standIn<typeof findRestoreTool>('../../../agent/etcd-tools/find-tool.ts', {
  findRestoreTool: tools.findRestoreTool,
  findBestRestoreTool: tools.findRestoreTool,
  nameOfTool: ({ program }: findRestoreTool.EtcdRestoreTool) => program,
});
standIn<typeof loneMember>('../../../agent/etcd-tools/standalone-member.ts', {
  withStandaloneMember: tools.withStandaloneMember,
  stopStandaloneMember: tools.stopStandaloneMember,
});
standIn<typeof advanceWalCommitIndex>('../../../agent/data-dir/raise-commit.ts', {
  advanceWalCommitIndex: tools.advanceWalCommitIndex,
});

// The user's machine. It reaches no node that the other nodes can't, so it has nothing to relay.
standIn('../../../plugin/operation/coordination/relay.ts', {
  AgentConnectionRelay: class {
    offerTo = () => Promise.resolve();
    [Symbol.dispose] = () => undefined;
  },
});
standIn<typeof agentSession>('../../../plugin/connect/agent/agent-session.ts', { RemoteSession: SimulatedSession });
standIn<typeof ask>('../../../plugin/report/ask.ts', {
  confirmDestructiveAction: laptop.answered,
  validateConfirmationFlags: () => undefined,
  assertCanConfirm: () => undefined,
  willAsk: () => true,
  formatStakes: () => '',
});
standIn<typeof lost>('../../../core/data/compare/compare-snapshot.ts', { compareSnapshot: laptop.compareSnapshot });
standIn<typeof snapshotFacts>('../../../plugin/snapshot-source/snapshot-facts.ts', {
  readSnapshotFacts: laptop.readSnapshotFacts,
});
standIn<typeof resolveLocalSnapshot>('../../../plugin/snapshot-source/local-snapshot.ts', {
  resolveLocalSnapshot: laptop.resolveLocalSnapshot,
});
standIn<typeof save>('../../../plugin/backups/save/save.ts', { saveSnapshot: laptop.saveSnapshot });
// The simulated laptop has no home and no key, so a kept snapshot is an ordinary file.
standIn<typeof keepFile>('../../../plugin/backups/kept/keep-file.ts', {
  planKeptFile: (_: unknown, path: string) => Promise.resolve({ path }),
  planKeptSnapshot: (_: unknown, purpose: string) => Promise.resolve({ path: `${purpose}-${Date.now()}.db` }),
  keepSnapshot: async ({ path }: keepFile.PlannedFile, write: (file: string) => Promise<object>) => ({
    ...(await write(path)),
    file: path,
  }),
});
standIn<typeof keptFolder>('../../../plugin/backups/kept/kept-folder.ts', { listKeptFiles: () => Promise.resolve([]) });

await import('./unchecked.ts');
// An import takes real time, during which the simulated clock would run on.
await (await import('../../../plugin/connect/agent/connection.ts')).loadAgentSessionModule();

export const { memberRoutes } = await import('../../../agent/operation/member-routes.ts');
export const { NodeOperationService } = await import('../../../agent/operation/operations.ts');
export const { createOperationCoordinator, operationRoutes } = await import('../../../agent/operation/routes.ts');
const asked = await import('../../../agent/setups/local-etcd.ts');
/** Caches how to reach a node's etcd, which depends only on its manifest. */
export const createLocalEtcdAccessor: typeof asked.createLocalEtcdAccessor = (configuration) => {
  const etcd = asked.createLocalEtcdAccessor(configuration);
  return { ...etcd, find: untilChanged(() => etcd.find()), endpoint: untilChanged(() => etcd.endpoint()) };
};
export const { factsRoute } = await import('../../support/local/facts-route.ts');
export const { agentRoutes } = await import('../../../agent/inspect/agent-routes.ts');

export const { runRepair } = await import('../../../plugin/operation/run-repair.ts');
export const { proposeAdd, proposeRejoin, proposeReplace } = await import('../../../plugin/repairs/member/join.ts');
export const { proposeRemove } = await import('../../../plugin/repairs/member/remove.ts');
export const { proposeStart } = await import('../../../plugin/repairs/member/start.ts');
export const { runAbandon } = await import('../../../plugin/operation/resume/run-abandon.ts');
export const { runResume } = await import('../../../plugin/operation/resume/run-resume.ts');
export const { runRollback } = await import('../../../plugin/operation/resume/run-rollback.ts');
export const { runRetainedDataDelete } = await import('../../../plugin/commands/kept/run-kept.ts');
export const { runRecover } = await import('../../../plugin/commands/recover/run-recover.ts');
export const { runRestore } = await import('../../../plugin/commands/restore/run-restore.ts');
