import { posix } from 'node:path';
import { advise, Failure, refusalFailure } from '../../core/failure.ts';
import { yamlLimitBytes } from '../../core/files/bounded-yaml.ts';
import type { ConfigurationDraft, MemberTemplate, MemberTemplateRequest } from '../../core/operation/member-host.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import { adaptProcessSpecForMember, adaptManifestForMember } from '../control/configuration-for.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { inspectMemberCertificates } from './inspect-member-host.ts';

interface TemplateParts extends HostNode {
  readonly find: () => Promise<DetectedEtcdConfig>;
}

/** Derives another node's etcd configuration from this node's, by replacing the name, addresses and initial cluster. */
export async function buildMemberConfigTemplate(
  wanted: MemberTemplateRequest,
  { find, root, node }: TemplateParts,
): Promise<MemberTemplate> {
  const found = await find();
  const certificates = await inspectMemberCertificates(found, await readManifests(root), { root, node });
  try {
    return { draft: await draftFor(wanted, found, { root, node }), certificates };
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    // Not fatal: the other node may already have a configuration.
    return { noDraft: failureToRecord(thrown, node), certificates };
  }
}

async function draftFor(
  wanted: MemberTemplateRequest,
  { etcd: { host, source } }: DetectedEtcdConfig,
  { root, node }: Pick<TemplateParts, 'root' | 'node'>,
): Promise<ConfigurationDraft> {
  if (host !== 'static-pod' && host !== 'process')
    throw refusalFailure({
      reason: 'host-not-supported',
      what: 'etcd is a systemd service here, and its configuration cannot be copied to another node',
      node,
      next: advise`on the other node, create ${source} and its environment file with that node's name and addresses; do not start the unit; then try again`,
    });
  const text = await root.readYaml(source, yamlLimitBytes);
  const draft =
    host === 'static-pod'
      ? adaptManifestForMember(text, wanted, source)
      : adaptProcessSpecForMember(text, wanted, posix.dirname(source));
  return { host, fileName: posix.basename(source), text: draft };
}
