// The modules, what each is for, and who may import what. `npm run lint` checks it.

/** Each object is a layer, from the top down. A module imports only from lower layers, and from core. */
const layers = {
  plugin: [
    { 'main.ts': 'Wires the terminal, the signals and the commands, and sets the exit code.' },
    { commands: 'One folder for each command: its help text, its flags, its output and the function that runs it.' },
    { status: 'Assesses and prints the health of the cluster, for `status`, `install` and the overview.' },
    { diagnosis: 'Turns an inspection into findings, advice and remedies.' },
    { repairs: 'One folder for each repair: the facts that it needs, its planner, and how its plan is shown.' },
    {
      compare: 'Compares two states of etcd, and says what a restore would lose.',
      objects: 'Finds old Kubernetes objects and puts them back.',
    },
    {
      backups: 'Saves snapshots, and sets up stores and schedules.',
      keys: 'Reads and prints keys and objects, from the running etcd or from a snapshot.',
    },
    {
      'command-line': 'Defines commands, their shared flags and their help, and connects a command to the cluster.',
      salvage: 'Collects the remains of a damaged member, and writes what can be salvaged as a snapshot.',
      transfer: 'Gets a snapshot onto a node: the node fetches it, or this machine uploads it.',
    },
    {
      deliver: 'Brings the program to a node and enrolls it: through a pod, over SSH or on this machine.',
      operation: 'Confirms, runs, resumes and rolls back any plan.',
      'snapshot-source': 'Turns whatever the user names as a snapshot into a checked local file.',
    },
    {
      safety: 'Decides whether a plan is safe to run: its effects, the guards of each effect, and the review.',
      'snapshot-files': 'Unpacks one file, stream or data directory into a plain database, in a private folder.',
      workers: 'Issues credentials for workers, and installs them over SSH.',
    },
    {
      cluster: 'Builds one picture of the cluster from the answers of the agents.',
      distributions: 'Prints the procedures for distributions that manage etcd themselves.',
      stores: 'Reaches a store from this machine or through an agent, and finds a trusted snapshot in it.',
    },
    { connect: 'Reaches the agents: through the API server, with an access file, or over SSH.' },
    { report: 'The only code that writes to the terminal.' },
  ],
  agent: [
    { 'main.ts': "The agent's entry point and its subcommands." },
    { 'run-agent.ts': "Wires the agent's services and routes." },
    {
      declaration: "Follows the stores and schedules that the agents' DaemonSet declares.",
      'in-place': 'Prepares a rebuild in place: finds what is left on the node, and rehearses a new configuration.',
      install: 'Installs the agent on its node, keeps it running and removes it.',
      maintenance: 'Maintenance of a running etcd, such as scheduled defragmentation.',
    },
    { backup: 'Takes backups, and runs their schedules, retention, drills and notifications.' },
    { metrics: "Serves the agent's Prometheus metrics." },
    {
      facts: 'Collects the facts that the plugin asks for.',
      operation: 'Runs the steps of a plan on this node, and keeps their journals, fences and old data.',
    },
    {
      'control-plane':
        'Finds out which part of the control plane is broken, and remembers the files with which each part worked.',
    },
    {
      access: 'Enrollment: the certificates, the register and the fences that agents share, and calls between agents.',
      inspect: 'Reads the state of this node and changes nothing.',
      keys: "The routes for keys that need the node: its encryption keys, or the member's files.",
    },
    {
      control: 'Stops, starts and reconfigures etcd and the other control-plane workloads.',
      distributions: 'Describes a node whose etcd a distribution manages, and receives snapshots for it.',
      'etcd-tools': "Finds and runs etcd's own programs, and builds a data directory from a snapshot.",
    },
    { setups: 'Detects how the node runs etcd, with one file for each setup.' },
    {
      'api-server': "Finds and queries the node's API server.",
      'data-guard': 'Notices when a member loses data, and keeps etcd from starting on an empty directory.',
      http: 'The HTTP/2 server: its socket, its TLS port and the bridge. It has no routes of its own.',
    },
    {
      etcd: 'Work on a running etcd that needs its node: credentials, the ways to a member, peer probes and increments.',
      runtime: 'Reads what runs workloads on the node: the kubelet, the container runtime and systemd.',
    },
    {
      'config-files': 'Parses and edits flags, manifests, environment files and scripts, and reads certificates.',
      'data-dir': "Reads and copies the files in a member's data directory.",
    },
    {
      'configuration.ts': "Reads the agent's settings.",
      host: 'The node itself: its files, disks, processes and accounts.',
    },
  ],
  core: [
    {
      api: "The agent's routes: their declarations, the handlers that need only etcd, and running a plan through them.",
    },
    { backups: 'Takes, encrypts, stores, finds, unpacks and prunes backups and their bundles.' },
    {
      cluster: "A running cluster: etcd's client, who belongs, access and certificates, and the plans that change it.",
    },
    {
      data: "Reads, checks and salvages etcd's files: databases, logs and snapshots, and the Kubernetes objects in them.",
    },
    {
      base: 'What everything else is built from: errors, files, time, text, networking, versions and the messages between plugin and agent.',
    },
  ],
};

