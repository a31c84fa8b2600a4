/** Requests that use a node's CAs without changing anything on the node. Only administrators may send them. */
import * as v from 'valibot';
import { nodeName } from './names.ts';
import { nonNegativeInt, absolutePath, isoTimeString } from './values.ts';

/** A change of the API server's endpoint. Both values have the form `HOST:PORT`. */
const endpointChange = v.object({ from: v.string(), to: v.string() });
export type EndpointChange = v.InferOutput<typeof endpointChange>;

/**
 * Describes the control plane that the current one replaced. This record is stored in the cluster, so fields may be
 * added but never changed or removed.
 */
export const formerControlPlane = v.object({
  /** The former control plane's CAs (as PEM) and URLs. Workers that still use them have yet to be reconnected. */
  authorities: v.array(v.string()),
  servers: v.array(v.string()),
  newServer: v.string(),
  replacedAt: isoTimeString,
  /** When the update of the ConfigMaps and tokens was complete. Pods created after this time don't need a restart. */
  updatedAt: v.optional(isoTimeString),
  /** The changes that haven't been applied to all objects yet. */
  pending: v.array(v.picklist(['ca', 'tokens', 'endpoint'])),
});
export type FormerControlPlane = v.InferOutput<typeof formerControlPlane>;

/** Reports whether the cluster's objects and workers match the current control plane. */
export const publicationReport = v.object({
  /** Which of a former control plane's CA, tokens and endpoint still appear in the cluster's objects. */
  outdated: formerControlPlane.entries.pending,
  endpoint: v.optional(endpointChange),
  /** The URL in cluster-info. Absent unless kubeadm has set up the cluster. */
  server: v.optional(v.string()),
  /** Whether a former control plane had another CA or address. */
  wasReplaced: v.boolean(),
  /**
   * Set if the nodes work despite the mismatch, for example because they connect through a proxy that has its own CA.
   */
  mayBeIntended: v.optional(v.boolean()),
  /** The Nodes with the control-plane role. This list and `cutOff` are empty unless a control plane was replaced. */
  controlPlane: v.array(nodeName),
  /** The Nodes that haven't reported to this control plane. */
  cutOff: v.array(v.object({ name: nodeName, address: v.optional(v.string()), isControlPlane: v.boolean() })),
});
export type PublicationReport = v.InferOutput<typeof publicationReport>;

/** Requests the CA certificate in `file`, either unchanged or re-signed for ten years. */
export const caCertificateRequest = v.object({ file: absolutePath, extend: v.boolean() });
export const caCertificateReply = v.object({ certificate: v.string() });

/**
 * Requests new credentials for connecting to the API server: for a node's kubelet, or for the same user as admin.conf.
 */
export const clientCertificateRequest = v.object({ kubeletOf: v.optional(nodeName) });
/** New credentials for connecting to the API server. The reply contains a private key. */
export const clientCertificateReply = v.object({
  server: v.string(),
  authority: v.string(),
  certificate: v.string(),
  key: v.string(),
  /** Set for a kubelet, if this control plane has replaced another. */
  former: v.optional(formerControlPlane),
});
export type ClientCertificateReply = v.InferOutput<typeof clientCertificateReply>;

const kubeletLease = v.object({
  node: nodeName,
  /** How long ago the kubelet last renewed its lease. */
  silentSeconds: nonNegativeInt,
  /** The Node's internal address, if its kubelet is silent. */
  address: v.optional(v.pipe(v.string(), v.ip())),
  /** Whether the Node belongs to the control plane, if its kubelet is silent. */
  isControlPlane: v.optional(v.boolean()),
});
export type KubeletLease = v.InferOutput<typeof kubeletLease>;

export const kubeletLeasesReply = v.object({ kubelets: v.array(kubeletLease) });
