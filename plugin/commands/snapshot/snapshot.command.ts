import { saveFlags, type SaveFlags } from '../../backups/save/flags.ts';
import { defineGroup, hiddenAlias, defineCommand } from '../../command-line/command.ts';
import {
  multiValueFlag,
  outputFlag,
  snapshotFlags,
  ageIdentityFlag,
  encryptAndCompressFlags,
  targetNodeFlag,
  consentFlags,
  retentionFlags,
  writeOutFlag,
} from '../../command-line/flags.ts';
import { putBackCommandFlags } from '../../objects/flags.ts';
import { parseObjectArguments } from '../../snapshot-source/read-flags.ts';
import { open } from './open/open.command.ts';
import { restoreToDirectory } from './restore/restore.command.ts';
import {
  snapshotArgument,
  storeArgument,
  targetArgument,
  copyFlags,
  readFlags,
  getFlags,
  keysFlags,
  usageFlags,
  diffFlags,
} from './shared-flags.ts';

const saveCommand = defineCommand({
  name: 'save',
  summary: 'Save a snapshot of etcd',
  details: `Saves to a file, or straight from the node to a store. Works without quorum, too: do this first in any disaster.

Every page of the database is checked. If a member is damaged, another one is used, unless --node names it.

A snapshot contains every Secret of the cluster. In a store it is encrypted, unless you pass --no-encryption. A local file has mode 0600, and is encrypted only with --encrypt-to.`,
  arguments: {
    '[to]':
      'File, directory, name of a store, s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST/PATH or node:///DIR; default: CLUSTER-YYYYMMDDTHHMMSSZ.db',
  },
  flags: saveFlags,
  examples: {
    'Save a snapshot to the current directory': 'kubectl etcd snapshot save',
    'Save to a store': 'kubectl etcd snapshot save offsite',
    'Save to a bucket with the credentials of this shell, encrypted':
      'kubectl etcd snapshot save s3://etcd-backups/prod-eu1 --encrypt-to age1...',
    'Save from the surviving member after quorum is lost': 'kubectl etcd snapshot save --node cp1 before-recovery.db',
  },
  pods: ({ from, stopped }: SaveFlags) => {
    if (from !== undefined) return { node: from };
    return stopped === true ? 'all' : 'any';
  },
  withoutNode: { except: ['--stopped', '--with-pki'] },
  exits: {
    done: 'saved and verified',
    degraded: 'saved with --allow-damaged, and damaged: it cannot be restored',
    refused: 'refused, because the file exists, the disk is full, or no key was chosen; nothing was changed',
  },
  run: async (input, { to }) => (await import('../../backups/save/run-save.ts')).runSave({ ...input, to }),
});

const verifyCommand = defineCommand({
  name: 'verify',
  summary: 'Check that a snapshot is complete and unaltered',
  details:
    "Checks etcd's checksum, every page of the database, and the manifest with its signature if there is one. Files need no cluster. Also reads snapshots of other tools.",
  arguments: snapshotArgument,
  flags: { ...snapshotFlags, ...outputFlag('json or yaml') },
  examples: {
    'Verify a file': 'kubectl etcd snapshot verify prod-eu1-20261121T101502Z.db',
    'Verify the newest snapshot in a store': 'kubectl etcd snapshot verify latest --store offsite --identity key.txt',
  },
  withoutNode: true,
  exits: {
    done: 'complete and unaltered',
    failed: 'verification failed; the output says why',
    refused: 'not fetched, because its manifest is forged or not signed, or the disk is full',
  },
  run: async (input, { snapshot: snapshotRef }) =>
    (await import('./run-verify.ts')).runVerify({ ...input, snapshotRef }),
});

