/** Makes the samples of operations, and of the record that each agent keeps about its member. */
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { nodes, addressOf, folderOf, consent } from './cluster.ts';
import { cluster, plugin } from './make-cluster.ts';
import { killMarked, root, until } from './processes.ts';

/** Damages the database of n3, and captures the agent's note about it and a snapshot salvaged from its files. */
export async function damaged(): Promise<void> {
  await untilRemembered();
  const database = join(folderOf('n3'), 'data/member/snap/db');
  const bytes = readFileSync(database);
  for (let at = bytes.indexOf('/plain/empty'); at >= 0; at = bytes.indexOf('/plain/empty')) {
    bytes.fill(0, at - 2, at + 12);
  }
  writeFileSync(database, bytes, { flag: 'r+' });
  await plugin(['snapshot', 'save', '--node', 'n3', 'damaged.db'], 1);
  const mark = join(folderOf('n3'), 'state/damage.json');
  await until('the note of the damage', () => readFileSync(mark, 'utf8').includes('foundAt'));
  cpSync(mark, join(root, 'damage.json'));
  await cluster.powerOff('n3');
  await plugin(['salvage', join(folderOf('n3'), 'data'), '--to', 'files/salvaged.db']);
}

/** Captures the file that keeps etcd from starting after its data is lost. */
export async function dataGone(): Promise<void> {
  await cluster.powerOff('n3');
  rmSync(join(folderOf('n3'), 'data'), { recursive: true });
  cluster.startAgent('n3');
  const file = join(folderOf('n3'), 'data/member');
  await until('the file that keeps etcd from starting', () => readFileSync(file, 'utf8').endsWith('}\n'));
  cpSync(file, join(root, 'kept-from-starting.txt'));
  await plugin(['member', 'rejoin', 'n3', ...consent]);
  await cluster.untilServing(...nodes);
}

async function untilRemembered(): Promise<void> {
  for (const node of nodes) {
    await until(`what ${node} remembers of its member`, async () => {
      // An idle follower doesn't flush its commit index, which the agent waits for. This adds a log entry, but no revision.
      await cluster.etcdctl(node, 'del', '/nothing');
      return readFileSync(join(folderOf(node), 'state/member.json'), 'utf8').includes('"mark"');
    });
  }
}

/**
 * Starts an empty cluster with the original member IDs, as `check` does. The plan of the interrupted restore assumes
 * these IDs.
 */
async function asInTheBeginning(): Promise<void> {
  for (const node of nodes) await cluster.powerOff(node);
  for (const node of nodes) {
    for (const name of ['data/member', 'state/member.json']) {
      rmSync(join(folderOf(node), name), { recursive: true, force: true });
    }
    cluster.startEtcd(node);
  }
  for (const node of nodes) cluster.startAgent(node);
  await cluster.untilServing(...nodes);
  await untilRemembered();
}

/** Runs the operations that change settings, certificates and addresses, but keep the data. */
export async function reconfigured(): Promise<void> {
  await plugin(['config', 'set', 'quota-backend-bytes=3GiB', ...consent]);
  await killMarked((text) => text.includes(`--data-dir=${folderOf('n2')}/`));
  await plugin(['member', 'start', 'n2', ...consent]);

  // Shorten the CA's life, because only a CA with less than nine years left is extended.
  const pki = join(folderOf('n1'), 'pki');
  const shortened = execFileSync('openssl', ['x509', '-in', 'ca.crt', '-key', 'ca.key', '-days', '900'], { cwd: pki });
  for (const node of nodes) writeFileSync(join(folderOf(node), 'pki/ca.crt'), shortened);
  await plugin(['certs', 'renew', '--extend-ca', ...consent]);
  await plugin(['certs', 'auto', 'on']);

  // Move there and back, because the addresses are fixed. Use the sockets, because the agent doesn't move along.
  for (const address of ['127.83.0.13', addressOf('n3')]) {
    await plugin(['readdress', `n3=${address}`, '--access', 'sockets.json', ...consent]);
  }
  await cluster.untilServing(...nodes);
}