/** The only places that may import these packages. */
const importersOf = {
  '@aws-sdk/client-s3': ['core/backups/store/s3/'],
  '@exodus/bytes': ['core/base/files/text-file.ts'],
  '@google-cloud/storage': ['core/backups/store/google/'],
  '@grpc/grpc-js': ['core/api/member/etcd3-client.ts'],
  protobufjs: ['core/cluster/grpc/'],
  '@kubernetes/client-node': ['plugin/connect/kubeconfig/'],
  '@noble/ciphers': ['core/data/keyspace/decrypt.ts'],
  '@peculiar': ['core/cluster/access/', 'core/cluster/certificates/'],
  'age-encryption': ['core/backups/seal/', 'plugin/snapshot-source/identity-file.ts'],
  commander: ['plugin/main.ts', 'plugin/command-line/', 'plugin/commands/'],
  'crc-32': ['core/base/encoding/crc32c.ts'],
  etcd3: ['core/api/member/etcd3-client.ts'],
  ssh2: ['core/backups/store/sftp/', 'plugin/connect/ssh/'],
  tar: ['core/base/files/archive/'],
  ws: ['plugin/connect/agent/'],
};

const rule = (name, from, to) => ({ name, severity: 'error', from, to });
const pathsOf = (side, someLayers) => someLayers.flatMap(Object.keys).map((name) => `^${side}/${name}(/|$)`);
const allModules = Object.entries(layers).flatMap(([side, itsLayers]) => pathsOf(side, itsLayers));
const product = '^(core|agent|plugin)/';

const layerRules = Object.entries(layers).flatMap(([side, itsLayers]) =>
  itsLayers.flatMap((layer, level) =>
    pathsOf(side, [layer]).map((path) =>
      rule('only-lower-layers', { path }, { path: pathsOf(side, itsLayers.slice(0, level + 1)), pathNot: path }),
    ),
  ),
);

export default {
  forbidden: [
    rule('no-cycles-even-of-types', {}, { circular: true }),
    rule('only-own-side-and-core', { path: product }, { path: '^(agent|plugin|test|hack)/', pathNot: '^$1/' }),
    rule('module-has-no-layer', {}, { path: product, pathNot: allModules }),
    ...layerRules,
    rule(
      'no-command-imports-another',
      { path: '^plugin/commands/([^/]+)/' },
      { path: '^plugin/commands/', pathNot: '^plugin/commands/$1/' },
    ),
    ...Object.entries(importersOf).map(([name, places]) =>
      rule(
        'package-is-for-another-module',
        { pathNot: places.map((place) => `^${place}`) },
        { path: `^(node_modules/)?${name}(/|$)` },
      ),
    ),
  ],
  options: {
    doNotFollow: { path: 'node_modules' },
    tsPreCompilationDeps: true,
    moduleSystems: ['es6'],
    skipAnalysisNotInRules: true,
  },
};
