/** An API server with one control-plane node and the agents' namespace, but no pods. It records every write. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { listenLocally } from '../support/local/listen-locally.ts';

const kinds = {
  '/api/v1': { namespaces: 'Namespace', configmaps: 'ConfigMap', persistentvolumeclaims: 'PersistentVolumeClaim' },
};

export class ApiServer {
  readonly changes: string[] = [];
  /** The reply to a GET, by path. A number is an error status. */
  objects = new Map<string, object | number>();
  url = '';
  kubeconfig = '';

  async start(resources: AsyncDisposableStack): Promise<void> {
    const server = createServer(({ method, url = '' }, response) => {
      const [path = ''] = url.split('?');
      const reply = this.objects.get(path) ?? (method === 'GET' || method === 'DELETE' ? 404 : {});
      if (method !== 'GET' && reply !== 404 && !/dryRun|reviews/.test(url)) this.changes.push(`${method} ${path}`);
      if (method === 'DELETE') this.objects.delete(path);
      response.writeHead(typeof reply === 'number' ? reply : 200, { 'content-type': 'application/json' });
      response.end(JSON.stringify(typeof reply === 'number' ? { kind: 'Status', message: `status ${reply}` } : reply));
    });
    await listenLocally(server);
    resources.defer(() => server.close().closeAllConnections());
    this.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    this.kubeconfig = JSON.stringify({
      'current-context': 'prod',
      contexts: [{ name: 'prod', context: { cluster: 'prod', user: 'anna' } }],
      clusters: [{ name: 'prod', cluster: { server: this.url, 'insecure-skip-tls-verify': true } }],
      users: [{ name: 'anna', user: {} }],
    });
    this.reset();
  }

  reset(): void {
    const resources = Object.entries(kinds['/api/v1']).map(([name, kind]) => ({
      name,
      kind,
      namespaced: kind !== 'Namespace',
      verbs: ['list', 'delete'],
    }));
    const labels = { 'app.kubernetes.io/name': 'kubectl-etcd-agent' };
    const lists = ['pods', 'configmaps', 'persistentvolumeclaims'];
    this.objects = new Map<string, object>([
      ['/apis', { groups: [] }],
      ['/api/v1', { resources }],
      ['/api/v1/nodes', { items: [{ metadata: { name: 'n1' }, status: {} }] }],
      ['/api/v1/namespaces/kube-system', { metadata: { name: 'kube-system', uid: 'u' } }],
      ['/api/v1/namespaces/kubectl-etcd', { metadata: { name: 'kubectl-etcd', labels } }],
      ...lists.map((name) => [`/api/v1/namespaces/kubectl-etcd/${name}`, { items: [] }] as const),
    ]);
  }
}
