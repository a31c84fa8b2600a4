/** Creates the agents' CA where nobody runs `install`. DESIGN.md explains why only one node does. */
import { createCertificateAuthority } from '../../../core/access/certificates.ts';
import { emptyRegistry, unchosenClusterName, upsertClusterRecord } from '../../../core/access/register.ts';
import { declaredClusterName } from '../../../core/access/declared-name.ts';
import { advise, Failure } from '../../../core/failure.ts';
import { AgentsNamespace } from '../../api-server/agents-namespace.ts';
import type { AgentConfiguration } from '../../configuration.ts';
import type { AgentIdentity } from '../access.ts';
import type { EnrollmentMailbox } from './mailbox.ts';

interface FounderParts {
  readonly access: AgentIdentity;
  readonly configuration: AgentConfiguration;
  readonly say: (line: string) => void;
}

export class Founder {
  readonly #parts: FounderParts & { readonly api: AgentsNamespace };
  /** The revision of each node's request in the previous round. */
  #requests: ReadonlyMap<string, number> = new Map();

  constructor(parts: FounderParts) {
    this.#parts = { ...parts, api: new AgentsNamespace(parts.configuration) };
  }

  async clusterName(signal: AbortSignal): Promise<string> {
    const { access, api } = this.#parts;
    return (
      access.register.cluster?.name ??
      declaredClusterName((await api.daemonSet(signal))?.content) ??
      unchosenClusterName
    );
  }

  /** Call after each request. @throws {Failure} `not-enrolled` while another node may have a CA. */
  async round(mailbox: EnrollmentMailbox, signal: AbortSignal): Promise<void> {
    const { access, api, say } = this.#parts;
    if (access.isEnrolled) {
      const uid = access.register.cluster?.uid;
      // The CA came from `install`, or a restore has removed the claim.
      if (uid !== undefined && (await mailbox.claimRevision(uid)) === 0) await mailbox.claim(uid, access.node, 0);
      return;
    }
    const uid = await api.clusterUid(signal);
    // Read before the requests: a node that claims after this either fails our claim, or is no longer asking.
    const claimed = await mailbox.claimRevision(uid);
    const asking = await this.#askingNodes(mailbox);
    if (!asking.includes(access.node)) return;
    const daemonSet = await api.daemonSet(signal);
    const nodes = await api.nodesWithPod(signal);
    if (daemonSet === undefined || nodes.length < daemonSet.wantedPods || !nodes.includes(access.node))
      throw waitingFor('not every control-plane node has a pod yet');
    const silent = nodes.filter((node) => !asking.includes(node));
    // A node that is down must not keep a first installation from taking backups.
    const maySkip = claimed === 0 && silent.length < nodes.length / 2;
    for (const node of silent)
      if (!maySkip || !(await api.isNodeDown(node, signal)))
        throw waitingFor(`the agent of ${node} may have the CA, but has not answered`);
    const unguarded = await mailbox.whyUnguarded();
    if (unguarded !== undefined) throw unguarded;
    const name = await this.clusterName(signal);
    if (!(await mailbox.claim(uid, access.node, claimed))) return;
    const register = upsertClusterRecord(emptyRegistry, { name, uid, apiServers: [] });
    await access.adopt({ ...createCertificateAuthority({ clusterName: name }), register });
    say('automatic enrollment: no node had a CA, so this node has created it');
  }

  /** The nodes that have repeated their request. A request alone may be left over, or come from a restored snapshot. */
  async #askingNodes(mailbox: EnrollmentMailbox): Promise<string[]> {
    const before = this.#requests;
    this.#requests = new Map((await mailbox.requests()).map(({ asked, revision }) => [asked.node, revision]));
    return [...this.#requests].flatMap(([node, revision]) => (revision > (before.get(node) ?? revision) ? [node] : []));
  }
}

function waitingFor(why: string): Failure {
  return new Failure({
    reason: 'not-enrolled',
    what: 'the agent has no CA yet, so it takes no backups',
    why,
    next: advise`check the agents' pods: $ kubectl -n kubectl-etcd get pods -o wide; if a node is gone for good: $ kubectl delete node NAME`,
  });
}
