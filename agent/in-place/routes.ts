/** The routes that prepare a rebuild in place. See plugin/repairs/in-place/DESIGN.md. */
import { inPlaceApi } from '../../core/api/routes/in-place.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import { refusalFailure } from '../../core/base/errors/failure.ts';
import { decodeFiles, encodeFiles } from '../../core/base/protocol/in-place.ts';
import { runKubeadmPhases } from '../control-plane/references/run-kubeadm.ts';
import { streamDataFolder } from '../inspect/found-backups/routes.ts';
import { findDataFolders } from './data-folders.ts';
import { type DraftDependencies, inspectDraft } from './inspect-draft.ts';
import { rehearse } from './rehearse.ts';
import { findRemains, type InPlaceHost } from './remains.ts';

export function inPlaceRoutes(host: InPlaceHost, dependencies: DraftDependencies): Routes {
  const { root, node } = host;
  return [
    route(inPlaceApi.folders, async () => ({
      ...(await findDataFolders(dependencies.etcd, root)),
      replacedAt: (await dependencies.operations.store.lastDataReplacement())?.plan.createdAt,
    })),

    route(inPlaceApi.readFolder, async ({ json }) => streamDataFolder((await json()).folder, host)),

    route(inPlaceApi.remains, async ({ json }) => await findRemains((await json()).manifests, host)),

    route(inPlaceApi.kubeadm, async ({ json }) => {
      const { configuration, keys, kubeletProgram } = await json();
      const phases = ['certs all', 'kubeconfig all', 'control-plane all', 'etcd local'];
      const input = { configuration, files: decodeFiles(keys), phases, kubeletProgram, timeoutSeconds: 100 };
      const { files, failure } = await runKubeadmPhases(input, host);
      if (failure === undefined) return { files: encodeFiles(files) };
      throw refusalFailure({
        reason: 'rehearsal-failed',
        node,
        what: "the node's kubeadm cannot write the configuration of this cluster",
        why: failure.why ?? failure.what,
        next: "install kubeadm of the cluster's minor version on the node",
      });
    }),

    route(inPlaceApi.inspect, async ({ json }) => await inspectDraft(await json(), host, dependencies)),

    route(inPlaceApi.rehearse, async ({ bytes, signal }) => await rehearse(bytes(), host, signal)),
  ];
}
