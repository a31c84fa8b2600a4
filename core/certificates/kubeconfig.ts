/**
 * Reads, edits and writes the kind of kubeconfig that kubeadm creates. Errors never quote the file's text, because it
 * contains private keys.
 */
import * as v from 'valibot';
import type { CertificateAndKey } from '../access/certificates.ts';
import { Failure } from '../failure.ts';
import { parseBoundedYamlDocument, parseBoundedYaml } from '../files/bounded-yaml.ts';

const text = v.nullish(v.string());
const schema = v.object({
  'current-context': text,
  contexts: v.nullish(v.array(v.object({ name: text, context: v.object({ cluster: text, user: text }) })), []),
  clusters: v.array(
    v.object({ name: text, cluster: v.object({ server: v.string(), 'certificate-authority-data': text }) }),
  ),
  users: v.nullish(
    v.array(
      v.object({
        name: text,
        user: v.object({
          'client-certificate': text,
          'client-key': text,
          'client-certificate-data': text,
          'client-key-data': text,
        }),
      }),
    ),
    [],
  ),
});

export interface KeyPairFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

/** The cluster and user of the current context. */
export interface Kubeconfig {
  readonly server: string;
  /** The embedded CAs, as PEM. */
  readonly authority: string | undefined;
  /** The embedded client certificate and key. */
  readonly client: CertificateAndKey | undefined;
  /** The certificate and key paths as written in the kubeconfig, if the client certificate isn't embedded. */
  readonly clientFiles: KeyPairFiles | undefined;
}

/** @param file the name to show in errors. @throws {Failure} `certificate-unreadable`. */
export function readKubeconfig(yaml: string, file: string): Kubeconfig {
  const { cluster, user } = currentIn(yaml, file);
  const [certificate, key] = [user?.['client-certificate-data'], user?.['client-key-data']].map(decoded);
  const [certFile, keyFile] = [user?.['client-certificate'], user?.['client-key']];
  return {
    server: cluster.server,
    authority: decoded(cluster['certificate-authority-data']),
    client: certificate === undefined ? undefined : { certificate, key: key ?? '' },
    clientFiles: certificate === undefined && certFile && keyFile ? { certFile, keyFile } : undefined,
  };
}

/** Changes the given parts of the current context, and keeps the rest. Fails like `readKubeconfig`. */
export function editKubeconfig(
  yaml: string,
  file: string,
  {
    server,
    authority,
    client,
  }: { readonly [Part in 'server' | 'authority' | 'client']?: Kubeconfig[Part] | undefined },
): string {
  const { clusterAt, userAt } = currentIn(yaml, file);
  const document = parseBoundedYamlDocument(yaml);
  if (document === undefined) throw unreadable(file);
  const [cluster, user] = [
    ['clusters', clusterAt, 'cluster'],
    ['users', userAt, 'user'],
  ];
  if (server !== undefined) document.setIn([...cluster, 'server'], server);
  if (authority !== undefined) document.setIn([...cluster, 'certificate-authority-data'], encoded(authority));
  if (client !== undefined) {
    document.setIn([...user, 'client-certificate-data'], encoded(client.certificate));
    document.setIn([...user, 'client-key-data'], encoded(client.key));
    document.deleteIn([...user, 'client-key']);
  }
  return document.toString({ indentSeq: false, lineWidth: 0 });
}

/** A new kubeconfig with everything embedded. */
export function kubeconfigText(
  user: string,
  { server, authority, certificate, key }: CertificateAndKey & { readonly server: string; readonly authority: string },
): string {
  return `apiVersion: v1
kind: Config
clusters:
- name: kubernetes
  cluster:
    certificate-authority-data: ${encoded(authority)}
    server: ${server}
contexts:
- name: ${user}@kubernetes
  context:
    cluster: kubernetes
    user: ${user}
current-context: ${user}@kubernetes
users:
- name: ${user}
  user:
    client-certificate-data: ${encoded(certificate)}
    client-key-data: ${encoded(key)}
`;
}

function currentIn(yaml: string, file: string) {
  let config: v.InferOutput<typeof schema>;
  try {
    config = v.parse(schema, parseBoundedYaml(yaml));
  } catch {
    throw unreadable(file);
  }
  const context = config.contexts.find(({ name }) => name === config['current-context'])?.context;
  // The ConfigMap cluster-info has one cluster and no context.
  const clusterAt = context === undefined ? 0 : config.clusters.findIndex(({ name }) => name === context.cluster);
  const userAt = context === undefined ? 0 : config.users.findIndex(({ name }) => name === context.user);
  const cluster = config.clusters[clusterAt]?.cluster;
  if (cluster === undefined) throw unreadable(file);
  return { cluster, user: config.users[userAt]?.user, clusterAt, userAt };
}

function decoded(base64: string | null | undefined): string | undefined {
  return base64 ? Buffer.from(base64, 'base64').toString() : undefined;
}

function encoded(pem: string): string {
  return Buffer.from(pem).toString('base64');
}

function unreadable(file: string): Failure {
  return new Failure({ reason: 'certificate-unreadable', what: `cannot use ${file}`, why: 'it is not a kubeconfig' });
}
