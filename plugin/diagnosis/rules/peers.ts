/** Rules for the URLs at which the members reach each other. */
import { unreachablePeerUrls, findNodeObservation, staleAdvertisedUrls } from '../../../core/cluster-view/hazards.ts';
import { reachableNodes } from '../../cluster/cluster.ts';
import { fixAdvertisedUrlsAdvice } from '../../safety/peer-urls.ts';
import type { Findings, Rule } from '../finding.ts';

export const peersUnreachableRule: Rule = (inspection) => {
  const { view, quorum } = inspection;
  const links = unreachablePeerUrls(view);
  const targets = [...new Map(links.map(({ to, probe }) => [to, probe]))].sort(([one], [other]) =>
    one.localeCompare(other),
  );
  if (targets.length === 0) return [];
  const where = targets.map(([node]) => node);
  return {
    severity: quorum === 'kept' ? 'warning' : 'critical',
    rule: 'peers-unreachable',
    what: `etcd is running on ${where.join(', ')}, but other members cannot reach its peer port`,
    where,
    evidence: links
      .map(({ from, to, probe }) => `from ${from} to ${to} at ${probe.url}: ${probe.why ?? probe.result}`)
      .sort(),
    commands: targets.map(([on, { url }]) => {
      const isListening = findNodeObservation(on, view)?.data?.peers.every(
        (own) => own.url !== url || own.result !== 'closed',
      );
      return isListening === false
        ? { on, note: `etcd does not listen at ${url}, so check --listen-peer-urls` }
        : {
            on,
            note: `open TCP port ${URL.parse(url)?.port ?? ''} to and from the other members, in the host's firewall and any in between`,
          };
    }),
  };
};

/** The member list is right and the flag is wrong, so `readdress` would break the cluster at its next restart. */
export const advertisedUrlsStaleRule: Rule = (inspection) =>
  reachableNodes(inspection).flatMap(({ name, details: { etcd } }): Findings => {
    const urls = staleAdvertisedUrls(name, inspection.view);
    if (urls === undefined || etcd === undefined) return [];
    return {
      severity: 'warning',
      rule: 'peer-urls-differ',
      what: `--initial-advertise-peer-urls on ${name} names a URL where etcd does not listen`,
      where: [name],
      evidence: [
        `in the member list, where etcd does listen: ${urls.join(', ')}`,
        `${etcd.source}: ${etcd.peerUrls.join(', ')}`,
        'etcd ignores the flag while it has data, but a rejoin, a recovery or a restore needs it',
      ],
      commands: [fixAdvertisedUrlsAdvice(name, urls, etcd)],
    };
  });
