/** Unusual set-ups that work. Each has the settings of a public installer or guide, as far as they differ from kubeadm's. */

import type { EtcdVersion } from '../../lab/where.ts';

export interface Machine {
  readonly name: string;
  readonly address: string;
  /** Resolves to `address` on every machine. */
  readonly domainName: string;
  /** An address that the machine has too, but that the others can't reach. */
  readonly closedAddress: string;
  readonly folder: string;
}

export interface Certificate {
  /** The path below the machine's `pki` folder. The key is next to it. */
  readonly file: `${string}.crt` | `${string}.pem`;
  /** The name of the CA that signs it. */
  readonly ca: string;
  readonly usage: 'serverAuth' | 'clientAuth' | 'serverAuth,clientAuth';
  readonly names: readonly string[];
  readonly commonName: string;
}

export interface MemberSetup {
  /** etcd's options, apart from its name, data directory, initial cluster and certificates. */
  readonly options: Readonly<Record<string, string | number | boolean | readonly string[]>>;
  /** etcd trusts the clients of this certificate's CA, unless `apiServer` has another. */
  readonly server?: Certificate;
  readonly peer?: Certificate;
  /** The client certificates that are on the machine. */
  readonly clients?: readonly Certificate[];
  /** How the API server on this machine reaches the member. The test does the same. */
  readonly apiServer: { readonly url: string; readonly certificate?: Certificate };
  readonly usesConfigFile?: true;
  readonly etcdVersion?: EtcdVersion;
  /** Turns on etcd's authentication, with these users in the role root. */
  readonly users?: readonly string[];
  /** Fills the database until it has this size. */
  readonly databaseBytes?: number;
}

export type Setup = (machine: Machine) => MemberSetup;

const loopback = ['localhost', '127.0.0.1'];

function member(file: Certificate['file'], names: readonly string[], more: Partial<Certificate> = {}): Certificate {
  return { file, ca: 'ca', usage: 'serverAuth,clientAuth', names, commonName: names[0] ?? '', ...more };
}

function client(file: Certificate['file'], commonName: string, more: Partial<Certificate> = {}): Certificate {
  return { file, ca: 'ca', usage: 'clientAuth', names: [], commonName, ...more };
}

const healthCheck = client('etcd/healthcheck-client.crt', 'kube-etcd-healthcheck-client');
const apiServerClient = client('apiserver-etcd-client.crt', 'kube-apiserver-etcd-client');

/** kubeadm's own set-up, with changes. */
function kubeadm({ name, address }: Machine, { options, ...changes }: Partial<MemberSetup>): MemberSetup {
  return {
    options: {
      'listen-client-urls': `https://127.0.0.1:2379,https://${address}:2379`,
      'advertise-client-urls': `https://${address}:2379`,
      'listen-peer-urls': `https://${address}:2380`,
      'initial-advertise-peer-urls': `https://${address}:2380`,
      ...options,
    },
    server: member('etcd/server.crt', [name, address, ...loopback]),
    peer: member('etcd/peer.crt', [name, address, ...loopback]),
    clients: [healthCheck, apiServerClient],
    apiServer: { url: 'https://127.0.0.1:2379', certificate: apiServerClient },
    ...changes,
  };
}

/** One certificate serves clients and peers, and the API server connects to the machine's address. */
function oneCertificate(machine: Machine, changes: Partial<MemberSetup>): MemberSetup {
  const certificate = member('etcd/etcd.pem', [machine.name, machine.address, ...loopback]);
  const apiServer = { url: `https://${machine.address}:2379`, certificate: client('node.pem', 'node') };
  return kubeadm(machine, { server: certificate, peer: certificate, clients: [], apiServer, ...changes });
}