const listCommand = defineCommand({
  name: 'list',
  summary: 'Show the times that can be restored, and the snapshots in a store',
  details: `A full snapshot and its increments share one row. Restores and rebuilds are marked. -o wide lists every file.

Needs no cluster if this machine reaches the store. Also names unfinished and damaged files, and shows what the backups of other tools hold.`,
  arguments: storeArgument,
  flags: {
    '--store <store>': 'The store, instead of the argument',
    '--all-clusters': 'Include snapshots of other clusters',
    ...outputFlag('wide, json, yaml or name'),
  },
  examples: {
    'List the snapshots in a store': 'kubectl etcd snapshot list offsite',
    'Look into a folder or an archive of backups': 'kubectl etcd snapshot list /var/backups/etcd',
    'List them on a new laptop, without a cluster': 'kubectl etcd snapshot list s3://etcd-backups/prod-eu1',
  },
  withoutNode: true,
  exits: { done: 'listed', degraded: 'listed, except for nodes that do not answer' },
  run: async (input, { store }) => (await import('./run-list.ts')).runSnapshotList({ ...input, store }),
});

const copyCommand = defineCommand({
  name: 'copy',
  summary: 'Copy a snapshot to another store',
  details:
    'Copies the snapshot as it is, with its manifest. An encrypted one stays encrypted and needs no key. An unencrypted one is encrypted, unless it goes to a local directory or to a store that was added with --no-encryption.',
  arguments: {
    '<snapshot>': 'File, URL (s3://BUCKET/PREFIX/NAME), name from "snapshot list", or latest',
    ...targetArgument,
  },
  flags: copyFlags,
  examples: {
    'Copy the newest snapshot to a second store': 'kubectl etcd snapshot copy latest --store nas offsite',
    'Copy it to the current directory': 'kubectl etcd snapshot copy latest --store offsite ./',
    'Copy it to the disk of a node': 'kubectl etcd snapshot copy latest --store offsite node:///var/backups --node cp1',
  },
  withoutNode: true,
  exits: {
    done: 'copied and verified',
    refused: 'refused, because it exists there or the disk is full; nothing was changed',
  },
  run: async (input, { snapshot: snapshotRef, to }) =>
    (await import('../../backups/save/run-copy.ts')).runSnapshotCopy({ ...input, snapshotRef, to }),
});

const importCommand = defineCommand({
  name: 'import',
  summary: "Import another tool's snapshot into a store",
  details: 'Reads .db, .db.gz, .tar.gz and .zip files, verifies the snapshot, and saves it with a manifest.',
  arguments: {
    '<file>': 'File, data directory, backup folder, - for standard input, or URL: s3://BUCKET/PREFIX/NAME',
    ...targetArgument,
  },
  flags: { ...encryptAndCompressFlags, ...ageIdentityFlag, ...targetNodeFlag, ...outputFlag('json, yaml or name') },
  examples: {
    'Import a snapshot made by a script':
      'kubectl etcd snapshot import prod-backup-etcd-3.5.16-20261101.db.tar.gz offsite',
  },
  withoutNode: true,
  exits: { done: 'verified and saved', refused: 'refused, because it is damaged or exists there; nothing was changed' },
  run: async (input, { file, to }) =>
    (await import('../../backups/save/run-import.ts')).runSnapshotImport({ ...input, file, to }),
});

const deleteCommand = defineCommand({
  name: 'delete',
  summary: 'Delete snapshots from a store',
  details: "This cannot be undone. Refuses to delete a cluster's newest verified snapshot.",
  arguments: {
    '<store>': 'Name of a store, or its URL; leave it out if there is only one',
    '[name...]': 'Snapshots, or unfinished files, as shown by "snapshot list"',
  },
  flags: {
    ...consentFlags,
    '--even-newest-verified': 'Delete even the newest verified snapshot',
    ...outputFlag('json or yaml'),
  },
  examples: { 'Delete a snapshot': 'kubectl etcd snapshot delete offsite prod-eu1-20261121T101502Z.db.zst' },
  withoutNode: true,
  exits: { done: 'deleted', refused: 'refused, because it was not confirmed or is the newest verified one' },
  run: async (input, { store, name: names }) =>
    (await import('./run-delete.ts')).runSnapshotDelete({ ...input, operands: [store, ...names] }),
});