/** Runs the other kinds of operation to their end, which leaves plans and journals on the nodes. */
export async function operations(): Promise<void> {
  await plugin(['defrag', ...consent]);
  await Promise.all([plugin(['restore', 'files/plain.db', ...consent]), captureJob()]);
  await cluster.untilServing(...nodes);

  // A node dies half-way: the other nodes resume with a second plan, and fence the dead node.
  await killedAt('exchange', ['restore', 'latest', '--store', './store', '--identity', 'key.txt', ...consent]);
  await cluster.powerOff('n3');
  for (const id of openOperations()) await plugin(['operation', 'resume', id, '--dead', 'n3']);
  cluster.startDescribed('n3');
  cluster.startAgent('n3');
  await until('the fence of n3', () => existsSync(join(folderOf('n3'), 'state/fence.json')));
  await until('the end of the restore on n3', () => openOperations('n3').length === 0);
  await plugin(['member', 'rejoin', 'n3', ...consent]);
  await cluster.untilServing(...nodes);

  for (const node of ['n2', 'n3']) await cluster.powerOff(node);
  await plugin(['snapshot', 'save', '--node', 'n1', 'files/unconfirmed.db'], 3);
  await plugin(['recover', '--node', 'n1', '--dead', 'n2', '--dead', 'n3', ...consent], 3);
  for (const node of ['n2', 'n3']) {
    cluster.startDescribed(node);
    cluster.startAgent(node);
    await until(
      `the fence of ${node}`,
      () => !readFileSync(join(folderOf(node), 'state/fence.json'), 'utf8').includes('"lifted": true'),
    );
    await plugin(['member', 'rejoin', node, ...consent]);
  }
  await cluster.untilServing(...nodes);
  await plugin(['member', 'remove', 'n3', ...consent]);
  // Delete the CA's key and the certificates, so that `member add` has to fetch the key and issue new certificates.
  for (const name of readdirSync(join(folderOf('n3'), 'pki'))) {
    if (name !== 'ca.crt') rmSync(join(folderOf('n3'), 'pki', name), { recursive: true });
  }
  await plugin(['member', 'add', 'n3', ...consent]);
  await cluster.untilServing(...nodes);

  await killedAt('prepare', ['restore', 'files/plain.db', ...consent]);
  const [id = ''] = openOperations();
  await plugin(['operation', 'rollback', id, ...consent]);
}

/** Captures the file that a node keeps while it coordinates an operation. */
async function captureJob(): Promise<void> {
  await until('the handover to a node', () => {
    const file = nodes
      .flatMap((node) => openOperations().map((id) => join(folderOf(node), 'state/operations', id, 'job.json')))
      .find((path) => existsSync(path));
    if (file !== undefined) cpSync(file, join(root, 'job.json'));
    return file !== undefined;
  });
}

/** Leaves a restore interrupted, for `check` to resume. */
export async function interrupted(): Promise<void> {
  const { kept } = JSON.parse((await plugin(['kept', 'list', '-o', 'json'])).stdout) as {
    kept: { operation: string }[];
  };
  const old = [...new Set(kept.map(({ operation }) => operation))].filter((id) => !id.startsWith('c-'));
  if (old.length > 0) await plugin(['kept', 'delete', ...old, ...consent]);
  await asInTheBeginning();
  await killedAt('prepare', ['restore', 'files/plain.db', ...consent]);
}

function operationsOf(node: string): string[] {
  const folder = join(folderOf(node), 'state/operations');
  return existsSync(folder) ? readdirSync(folder).filter((name) => !name.startsWith('.')) : [];
}

function journalOf(node: string, id: string): string {
  return readFileSync(join(folderOf(node), 'state/operations', id, 'journal.jsonl'), 'utf8');
}

function openOperations(node = 'n1'): string[] {
  return operationsOf(node).filter((id) => !journalOf(node, id).includes('"event":"closed"'));
}

/** Kills the plugin when a phase has begun, and waits for the agents to finish the current step. */
async function killedAt(phase: string, words: readonly string[]): Promise<void> {
  const before = new Set(operationsOf('n1'));
  const begun = () =>
    nodes.some((node) =>
      operationsOf(node).some((id) => !before.has(id) && journalOf(node, id).includes(`"step":"${phase}.`)),
    );
  const ran = await plugin(words, 0, (kill) => void until(`the phase ${phase}`, begun).then(kill));
  if (ran.code !== null) throw new Error(`it was over before it was killed: ${ran.stderr}`);
  const isIdle = () =>
    nodes.every((node) =>
      openOperations().every((id) => {
        const journal = journalOf(node, id);
        return journal.split('"event":"begun"').length === journal.split(/"event":"(?:done|failed)"/).length;
      }),
    );
  await until('the end of what runs', isIdle);
}
