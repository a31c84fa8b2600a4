/** Has each node's kubeadm write the control plane's certificates, kubeconfigs and manifests anew. */
import { isIP } from 'node:net';
import { isSeq, parseDocument, stringify } from 'yaml';
import { tryParseCertificate } from '../../../core/backups/bundle/authorities.ts';
import { inPlaceApi } from '../../../core/api/routes/in-place.ts';
import { defaultDataDir } from '../../../core/base/protocol/node-data.ts';
import { decodeFiles, encodeFiles, type FileContents } from '../../../core/base/protocol/in-place.ts';
import { applyAddressMappings, isMachineSpecific } from '../../../core/cluster/operation/address-moves.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName } from '../../connect/agent/connection.ts';
import { issueKubeletClient } from '../rebuild/derive-files.ts';
import type { ClusterInSnapshot } from '../rebuild/recorded-cluster.ts';
import type { SharedKeys } from './keys.ts';
import { dataDirOf, isVolatile, manifestPathOf } from './manifests.ts';
import { addressMovesOf, type Remains } from './remains.ts';

export interface ClusterSetup {
  readonly connection: ClusterConnection;
  readonly recorded: ClusterInSnapshot;
  readonly allRemains: readonly Remains[];
  readonly keys: SharedKeys;
  /** Set if the snapshot may have an older address for the API servers than the cluster had last. */
  readonly isFromBackup: boolean;
}

/** kubeadm generates a dozen keys. */
const timeoutMs = 180_000;

export function pkiFolderOf({ kubeadm }: ClusterInSnapshot): string {
  return /^certificatesDir: *(\/\S*[^/\s])/m.exec(kubeadm?.text ?? '')?.[1] ?? '/etc/kubernetes/pki';
}

export async function generateKubeadmFiles(
  remains: Remains,
  setup: ClusterSetup,
  signal: AbortSignal,
): Promise<FileContents> {
  const { connection, recorded, keys } = setup;
  const pki = pkiFolderOf(recorded);
  const keyFiles = new Map([...keys.files].map(([name, bytes]) => [`${pki}/${name}`, bytes]));
  const configuration = kubeadmConfiguration(remains, setup);
  const body = { configuration, keys: encodeFiles(keyFiles), kubeletProgram: remains.kubelet.program };
  const request = { ...inPlaceApi.kubeadm.request({ body }), timeoutMs };
  const { files } = await askAgent(connection, getNodeByName(connection, remains.node), request, signal);
  const { certificate, key } = issueKubeletClient(keys, recorded);
  return decodeFiles(files)
    .set(`${pki}/apiserver-kubelet-client.crt`, Buffer.from(certificate))
    .set(`${pki}/apiserver-kubelet-client.key`, Buffer.from(key));
}

/** The cluster's stored configuration, for this node. Its certificates keep all the names that they had. */
export function kubeadmConfiguration(remains: Remains, setup: Omit<ClusterSetup, 'connection' | 'keys'>): string {
  const { node, address, port, runtimeSocket, files, lastWorking } = remains;
  const { recorded, allRemains, isFromBackup } = setup;
  const document = parseDocument(applyAddressMappings(recorded.kubeadm?.text ?? '', addressMovesOf(allRemains)));
  const namesIn = (certificate: string) =>
    [files, lastWorking].flatMap((source) => {
      const { subjectAltName = '' } = tryParseCertificate(source.get(`${pkiFolderOf(recorded)}/${certificate}`)) ?? {};
      return [...subjectAltName.matchAll(/(?:DNS|IP Address):([^,]+)/g)].map(([, name = '']) => name.toLowerCase());
    });
  const addNames = (path: readonly string[], names: readonly string[]) => {
    const list = document.getIn(path);
    const validNames = names.filter((name) => isIP(name) !== 0 || /^[*a-z\d][a-z\d.-]*$/.test(name));
    document.setIn(
      path,
      document.createNode([...new Set([...(isSeq(list) ? list.items.map(String) : []), ...validNames])]),
    );
  };
  addNames(['apiServer', 'certSANs'], namesIn('apiserver.crt'));
  // etcd may have a network of its own.
  const addresses = remains.addresses.map((each) => each.address).filter(isMachineSpecific);
  addNames(['etcd', 'local', 'serverCertSANs'], [...namesIn('etcd/server.crt'), ...addresses]);
  addNames(['etcd', 'local', 'peerCertSANs'], [...namesIn('etcd/peer.crt'), ...addresses]);
  // The data stays on the disk that it was on, whatever the stored configuration says.
  const dataDirPath = ['etcd', 'local', 'dataDir'];
  const mirror = remains.mirrorPods.find(({ name }) => name === 'etcd')?.manifest;
  const [worked, current] = [lastWorking, files].map((source) => source.get(manifestPathOf('etcd')));
  const dataDirs = (isFromBackup ? [worked, current, mirror] : [worked, mirror, current]).map((text) =>
    dataDirOf(String(text)),
  );
  const isLasting = (folder = '') => folder.startsWith('/') && !isVolatile(folder, remains);
  document.setIn(dataDirPath, [...dataDirs, String(document.getIn(dataDirPath))].find(isLasting) ?? defaultDataDir);

  // Going back in time keeps today's address. The certificate tells a real address from a mistyped one.
  const server = URL.parse(/^ *server: *(\S+)/m.exec(String(files.get('/etc/kubernetes/admin.conf')))?.[1] ?? '');
  if (
    isFromBackup &&
    server !== null &&
    server.hostname !== address &&
    namesIn('apiserver.crt').includes(server.hostname)
  ) {
    document.set(
      'controlPlaneEndpoint',
      applyAddressMappings(`server: ${server.host}`, addressMovesOf(allRemains)).slice(8),
    );
  }
  const initConfiguration = stringify({
    apiVersion: document.get('apiVersion'),
    kind: 'InitConfiguration',
    localAPIEndpoint: { advertiseAddress: address, bindPort: port },
    nodeRegistration: { name: node, criSocket: `unix://${runtimeSocket}` },
  });
  return `${initConfiguration}---\n${document.toString({ lineWidth: 0 })}`;
}