const pruneCommand = defineCommand({
  name: 'prune',
  summary: "Delete a cluster's old snapshots from a store",
  details:
    'Deletes the snapshots that no --keep or --max rule keeps. Never deletes anything without rules, the newest verified snapshot, or snapshots of other clusters.',
  arguments: storeArgument,
  flags: {
    ...consentFlags,
    ...retentionFlags,
    '--accept <id>': multiValueFlag('Answer a question about a possible clone, with the ID that prune prints'),
    '--dry-run': 'Show what would be deleted, and why, and exit',
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Show what would be deleted': 'kubectl etcd snapshot prune offsite --keep-last 3 --keep-daily 7 --dry-run',
    'Run it in a script': 'kubectl etcd snapshot prune offsite --max-age 15d --yes --cluster-name prod-eu1',
  },
  withoutNode: true,
  exits: {
    done: 'deleted, or there was nothing to delete',
    degraded: "nothing was deleted, because no file in the store is known to be this cluster's snapshot",
    refused: 'refused, because it was not confirmed or the cluster may be a clone; nothing was deleted',
  },
  run: async (input, { store }) => (await import('./run-prune.ts')).runSnapshotPrune({ ...input, store }),
});

const statusCommand = defineCommand({
  name: 'status',
  summary: 'Show hash, revision and size of a snapshot',
  details: 'Shows the same figures as "etcdutl snapshot status". Reads the whole file once.',
  arguments: snapshotArgument,
  flags: { ...snapshotFlags, ...outputFlag('json or yaml'), ...writeOutFlag },
  examples: {
    'Inspect a snapshot file': 'kubectl etcd snapshot status backup.db',
    'Read an encrypted file': 'kubectl etcd snapshot status backup.db.zst.age --identity key.txt',
  },
  withoutNode: true,
  exits: { done: 'shown' },
  run: async (input, { snapshot: file }) => (await import('./run-file-status.ts')).runFileStatus({ ...input, file }),
});

const objectsCommand = defineCommand({
  name: 'objects',
  summary: 'List the objects in a snapshot',
  details: 'Without RESOURCE, shows how many objects there are of each.',
  arguments: { ...snapshotArgument, '[resource]': 'As for kubectl get: pods, deploy, widgets.example.com' },
  flags: readFlags,
  examples: { 'Look for a deleted deployment': 'kubectl etcd snapshot objects backup.db deployments -n shop' },
  withoutNode: true,
  exits: { done: 'listed' },
  run: async (input, { snapshot: file, resource }) =>
    (await import('./run-read.ts')).runLs({ ...input, file, resource }),
});

const getCommand = defineCommand({
  name: 'get',
  summary: 'Print an object from a snapshot',
  details:
    'Unknown fields are shown as unknownFieldN. Secrets are printed as kubectl prints them; values that the API server encrypted stay encrypted.',
  arguments: {
    ...snapshotArgument,
    '<resource>': 'As for kubectl get: deployment, or deployment/cart',
    '[name]': 'Name of the object; without it, -n or -A lists the resource',
  },
  flags: getFlags,
  examples: {
    'Bring back a deleted object': 'kubectl etcd snapshot get backup.db deployment cart -n shop | kubectl create -f -',
  },
  withoutNode: { except: ['--via-server'] },
  exits: { done: 'printed' },
  run: async (input, { snapshot: file, resource, name }) => {
    const { runGet, runGetAll } = await import('./run-read.ts');
    const hasScope = input.flags.allNamespaces === true || input.flags.namespace !== undefined;
    if (hasScope && name === undefined && !resource.includes('/')) {
      return await runGetAll({ ...input, file, resource, hasFormat: !input.isDefault('output') });
    }
    return await runGet({ ...input, file, ...parseObjectArguments(resource, name) });
  },
});

