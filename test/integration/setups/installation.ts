/** Installs a set-up on three machines, each a network namespace with a real etcd and a real agent. Needs root. */
import { existsSync } from 'node:fs';
import { copyFile, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, extname, join } from 'node:path';
import { stringify } from 'yaml';
import { run, type CommandOptions } from '../../lab/command.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster } from '../../support/local/local-cluster.ts';
import { runPlugin, type Ran } from '../../support/local/run-plugin.ts';
import { createTwoNetworks } from '../../support/local/two-networks.ts';
import type { Certificate, Machine, MemberSetup, Setup } from './setups.ts';

export const names = ['n1', 'n2', 'n3'];

export interface Installation {
  readonly cluster: LocalCluster;
  /** Runs etcdctl on a machine, with the address and the certificate that its API server would use. */
  readonly etcdctl: (name: string, argv: readonly string[], options?: CommandOptions) => Promise<string>;
  /** Runs the plugin on n1. */
  readonly plugin: (argv: readonly string[]) => Promise<Ran>;
}

/** Everything ends when the stack is disposed of. */
export async function install(setup: Setup, stack: AsyncDisposableStack): Promise<Installation> {
  const directory = await mkdtemp('/tmp/kes-');
  stack.defer(() => rm(directory, { recursive: true, force: true }));
  const machineOf = (name: string): Machine => ({
    name,
    address: `10.77.0.${name.slice(1)}`,
    domainName: `${name}.cluster.test`,
    closedAddress: `203.0.113.${name.slice(1)}`,
    folder: join(directory, name),
  });
  const networks = await createTwoNetworks(
    {
      privateAddress: (number) => `${machineOf(`n${number}`).address}/24`,
      publicAddress: (number) => `${machineOf(`n${number}`).closedAddress}/24`,
    },
    stack,
  );
  const hostsFile = join(directory, 'hosts');
  const hosts = names.map(machineOf).map(({ address, domainName }) => `${address} ${domainName}\n`);
  await writeFile(hostsFile, ['127.0.0.1 localhost\n', ...hosts].join(''));
  const withHostsFile = ['unshare', '--mount', 'sh', '-c', 'mount -n --bind "$0" /etc/hosts && exec "$@"', hostsFile];
  const enter = (name: string) => [...networks.enter(name), ...withHostsFile];

  const peerUrlOf = (name: string) => String(setup(machineOf(name)).options['initial-advertise-peer-urls']);
  const initialCluster = names.map((name) => `${name}=${peerUrlOf(name)}`).join();
  const [etcdArguments, etcdctlFlags] = [new Map<string, string[]>(), new Map<string, string[]>()];
  for (const machine of names.map(machineOf)) {
    etcdArguments.set(machine.name, await configureEtcd(machine, setup(machine), initialCluster));
    etcdctlFlags.set(machine.name, await configureEtcdctl(machine, setup(machine)));
  }
  const etcdctlFlagsOf = (name: string) => etcdctlFlags.get(name) ?? [];
  const machines = {
    ...networks,
    enter,
    etcdctlFlagsOf,
    etcdArgumentsOf: (name: string) => etcdArguments.get(name) ?? [],
  };
  const etcdDirectory = await directoryOfEtcd(setup(machineOf('n1')).etcdVersion);
  const cluster = stack.use(
    await startLocalCluster({ directory, etcdDirectory, machines, tls: true, withoutAgents: true }),
  );
  const etcdctl: Installation['etcdctl'] = (name, argv, options) =>
    run(
      [...enter(name), join(etcdDirectory, 'etcdctl'), ...etcdctlFlagsOf(name), '--command-timeout=20s', ...argv],
      options,
    );

  await fillEtcd(setup(machineOf('n1')), etcdctl, directory);
  await cluster.installAgents();
  const runOptions = { environment: cluster.environment, cwd: directory, through: enter('n1') };
  return { cluster, etcdctl, plugin: (argv) => runPlugin(argv, runOptions) };
}

