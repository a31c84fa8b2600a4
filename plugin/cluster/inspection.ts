import type { AccessState } from '../../core/access/messages.ts';
import type { BackupState } from '../../core/backup/node-state.ts';
import type { StoresReply } from '../../core/backup/store-messages.ts';
import type { Failure } from '../../core/failure.ts';
import type { AddressMappings } from '../../core/operation/address-moves.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import type { PublicationReport } from '../../core/protocol/certificates.ts';
import type { ControlPlaneReport } from '../../core/protocol/control-plane.ts';
import type { FoundBackupsReply } from '../../core/protocol/found-backups.ts';
import type { KeySpaceHash, NodeDetails, UnreadableObjects } from '../../core/protocol/inspection.ts';
import type { KubernetesHealth } from '../../core/protocol/kubernetes-health.ts';
import type { MembersReply } from '../../core/protocol/messages.ts';
import type { NodeData } from '../../core/protocol/node-data.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { InspectedWorker } from './inspect-workers.ts';

/** How far a node's clock is ahead of ours, with an uncertainty of half the round trip. */
export interface ClockOffset {
  readonly aheadMs: number;
  readonly withinMs: number;
}

export interface InspectedNode {
  readonly name: string;
  /** As in `ClusterNodeInfo`. */
  readonly sshToTry?: string | undefined;
  /** IP addresses and host names, as the cluster knows them. */
  readonly addresses: readonly string[];
  /** The agent's report on its node, or why it is missing. */
  readonly details: NodeDetails | Failure;
  /** The member list from this node's etcd, with each member's status as seen from this node. */
  readonly seen?: MembersReply | Failure | undefined;
  /** The node state that the planners use. Only `doctor` collects it. */
  readonly state?: NodeState | undefined;
  /** What is on the node's disk. Only `doctor` collects it. */
  readonly data?: NodeData | undefined;
  /** The programs that `kubectl` needs on this node. Only `doctor` collects it, and only for administrators. */
  readonly chain?: ControlPlaneReport | undefined;
  /** Why `data` is absent, unless the agent is just too old. */
  readonly noData?: Failure | undefined;
  readonly access?: AccessState | undefined;
  /** Absent if the agent is too old to report backups. */
  readonly backups?: BackupState | undefined;
  /** The agent's store definitions, without secrets; absent if the agent is too old. */
  readonly stores?: StoresReply['stores'] | undefined;
  readonly clock?: ClockOffset | undefined;
  readonly hash?: KeySpaceHash | undefined;
  /** The agent's build, or only the version of an early agent. Absent if unknown. */
  readonly agentVersion?: string | undefined;
}

/** A check that a node's agent is too old for. `check` completes "could not check ...". */
export interface UnsupportedCheck {
  readonly node: string;
  readonly check: string;
}

export interface ExpiredKubeconfigCredential {
  /** The certificate's subject, such as `O=kubeadm:cluster-admins, CN=kubernetes-admin`. */
  readonly subject: string;
  readonly expiredAt: string;
  /** The kubeconfig, if it has nothing else in it. */
  readonly soleFile: string | undefined;
}

/** Why the user's `kubectl` doesn't reach an API server that works. */
export type KubeconfigProblem =
  | { readonly trouble: 'missing' }
  | {
      readonly trouble: 'silent';
      readonly server: string;
      readonly why: string;
      /** The cluster's name in the kubeconfig. */
      readonly cluster: string;
      /** The value of --kubeconfig. */
      readonly file: string | undefined;
      /** A server that answers from this machine. */
      readonly answering: string | undefined;
    };

/** Everything that the inspection found. This is the only input to the doctor's rules. */
export interface Inspection {
  readonly cluster: { readonly name: string; readonly uid: string | undefined };
  /** The value of `--etcd`, if an etcd other than the API server's was inspected. */
  readonly etcd?: string | undefined;
  /** The control-plane nodes. */
  readonly nodes: readonly InspectedNode[];
  /** The nodes and members that the user has declared dead. */
  readonly dead?: readonly string[];
  /** A second member list from a few seconds later, taken if a member was far behind. */
  readonly later?: MembersReply | undefined;
  /** Set by `doctor`, for each node whose API server is ready. */
  readonly kubernetes?: ReadonlyMap<string, KubernetesHealth>;
  /** Absent if the objects were not read. */
  readonly unreadable?: UnreadableObjects | undefined;
  /** The backups that people left on the nodes. Absent if the nodes were not searched. */
  readonly foundBackups?: {
    readonly nodes: readonly (FoundBackupsReply & { readonly node: string })[];
    /** The nodes whose search failed, unless the agent is just too old. */
    readonly unsearched?: readonly { readonly node: string; readonly failure: Failure }[];
    /** The cluster's kube-system UID, or those in the nodes' files. Empty if it is unknown. */
    readonly clusterUids: readonly string[];
    /** The Kubernetes CAs on the nodes. Read only if the UID is unknown. */
    readonly authorities?: readonly string[];
  };
  /** Set by `doctor` if an API server answers. `logins` has the control-plane machines in --ssh. */
  readonly publication?: PublicationReport & { readonly logins: readonly string[] };
  /** Set by `doctor` if --ssh names workers. */
  readonly ssh?: {
    /** The control-plane machines in --ssh. */
    readonly nodes: readonly string[];
    readonly workers: readonly InspectedWorker[];
    /** The addresses that `readdress` has moved the control plane away from. */
    readonly abandonedAddresses: AddressMappings;
  };
  /** Set by `doctor` if the user's kubeconfig is for this cluster, and its certificate has expired. */
  readonly expiredLogin?: ExpiredKubeconfigCredential | undefined;
  readonly ownKubeconfig?: KubeconfigProblem | undefined;
  /** Set if there are no agents to ask. */
  readonly apiServerView?: ClusterConnection['apiServerView'];
  /** The access file in use, if any. */
  readonly accessFile?: ClusterConnection['access'];
  /** Whether the cluster should be reachable without its API server. False in local mode, which has no API server. */
  readonly expectsEnrolment: boolean;
  readonly nowMs: number;
  /** The plugin's build. */
  readonly pluginVersion: string;
  /** Set by `doctor`. */
  readonly unsupported?: readonly UnsupportedCheck[];
  /** Set by `doctor`: the control-plane machines in --ssh. */
  readonly sshLogins?: readonly string[] | undefined;
}