const putBackObjectCommand = defineCommand({
  name: 'put-back',
  summary: 'Put an object or a namespace back as it was',
  details:
    'Applies the old object through the API server. Existing objects are not changed unless you add --overwrite. A namespace is put back with all its objects, except what controllers recreate. Claims are bound to their old volumes again.',
  arguments: {
    '<resource>': 'As for kubectl get: deployment, deployment/cart, namespace/shop',
    '[name]': 'Name of the object',
  },
  flags: putBackCommandFlags,
  examples: {
    'Show what would change': 'kubectl etcd snapshot put-back deploy/cart -n shop --snapshot backup.db --dry-run',
    'Bring back a deleted namespace': 'kubectl etcd snapshot put-back namespace/shop --snapshot latest --store offsite',
    'Undo a recent change': 'kubectl etcd snapshot put-back deploy/cart -n shop --revision 4812 --overwrite',
  },
  exits: {
    done: 'put back, or already as it was',
    refused: 'something exists and differs, is being deleted, or would do harm; it was left as it is',
  },
  run: async (input, { resource, name }) => {
    const { runPutBackCommand } = await import('../../objects/run-put-back.ts');
    return await runPutBackCommand({ ...input, ...parseObjectArguments(resource, name) });
  },
});

const keysCommand = defineCommand({
  name: 'keys',
  summary: 'List the keys in a snapshot',
  details: 'Lists all keys, not only those of Kubernetes.',
  arguments: { ...snapshotArgument, '[prefix]': { text: 'List only keys that start with this', default: '' } },
  flags: keysFlags,
  examples: { 'List the keys of all pods in a namespace': 'kubectl etcd snapshot keys backup.db /registry/pods/shop/' },
  withoutNode: true,
  exits: { done: 'listed' },
  run: async (input, { snapshot: file, prefix }) => (await import('./run-read.ts')).runKeys({ ...input, file, prefix }),
});

const usageCommand = defineCommand({
  name: 'usage',
  summary: 'Show what takes up space in a database',
  details:
    'Shows live data, history that a compaction frees, and free space that "defrag" returns, by resource and namespace.',
  arguments: snapshotArgument,
  flags: usageFlags,
  examples: { 'Find out why the database grows': 'kubectl etcd snapshot usage backup.db' },
  withoutNode: true,
  exits: { done: 'shown' },
  run: async (input, { snapshot: file }) => (await import('./run-usage.ts')).runUsage({ ...input, file }),
});

const diffCommand = defineCommand({
  name: 'diff',
  summary: 'Compare a snapshot with the running etcd, or with another snapshot',
  details: `With one snapshot, shows what a restore would delete, bring back, and reset to an older state. Works without quorum.

With two, shows what was deleted, created and changed from the first to the second. Files need no cluster.

Changes nothing, and never shows the values of Secrets.`,
  arguments: { ...snapshotArgument, '[other]': 'A second snapshot; default: the running etcd' },
  flags: diffFlags,
  examples: {
    'Show what a restore would change': 'kubectl etcd snapshot diff backup.db',
    'Compare with the newest snapshot in a store': 'kubectl etcd snapshot diff latest --store offsite',
    'Show the fields that changed in a namespace between two moments':
      'kubectl etcd snapshot diff latest@2h latest@1h -n shop -o wide',
    'List the namespaces that were deleted since':
      "kubectl etcd snapshot diff backup.db -o json | jq -r '.broughtBack.namespaces[]'",
  },
  withoutNode: true,
  exits: { done: 'compared, with or without differences' },
  run: async (input, { snapshot: snapshotRef, other: otherRef }) =>
    (await import('./run-diff.ts')).runDiff({ ...input, snapshotRef, otherRef }),
});

export const snapshot = defineGroup({
  name: 'snapshot',
  summary: 'Save, verify, list and read snapshots',
  examples: {
    'Save a snapshot to the current directory': 'kubectl etcd snapshot save',
    'Bring back a deleted object': 'kubectl etcd snapshot put-back deployment/cart -n shop --snapshot backup.db',
  },
  commands: [
    saveCommand,
    verifyCommand,
    listCommand,
    copyCommand,
    importCommand,
    deleteCommand,
    pruneCommand,
    statusCommand,
    restoreToDirectory,
    objectsCommand,
    hiddenAlias('ls', objectsCommand),
    getCommand,
    open,
    putBackObjectCommand,
    keysCommand,
    usageCommand,
    diffCommand,
  ],
});
