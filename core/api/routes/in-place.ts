/** Endpoints that prepare a rebuild in place. None of them changes the node. Those that return keys are POSTs, which no agent forwards. */
import * as v from 'valibot';
import {
  dataFoldersReply,
  draftInspection,
  kubeadmReply,
  kubeadmRequest,
  rehearsalReply,
  rehearsalRequest,
  remainsReply,
  remainsRequest,
} from '../../base/protocol/in-place.ts';
import { absolutePath } from '../../base/protocol/values.ts';
import { nodeStateReply } from '../../cluster/operation/messages.ts';
import { defineEndpoint } from './endpoint.ts';

const statelessPost = { method: 'POST', role: 'admin', isStateless: true } as const;

export const inPlaceApi = {
  /** Describes every etcd data folder on the node, whether or not a manifest names it. */
  folders: defineEndpoint({ method: 'GET', path: '/v1/in-place/folders', role: 'admin', reply: dataFoldersReply }),
  /** Streams one of those folders as a tar archive, in blocks. Fails if etcd writes to it meanwhile. */
  readFolder: defineEndpoint({
    ...statelessPost,
    path: '/v1/in-place/folder',
    body: v.object({ folder: absolutePath }),
    reply: 'stream',
  }),
  /** What is left of the control plane's configuration. */
  remains: defineEndpoint({
    ...statelessPost,
    path: '/v1/in-place/remains',
    body: remainsRequest,
    reply: remainsReply,
  }),
  /** Has the node's kubeadm write a control plane's files into a temporary folder, and returns them. */
  kubeadm: defineEndpoint({
    ...statelessPost,
    path: '/v1/in-place/kubeadm',
    body: kubeadmRequest,
    reply: kubeadmReply,
  }),
  /** Inspects the node as if it ran these manifests. */
  inspect: defineEndpoint({
    ...statelessPost,
    path: '/v1/in-place/inspect',
    body: v.object({ manifests: rehearsalRequest.entries.manifests, paths: v.array(absolutePath) }),
    reply: v.object({ state: nodeStateReply, ...draftInspection.entries }),
  }),
  /** Runs a scratch control plane. The body is a `rehearsalRequest` on one line, followed by any snapshot. */
  rehearse: defineEndpoint({ ...statelessPost, path: '/v1/in-place/rehearse', body: 'stream', reply: rehearsalReply }),
};
