import * as v from 'valibot';
import { clusterNameAnnotation } from '../../../core/cluster/access/names.ts';
import { decodeLiveKeyValue } from '../../../core/data/database/key-value-stream.ts';
import { MemberClient, type MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import { GrpcError, grpcStatus } from '../../../core/cluster/grpc/session.ts';
import { kubeSystemKey, uidOf } from '../../../core/data/keyspace/cluster-uid.ts';
import { decodeObject } from '../../../core/data/kubernetes/object.ts';
import { clusterName } from '../../../core/base/protocol/names.ts';
import type { ClusterConnection } from '../agent/connection.ts';

const requestTimeoutMs = 5_000;
const daemonSetKey = '/registry/daemonsets/kubectl-etcd/kubectl-etcd-agent';
const kubeadmConfigKey = '/registry/configmaps/kube-system/kubeadm-config';

const daemonSetSchema = v.object({
  spec: v.object({
    template: v.object({ metadata: v.object({ annotations: v.object({ [clusterNameAnnotation]: clusterName }) }) }),
  }),
});
const kubeadmConfigSchema = v.object({ data: v.object({ ClusterConfiguration: v.string() }) });

/**
 * Reads the cluster's name and UID from its data, so that they are the same as on the other routes. Undefined for an
 * etcd without Kubernetes.
 * @throws {GrpcError} if etcd doesn't answer, or requires a user.
 */
export async function readKubernetesIdentity(
  member: MemberEndpoint,
): Promise<ClusterConnection['cluster'] | undefined> {
  using client = new MemberClient(member);
  const read = async (key: string) => {
    const record = await client.keyValue(Buffer.from(key), requestTimeoutMs).catch((error: unknown) => {
      // etcd also refuses reads during a CORRUPT alarm, and to users who may read only other keys.
      const isRefused = error instanceof GrpcError && error.code !== grpcStatus.unavailable;
      if (isRefused && !error.message.includes('user name is empty')) return undefined;
      throw error;
    });
    return record && decodeLiveKeyValue(record)?.value;
  };
  const [namespace, daemonSet, kubeadmConfig] = await Promise.all(
    [kubeSystemKey, daemonSetKey, kubeadmConfigKey].map(read),
  );
  if (namespace === undefined) return undefined;
  const installedName = objectIn(daemonSet, daemonSetSchema)?.spec.template.metadata.annotations[clusterNameAnnotation];
  const kubeadmSettings = objectIn(kubeadmConfig, kubeadmConfigSchema)?.data.ClusterConfiguration ?? '';
  const kubeadmName = /^clusterName: "?([^"\s]+)/m.exec(kubeadmSettings)?.[1];
  return {
    name: installedName ?? (v.is(clusterName, kubeadmName) ? kubeadmName : 'kubernetes'),
    uid: uidOf(namespace),
  };
}

function objectIn<Schema extends v.GenericSchema>(value: Buffer | undefined, schema: Schema) {
  const stored = value && decodeObject(value);
  const object: unknown = stored !== undefined && 'object' in stored ? stored.object : undefined;
  return v.is(schema, object) ? object : undefined;
}
