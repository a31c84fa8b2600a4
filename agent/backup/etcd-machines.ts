/** Gets the files of an external etcd's machines into the recovery bundle of a control-plane node. */
import { buffer } from 'node:stream/consumers';
import { listCaKeys } from '../../core/backups/bundle/authorities.ts';
import { encodeBundle, type BundleFile } from '../../core/backups/bundle/bundle.ts';
import { etcdMachineBundlePath, whyMachineCannotBeSetUp } from '../../core/backups/bundle/etcd-machines.ts';
import type { EtcdMachineBundle } from '../../core/backups/messages.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import { Failure, formatFailureSummary } from '../../core/base/errors/failure.ts';
import type { BundleCaKeys } from '../../core/data/snapshot/manifest.ts';
import type { InstallationClient } from '../access/installation.ts';
import { bytesByPath, collectSettledBundle, type BundleSource } from './collect-bundle.ts';

/** This etcd machine's own bundle. @throws {Failure} `bundle-incomplete`, `bundle-not-encrypted`. */
export async function sealEtcdMachine(
  source: BundleSource,
  { node, encryptTo }: { readonly node: string; readonly encryptTo: readonly string[] },
  signal: AbortSignal,
): Promise<EtcdMachineBundle> {
  const files = await collectSettledBundle(source, node, signal);
  const bytes = await buffer(copied(encodeBundle(files, { encryptTo, at: new Date() }).bytes));
  return {
    base64: bytes.toString('base64'),
    caKeys: listCaKeys(bytesByPath(files)),
    ...omitUndefined({ whyUnusable: whyMachineCannotBeSetUp(bytesByPath(files)) }),
  };
}

/** The encoder may reuse its buffers. */
async function* copied(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, undefined> {
  for await (const chunk of chunks) yield Buffer.from(chunk);
}

export interface EtcdMachineFiles {
  readonly files: readonly BundleFile[];
  /** The machines that `restore` could set up from those files. */
  readonly nodes: readonly string[];
  /** Why it couldn't set up others. */
  readonly gaps: readonly string[];
  /** The machines that sent nothing. One of them may be the only one with the key of etcd's CA. */
  readonly missing: readonly string[];
  readonly caKeys: readonly BundleCaKeys[];
}

/** A busy agent can miss the short timeout between agents. */
const maxAttempts = 3;

/** Asks the other agents for their bundles. A machine that is down must not fail the backup. */
export async function fetchEtcdMachines(
  { askEach }: Pick<InstallationClient, 'askEach'>,
  encryptTo: readonly string[],
  signal: AbortSignal,
): Promise<EtcdMachineFiles> {
  const request = backupApi.etcdMachine.request({ body: { encryptTo: [...encryptTo] } });
  const replies = new Map(await askEach(request, signal));
  const hasFailed = (reply: unknown) => reply instanceof Failure;
  for (let attempt = 1; attempt < maxAttempts && [...replies.values()].some(hasFailed); attempt++) {
    for (const [node, reply] of await askEach(request, signal)) if (!hasFailed(reply)) replies.set(node, reply);
  }
  const [files, nodes, gaps]: [BundleFile[], string[], string[]] = [[], [], []];
  for (const [node, reply] of replies) {
    if (reply instanceof Failure) {
      gaps.push(`the files of ${node} are not included: ${formatFailureSummary(reply)}`);
    } else if (reply.bundle !== undefined) {
      const { base64, whyUnusable } = reply.bundle;
      files.push({ path: etcdMachineBundlePath(node), mode: 0o600, bytes: Buffer.from(base64, 'base64') });
      if (whyUnusable === undefined) nodes.push(node);
      else gaps.push(`${node} would have to be set up by hand: ${whyUnusable}`);
    }
  }
  if (files.length + gaps.length === 0) {
    gaps.push("etcd's CA and settings are not included: its machines have no agents");
  }
  const missing = [...replies].flatMap(([node, reply]) => (hasFailed(reply) ? [node] : []));
  const caKeys = [...replies.values()].flatMap((reply) =>
    reply instanceof Failure ? [] : [reply.bundle?.caKeys ?? {}],
  );
  return { files, nodes, gaps, missing, caKeys };
}
