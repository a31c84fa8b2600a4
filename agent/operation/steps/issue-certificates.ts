import { rm, rmdir } from 'node:fs/promises';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { dirname, posix } from 'node:path';
import { issuePair } from '../../../core/certificates/issue-pair.ts';
import { Failure } from '../../../core/failure.ts';
import type { StepOf } from '../../../core/operation/steps.ts';
import { isThere, writeDurably } from '../../host/fs/durable.ts';
import { freshFolder } from './certificates-beside.ts';
import type { StepContext, StepDriver } from './step.ts';

type Pair = StepOf<'issue-certificates'>['pairs'][number];

/**
 * Issues new key pairs next to the old ones while everything keeps running. Reuses a complete pair from an earlier
 * attempt. Undo deletes the new pairs.
 */
export const issueCertificatesStep: StepDriver<'issue-certificates'> = {
  apply: async ({ pairs }, context) => {
    const issued: { file: string; notAfter: string }[] = [];
    for (const pair of pairs) {
      context.progress(`issuing ${posix.basename(pair.certFile)}`);
      issued.push({ file: pair.certFile, notAfter: await issueOne(pair, context) });
    }
    return { issued };
  },

  undo: async ({ pairs }, { root, operation }) => {
    for (const file of pairs.flatMap(({ certFile, keyFile }) => [certFile, keyFile])) {
      const fresh = await root.here(freshFolder(await root.canonical(file), operation));
      await rm(fresh, { recursive: true, force: true });
      // Remove our directories if they are empty.
      for (const folder of [dirname(fresh), dirname(dirname(fresh))]) await rmdir(folder).catch(() => undefined);
    }
  },
};

/** @returns the certificate's expiry time. */
async function issueOne(pair: Pair, context: StepContext): Promise<string> {
  const { root, node, operation } = context;
  const certFile = await root.canonical(pair.certFile);
  const keyFile = await root.canonical(pair.keyFile);
  const fresh = {
    cert: posix.join(freshFolder(certFile, operation), posix.basename(certFile)),
    key: posix.join(freshFolder(keyFile, operation), posix.basename(keyFile)),
  };
  const whole = await pairValidUntil(fresh, context);
  if (whole !== undefined) return whole;
  const authority = await readAuthority(pair, context);
  const old = parseChain(await root.readTextIfThere(certFile).catch(() => undefined));
  const like = pair.anew === true ? undefined : old?.leaf;
  const issued = issuePair({ authority, old: like, profile: pair.profile });
  // Keep any CA certificates that followed the leaf in the old file.
  const above = (old?.above ?? []).join('');
  // Write the key first: a certificate without its key is ignored.
  await write(fresh.key, issued.key, { like: keyFile, mode: 0o600 }, context);
  await write(fresh.cert, `${issued.certificate}${above}`, { like: certFile, mode: 0o644 }, context);
  const written = await pairValidUntil(fresh, context);
  if (written === undefined)
    throw new Failure({ reason: 'certificate-not-written', what: `${fresh.cert} differs from what was written`, node });
  return written;
}

/** @throws {Failure} `authority-unusable`. */
async function readAuthority({ authority }: Pair, { root, node }: StepContext) {
  try {
    const [certificate, key] = await Promise.all([root.readText(authority.certFile), root.readText(authority.keyFile)]);
    return { certificate, key };
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    throw new Failure({
      reason: 'authority-unusable',
      what: "cannot issue a certificate from etcd's CA",
      node,
      why: thrown.message,
      next: `copy ${authority.certFile} and ${authority.keyFile} to the node`,
      cause: thrown,
    });
  }
}

/** Splits a PEM file into the leaf and the rest of the chain. Undefined if it holds no valid certificate. */
function parseChain(
  text: string | undefined,
): { readonly leaf: string; readonly above: readonly string[] } | undefined {
  const blocks = text?.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n?/g) ?? [];
  const [leaf, ...above] = blocks;
  try {
    if (leaf === undefined) return undefined;
    new X509Certificate(leaf);
    return { leaf, above };
  } catch {
    // Treat the certificate as missing: the new one is issued from the profile.
    return undefined;
  }
}

/** The pair's expiry time. Undefined if a file is missing or the key doesn't match. */
async function pairValidUntil(
  { cert, key }: { readonly cert: string; readonly key: string },
  { root }: StepContext,
): Promise<string | undefined> {
  const [certText, keyText] = await Promise.all([root.readTextIfThere(cert), root.readTextIfThere(key)]);
  if (certText === undefined || keyText === undefined) return undefined;
  try {
    const x509 = new X509Certificate(certText);
    return x509.checkPrivateKey(createPrivateKey(keyText)) ? x509.validToDate.toISOString() : undefined;
  } catch {
    // A partial write, for example after a power failure.
    return undefined;
  }
}

/** Writes a file with the owner and mode of the file that it will replace. */
async function write(
  file: string,
  text: string,
  { like, mode }: { readonly like: string; readonly mode: number },
  { root }: StepContext,
): Promise<void> {
  const before = await root.here(like);
  await writeDurably(await root.here(file), text, (await isThere(before)) ? { like: before } : { mode });
}