/** Writes the member's files. @returns etcd's arguments. */
async function configureEtcd({ name, folder }: Machine, setup: MemberSetup, initialCluster: string): Promise<string[]> {
  const { server, peer, clients = [], apiServer } = setup;
  const [pki, authorities] = [join(folder, 'pki'), dirname(folder)];
  await mkdir(folder);
  for (const certificate of clients) await issue(certificate, pki, authorities);
  const tlsOptions = async (certificate: Certificate | undefined, trustedCa = certificate?.ca) => {
    if (certificate === undefined || trustedCa === undefined) return {};
    const { certFile, keyFile } = await issue(certificate, pki, authorities);
    const caFile = join(dirname(certFile), trustedCa + extname(certFile));
    await copyFile((await authority(trustedCa, authorities)).certFile, caFile);
    return { 'cert-file': certFile, 'key-file': keyFile, 'trusted-ca-file': caFile, 'client-cert-auth': true };
  };
  const [clientTls, peerTls] = [await tlsOptions(server, apiServer.certificate?.ca), await tlsOptions(peer)];
  const options = { name, 'data-dir': join(folder, 'data'), 'initial-cluster': initialCluster, ...setup.options };
  if (setup.usesConfigFile === true) {
    const file = join(folder, 'etcd.yaml');
    await writeFile(
      file,
      stringify({ ...options, 'client-transport-security': clientTls, 'peer-transport-security': peerTls }),
    );
    return [`--config-file=${file}`];
  }
  const toFlags = (values: object, prefix = '') =>
    Object.entries(values).map(([option, value]) => `--${prefix}${option}=${String(value)}`);
  return [...toFlags(options), ...toFlags(clientTls), ...toFlags(peerTls, 'peer-')];
}

/** Issues etcdctl's certificate outside the machine's folder, where no agent finds it. @returns etcdctl's flags. */
async function configureEtcdctl({ folder }: Machine, { server, apiServer }: MemberSetup): Promise<string[]> {
  const endpoints = `--endpoints=${apiServer.url}`;
  if (server === undefined || apiServer.certificate === undefined) return [endpoints];
  const { certFile, keyFile } = await issue(apiServer.certificate, `${folder}-etcdctl`, dirname(folder));
  const ca = await authority(server.ca, dirname(folder));
  return [endpoints, `--cacert=${ca.certFile}`, `--cert=${certFile}`, `--key=${keyFile}`];
}

async function fillEtcd(
  { users, databaseBytes = 0 }: MemberSetup,
  etcdctl: Installation['etcdctl'],
  work: string,
): Promise<void> {
  const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'kube-system', uid: basename(work) } };
  await etcdctl('n1', ['put', '/registry/namespaces/kube-system', JSON.stringify(namespace)]);
  const stdinFile = join(work, 'large-value');
  await writeFile(stdinFile, 'x'.repeat(500_000));
  const sizeBytes = async () =>
    Number(/"dbSize":(\d+)/.exec(await etcdctl('n1', ['endpoint', 'status', '-w', 'json']))?.[1]);
  for (let count = 0; (await sizeBytes()) < databaseBytes; count += 1) {
    await etcdctl('n1', ['put', `/large/${count}`], { stdinFile });
  }
  if (users === undefined) return;
  await etcdctl('n1', ['role', 'add', 'root']);
  for (const user of ['root', ...users]) {
    await etcdctl('n1', ['user', 'add', user, '--no-password']);
    await etcdctl('n1', ['user', 'grant-role', user, 'root']);
  }
  await etcdctl('n1', ['auth', 'enable']);
}

interface KeyPairFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

/** Uses openssl, so that the certificates owe nothing to the code under test. */
async function createKeyPair(certFile: string, commonName: string, more: readonly string[]): Promise<KeyPairFiles> {
  const keyFile = certFile.replace(/\.pem$/, '-key.pem').replace(/\.crt$/, '.key');
  if (existsSync(certFile)) return { certFile, keyFile };
  await mkdir(dirname(certFile), { recursive: true });
  const request = 'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 365'.split(' ');
  await run([...request, '-subj', `/CN=${commonName}`, '-out', certFile, '-keyout', keyFile, ...more]);
  return { certFile, keyFile };
}

function authority(name: string, work: string): Promise<KeyPairFiles> {
  return createKeyPair(join(work, 'authorities', `${name}.crt`), name, []);
}

async function issue(certificate: Certificate, folder: string, work: string): Promise<KeyPairFiles> {
  const ca = await authority(certificate.ca, work);
  const altNames = certificate.names.map((name) => (/^[\d.]+$/.test(name) ? `IP:${name}` : `DNS:${name}`));
  const extensions = [
    'basicConstraints=CA:FALSE',
    `extendedKeyUsage=${certificate.usage}`,
    ...(altNames.length === 0 ? [] : [`subjectAltName=${altNames.join()}`]),
  ];
  const flags = ['-CA', ca.certFile, '-CAkey', ca.keyFile, ...extensions.flatMap((text) => ['-addext', text])];
  return await createKeyPair(join(folder, certificate.file), certificate.commonName, flags);
}
