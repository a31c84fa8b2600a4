/**
 * Fixtures for the tests of `put-back`: a real API server, the controllers that bind, release and delete volumes, and
 * test namespaces.
 */
import { expect } from '@jest/globals';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { done } from './expect-code.ts';
import { LocalKubernetes } from './local-kubernetes.ts';
import { eventually } from './until.ts';

export const definition = (group: string, kind: string, scope: string) => ({
  apiVersion: 'apiextensions.k8s.io/v1',
  kind: 'CustomResourceDefinition',
  metadata: { name: `${kind.toLowerCase()}s.${group}`, annotations: { 'api-approved.kubernetes.io': 'unapproved' } },
  spec: {
    group,
    scope,
    names: { kind, plural: `${kind.toLowerCase()}s` },
    versions: [
      {
        name: 'v1',
        served: true,
        storage: true,
        schema: { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } },
      },
    ],
  },
});

export async function startForPutBack(): Promise<LocalKubernetes> {
  const kubernetes = await LocalKubernetes.start();
  await kubernetes.startApiServer();
  await kubernetes.create(
    'default',
    definition('example.com', 'Database', 'Namespaced'),
    definition('example.com', 'Tenant', 'Cluster'),
    definition('snapshot.storage.k8s.io', 'VolumeSnapshot', 'Namespaced'),
    definition('snapshot.storage.k8s.io', 'VolumeSnapshotContent', 'Cluster'),
  );
  await kubernetes.kubectl('wait', '--for=condition=Established', 'crd', '--all');
  const forVolumes = ['persistentvolume-binder', 'pvc-protection', 'pv-protection', 'statefulset'];
  kubernetes.startControllers([
    ...forVolumes,
    'namespace',
    'garbagecollector',
    'serviceaccount',
    'serviceaccount-token',
  ]);
  return kubernetes;
}

export const object = (kind: string, name: string, fields: object = {}, metadata: object = {}) => ({
  apiVersion: 'v1',
  kind,
  metadata: { name, ...metadata },
  ...fields,
});
export const pods = {
  selector: { matchLabels: { app: 'a' } },
  template: { metadata: { labels: { app: 'a' } }, spec: { containers: [{ name: 'c', image: 'example.com/a' }] } },
};

/**
 * Creates a namespace, and returns helpers that work in it. Volumes and their storage class are named after the
 * namespace.
 */
export async function sceneOn(kubernetes: LocalKubernetes, namespace: string) {
  await kubernetes.kubectl('create', 'namespace', namespace);
  const kubectl = (...argv: string[]) => kubernetes.kubectl('-n', namespace, ...argv);
  const field = (name: string, path: string) => kubectl('get', name, '-o', `jsonpath=${path}`);
  const until = (name: string, path: string, value: string) =>
    eventually(async () => expect(await field(name, path)).toBe(value));
  const claimSpec = {
    accessModes: ['ReadWriteOnce'],
    storageClassName: namespace,
    resources: { requests: { storage: '1Gi' } },
  };
  const disk = (name: string) => join(kubernetes.directory, `disk-${name}`);
  return {
    kubectl,
    field,
    until,
    create: (...items: object[]) => kubernetes.create(namespace, ...items),
    patch: (name: string, patch: object) => kubectl('patch', name, '--type=merge', '-p', JSON.stringify(patch)),
    claim: (name: string, spec: object = {}) =>
      object('PersistentVolumeClaim', name, { spec: { ...claimSpec, ...spec } }),
    /** The controller manager deletes this directory itself, as a driver would delete a disk. */
    volume: (persistentVolumeReclaimPolicy: string, name = namespace) => {
      mkdirSync(disk(name));
      const spec = { capacity: { storage: '1Gi' }, accessModes: ['ReadWriteOnce'], storageClassName: namespace };
      return object('PersistentVolume', name, {
        spec: { ...spec, persistentVolumeReclaimPolicy, hostPath: { path: disk(name) } },
      });
    },
    statefulSet: (persistentVolumeClaimRetentionPolicy: object) => {
      const volumeClaimTemplates = [{ metadata: { name: 'data' }, spec: claimSpec }];
      const spec = { ...pods, persistentVolumeClaimRetentionPolicy, volumeClaimTemplates };
      return object('StatefulSet', 'db', { apiVersion: 'apps/v1', spec });
    },
    untilBound: async (claim: string, volume = namespace) => {
      await until(`pvc/${claim}`, '{.status.phase} {.spec.volumeName}', `Bound ${volume}`);
      const uid = await field(`pvc/${claim}`, '{.metadata.uid}');
      await until(`pv/${volume}`, '{.status.phase} {.spec.claimRef.uid}', `Bound ${uid}`);
      expect(existsSync(disk(volume))).toBe(true);
    },
    /** Deletes directly in etcd, as restoring an older backup would, so that no controller gets advance notice. */
    lose: (name: string) =>
      kubernetes.etcdctl(
        'del',
        `/registry/${name === 'pv' ? `persistentvolumes/${namespace}` : `persistentvolumeclaims/${namespace}/data`}`,
      ),
    save: async (file = namespace) => done(await kubernetes.plugin('snapshot', 'save', `${file}.db`)),
    putBack: (name: string, ...flags: string[]) => {
      const scope = /^(pv|namespace|volumesnapshotcontent|tenant|crd|clusterrole)\//.test(name)
        ? []
        : ['-n', namespace];
      return kubernetes.plugin('snapshot', 'put-back', name, ...scope, '--snapshot', `${namespace}.db`, ...flags);
    },
  };
}
