/** Puts a virtual IP in front of the API servers, with keepalived and haproxy as static pods, as kubeadm's guide does. */
import { mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { stringify } from 'yaml';
import { apiServerPort } from '../where.ts';
import type { Node } from '../where.ts';

export const virtualIp = { address: '10.99.0.100', port: 8443, endpoint: '10.99.0.100:8443' } as const;

export async function addLoadBalancer(node: Node, nodes: readonly Node[]): Promise<void> {
  const files = {
    '/etc/keepalived/keepalived.conf': keepalived(200 - nodes.indexOf(node)),
    '/etc/haproxy/haproxy.cfg': haproxy(nodes),
    '/etc/kubernetes/manifests/keepalived.yaml': manifest('keepalived', 'keepalived.conf', ['-n', '-l', '-P']),
    '/etc/kubernetes/manifests/haproxy.yaml': manifest('haproxy', 'haproxy.cfg', ['-db']),
  };
  for (const [path, content] of Object.entries(files)) {
    await mkdir(dirname(join(node.root, path)), { recursive: true });
    await writeFile(join(node.root, path), content);
  }
}

const keepalived = (priority: number): string => `vrrp_instance api {
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority ${priority}
    virtual_ipaddress {
        ${virtualIp.address}
    }
}
`;

const haproxy = (nodes: readonly Node[]): string => `global
    maxconn 1000
defaults
    mode tcp
    timeout connect 2s
    timeout client 1h
    timeout server 1h
    option redispatch
listen api
    bind *:${virtualIp.port}
${nodes.map(({ name, address }) => `    server ${name} ${address}:${apiServerPort} check\n`).join('')}`;

function manifest(name: string, file: string, flags: readonly string[]): string {
  const mountPath = `/usr/local/etc/${name}/${file}`;
  const container = {
    name,
    image: `k8s.gcr.io/${name}:lab`,
    args: [...flags, '-f', mountPath],
    securityContext: { capabilities: { add: ['NET_ADMIN', 'NET_BROADCAST', 'NET_RAW'] } },
    volumeMounts: [{ name: 'config', mountPath, readOnly: true }],
  };
  const volumes = [{ name: 'config', hostPath: { path: `/etc/${name}/${file}`, type: 'File' } }];
  const spec = { hostNetwork: true, containers: [container], volumes };
  return stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name, namespace: 'kube-system' }, spec });
}