export const setups = {
  // kubeadm with an external CA, which was given only the names that the API server dials.
  'a certificate that lacks the advertised address': (machine) =>
    kubeadm(machine, { server: member('etcd/server.crt', loopback) }),

  // kubeadm on a machine with two networks: it advertises the address of the default route unless told otherwise.
  'an advertised URL that the other members cannot reach': (machine) =>
    kubeadm(machine, {
      server: member('etcd/server.crt', [machine.name, machine.closedAddress, ...loopback]),
      options: {
        'listen-client-urls': `https://127.0.0.1:2379,https://${machine.closedAddress}:2379`,
        'advertise-client-urls': `https://${machine.closedAddress}:2379`,
      },
    }),

  // kubernetes-sigs/kubespray, roles/etcd/templates/etcd.env.j2 and the role's defaults.
  'slow elections and a corruption check at start': (machine) =>
    oneCertificate(machine, {
      options: { 'election-timeout': 5000, 'heartbeat-interval': 250, 'experimental-initial-corrupt-check': true },
    }),

  // easzlab/kubeasz, roles/etcd/templates/etcd.service.j2, with ETCD_WAL_DIR set.
  'a separate WAL directory, and plain HTTP on loopback': (machine) =>
    oneCertificate(machine, {
      options: {
        'wal-dir': `${machine.folder}/wal`,
        'listen-client-urls': `https://${machine.address}:2379,http://127.0.0.1:2379`,
      },
    }),

  // charmed-kubernetes/layer-etcd, templates/etcd3.conf.
  'a configuration file with cipher suites and a second port': (machine) =>
    oneCertificate(machine, {
      usesConfigFile: true,
      options: {
        'listen-client-urls': `http://127.0.0.1:4001,https://${machine.address}:2379`,
        'cipher-suites': ['TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256', 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256'],
      },
    }),

  // poseidon/typhoon, the controllers' etcd.env.
  'DNS names in all URLs, and listeners on every address': ({ domainName }) => ({
    options: {
      'listen-client-urls': 'https://0.0.0.0:2379',
      'advertise-client-urls': `https://${domainName}:2379`,
      'listen-peer-urls': 'https://0.0.0.0:2380',
      'initial-advertise-peer-urls': `https://${domainName}:2380`,
      'listen-metrics-urls': 'http://0.0.0.0:2381',
    },
    server: member('etcd/server.crt', [domainName, ...loopback]),
    peer: member('etcd/peer.crt', [domainName]),
    apiServer: { url: `https://${domainName}:2379`, certificate: client('etcd-client.crt', 'etcd-client') },
  }),

  // k0sproject/k0s, pkg/component/controller/etcd.go. Kubernetes' cluster/gce/manifests/etcd.manifest advertises the same.
  'clients only on loopback': (machine) =>
    kubeadm(machine, {
      options: { 'listen-client-urls': 'https://127.0.0.1:2379', 'advertise-client-urls': 'https://127.0.0.1:2379' },
      server: member('etcd/server.crt', loopback),
      peer: member('etcd/peer.crt', [machine.address]),
      clients: [apiServerClient],
    }),

  // k3s-io/k3s, pkg/etcd/etcd.go, which RKE2 uses too.
  'separate CAs for peers and clients, and a port for HTTP requests': (machine) => {
    const names = [machine.name, machine.address, ...loopback];
    const certificate = client('etcd/client.crt', 'etcd-client', { ca: 'server-ca' });
    return kubeadm(machine, {
      usesConfigFile: true,
      options: { 'listen-client-http-urls': 'https://127.0.0.1:2382', 'listen-metrics-urls': 'http://127.0.0.1:2381' },
      server: member('etcd/server-client.crt', names, { ca: 'server-ca' }),
      peer: member('etcd/peer-server-client.crt', names, { ca: 'peer-ca' }),
      clients: [certificate],
      apiServer: { url: 'https://127.0.0.1:2379', certificate },
    });
  },

  // voxpupuli/puppet-k8s, manifests/server/etcd.pp, before its pull request 132.
  'a server certificate without clientAuth, and a separate CA for peers': (machine) => {
    const names = [machine.domainName, machine.address, ...loopback];
    const certificate = client('etcd/etcd-client.pem', machine.domainName, { ca: 'client-ca' });
    return kubeadm(machine, {
      server: member('etcd/etcd-server.pem', names, { ca: 'client-ca', usage: 'serverAuth' }),
      peer: member('etcd/etcd-peer.pem', names, { ca: 'peer-ca' }),
      clients: [certificate],
      apiServer: { url: `https://${machine.domainName}:2379`, certificate },
    });
  },

  // kubeadm, hardened with the options in etcd's guide "Transport security model".
  'TLS 1.3 only, and allowed names for peers and clients': (machine) => {
    const certificate = { ...apiServerClient, names: ['kube-apiserver'] };
    return kubeadm(machine, {
      options: {
        'tls-min-version': 'TLS1.3',
        'peer-cert-allowed-cn': 'etcd-peer',
        'client-cert-allowed-hostname': 'kube-apiserver',
      },
      peer: member('etcd/peer.crt', [machine.address], { commonName: 'etcd-peer' }),
      clients: [healthCheck, certificate],
      apiServer: { url: 'https://127.0.0.1:2379', certificate },
    });
  },

  // kubeadm, with users for its two client certificates, as in etcd's guide "Role-based access control".
  "etcd's authentication, with users named after certificates": (machine) =>
    kubeadm(machine, { users: [healthCheck.commonName, apiServerClient.commonName] }),

  // The same with an etcd that asks for a user in nearly every call.
  "etcd's authentication on the newest etcd": (machine) =>
    kubeadm(machine, { users: [healthCheck.commonName, apiServerClient.commonName], etcdVersion: 'testing' }),

  // The same guide, followed only as far as Kubernetes needs.
  "etcd's authentication, with a user only for the API server": (machine) =>
    kubeadm(machine, { users: [apiServerClient.commonName] }),

  // cybozu-go/cke, op/etcd/common.go and docs/etcd.md. Only the API server has a certificate that etcd accepts.
  "etcd's authentication, and three CAs": (machine) =>
    kubeadm(machine, {
      options: { 'listen-client-urls': 'https://0.0.0.0:2379', 'listen-peer-urls': 'https://0.0.0.0:2380' },
      server: member('etcd/server.crt', [machine.address, ...loopback], { ca: 'ca-server', usage: 'serverAuth' }),
      peer: member('etcd/peer.crt', [machine.address, ...loopback], { ca: 'ca-peer' }),
      clients: [],
      apiServer: {
        url: `https://${machine.address}:2379`,
        certificate: client('apiserver.crt', 'kube-apiserver', { ca: 'ca-client' }),
      },
      users: ['kube-apiserver'],
    }),

  // The Procfile in etcd's repository has the ports, and its guide "Maintenance" the quota.
  'plain HTTP on other ports, and a small quota that is mostly used': ({ name, address }) => {
    const [clientUrl = '', peerUrl = ''] = [2379, 2380].map((port) => `http://${address}:${name.slice(1)}${port}`);
    return {
      options: {
        'listen-client-urls': clientUrl,
        'advertise-client-urls': clientUrl,
        'listen-peer-urls': peerUrl,
        'initial-advertise-peer-urls': peerUrl,
        'quota-backend-bytes': 16 * 1024 * 1024,
      },
      apiServer: { url: clientUrl },
      databaseBytes: 11 * 1024 * 1024,
    };
  },
} satisfies Record<string, Setup>;
