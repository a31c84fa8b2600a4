import { catchFailure, Failure, refusalFailure } from '../../core/failure.ts';
import { keyPairRequest, type CaKeyPairsReply, type KeyPairReply } from '../../core/operation/member-host.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import { findApiServer } from '../api-server/api-server.ts';
import type { HostNode } from '../host/fs/root.ts';
import { inspectSharedKeys } from '../inspect/shared-keys.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { IncomingRequest } from '../serve/asked.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { issueKeyPairLocally } from './steps/issue-certificates.ts';

/**
 * Returns the CAs, with their private keys, that the plan copies to the calling node. Only that node's agent gets them,
 * and only keys that all control-plane nodes share.
 * @throws {Failure} `authority-withheld`.
 */
export async function readCaKeyPairsForPeer(
  plan: Plan,
  { caller }: Pick<IncomingRequest, 'caller'>,
  { node, root, find }: HostNode & { readonly find: () => Promise<DetectedEtcdConfig> },
): Promise<CaKeyPairsReply> {
  if (caller.by !== 'network' || caller.role !== 'agent') throw authorityWithheld(node, 'only agents can get it');
  const wanted = allSteps(plan).flatMap((step) =>
    step.node === caller.name && step.does.kind === 'fetch-authority' && step.does.from === node
      ? step.does.authorities
      : [],
  );
  if (wanted.length === 0) throw authorityWithheld(node, `${plan.id} does not copy one from here to ${caller.name}`);
  const found = await catchFailure(find());
  const server = await findApiServer(await readManifests(root), { root, node });
  const own = await inspectSharedKeys(found instanceof Failure ? {} : found, server, root);
  return {
    authorities: await Promise.all(
      wanted.map(async ({ source }) => {
        if (!own.some(({ certFile, keyFile }) => certFile === source.certFile && keyFile === source.keyFile))
          throw authorityWithheld(node, `this node does not use ${source.certFile}`);
        const [certificate, key] = await Promise.all([root.readText(source.certFile), root.readText(source.keyFile)]);
        return { certificate, key };
      }),
    ),
  };
}

/**
 * Issues a certificate and key for the calling node, as the plan says, so that the CA's key can stay here.
 * @throws {Failure} `authority-withheld`.
 */
export async function issueKeyPairForPeer(
  plan: Plan,
  asked: Pick<IncomingRequest, 'caller' | 'json'>,
  { node, root }: HostNode,
): Promise<KeyPairReply> {
  const { caller } = asked;
  if (caller.by !== 'network' || caller.role !== 'agent') throw authorityWithheld(node, 'only agents can use it');
  const { certFile, old } = await asked.json(keyPairRequest);
  const pair = allSteps(plan)
    .flatMap((step) => (step.node === caller.name && step.does.kind === 'issue-certificates' ? step.does.pairs : []))
    .find((each) => each.issuedOn === node && each.certFile === certFile);
  if (pair === undefined)
    throw authorityWithheld(node, `${plan.id} does not issue ${certFile} here for ${caller.name}`);
  return await issueKeyPairLocally(pair, old, { node, root, operation: plan.id });
}

function authorityWithheld(node: string, why: string): Failure {
  return refusalFailure({
    reason: 'authority-withheld',
    what: 'the agent refuses to hand out a private key',
    node,
    why,
  });
}
