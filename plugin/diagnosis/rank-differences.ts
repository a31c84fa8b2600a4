/**
 * Ranks the differences between a node's configuration and its reference configurations, by how likely each is to have
 * caused the problem. Pure.
 */
import { hiddenPlaceholder } from '../../core/text/harmless-values.ts';
import {
  type ComparedFile,
  compareSettings,
  type Comparison,
  type SettingDifference,
} from '../../core/protocol/configuration.ts';
import { isComponentHealthy } from '../../core/protocol/control-plane.ts';
import { type Cluster, type ReachableNode, reachableNodes } from '../cluster/cluster.ts';

export interface Difference {
  readonly file: ComparedFile;
  /**
   * The setting that differs. Absent if the difference concerns the whole file. `reference` is absent if we suspect the
   * setting only because an error mentions it.
   */
  readonly setting?: SettingDifference & { readonly reference?: string };
  /** Whether the file changed around the time when the trouble began. */
  readonly isRecent: boolean;
  /** Set if an error names the setting or its value. */
  readonly isBlamed?: boolean;
  readonly score: number;
}

const scoreWeights = {
  recent: 4,
  newest: 2,
  named: 3,
  broken: 4,
  used: 3,
  copy: 2,
  model: 1,
  defaults: -2,
  deliberate: -3,
};
/** The minimum score at which we advise undoing a difference. */
export const likelyScore = 5;

/** Whether a recent change stands out even without an error that names it. */
export function hasSuspiciousChange(node: ReachableNode, cluster: Cluster): boolean {
  return rankDifferences(node, cluster, '').some(({ isRecent, score }) => isRecent && score >= likelyScore);
}

/**
 * Returns the likeliest cause first.
 * @param errorText the errors that were seen on the node.
 */
export function rankDifferences(node: ReachableNode, cluster: Cluster, errorText: string): Difference[] {
  const changeTimeMsOf = ({ changedAt }: ComparedFile) => (changedAt === undefined ? 0 : Date.parse(changedAt));
  const sinceMs = recentSinceMs(node);
  const differences = (node.configuration?.files ?? []).flatMap((file) => {
    const comparisons = [...file.comparisons, ...compareWithOtherNodes(file, node, cluster)];
    return differencesIn(
      { ...file, comparisons },
      changeTimeMsOf(file) > sinceMs || file.problem === 'not-executable',
      errorText,
    );
  });
  const newestMs = Math.max(...differences.filter(({ score }) => score > 0).map(({ file }) => changeTimeMsOf(file)));
  return differences
    .map((difference) => {
      const recencyPoints =
        scoreWeights.recent + (changeTimeMsOf(difference.file) >= newestMs ? scoreWeights.newest : 0);
      return { ...difference, score: difference.score + (difference.isRecent ? recencyPoints : 0) };
    })
    .filter(({ score }) => score > 0)
    .sort((a, b) => b.score - a.score || changeTimeMsOf(b.file) - changeTimeMsOf(a.file));
}

/**
 * The time after which a change counts as recent: 30 minutes before the control plane last worked. If the leases are
 * still being renewed, we can't tell when the trouble began, so we use the last 24 hours.
 */
function recentSinceMs({ configuration, details }: ReachableNode): number {
  const [nowMs, lastWorkedAtMs] = [Date.parse(details.answeredAt), Date.parse(configuration?.lastWorkedAt ?? '')];
  return nowMs - lastWorkedAtMs > 60_000 ? lastWorkedAtMs - 30 * 60_000 : nowMs - 86_400_000;
}

function differencesIn(file: ComparedFile, isRecent: boolean, errorText: string): Difference[] {
  const { path, problem, comparisons, settings = [], alteredPackage } = file;
  const pathPoints = errorText.includes(path) ? scoreWeights.named : 0;
  const wholeFileDifference = (score: number) => [{ file, isRecent, score: score + pathPoints }];
  const mismatches = comparisons.flatMap(({ differences, ...rest }) =>
    differences.map((difference) => ({ ...difference, ...rest })),
  );
  const differences = [...Map.groupBy(mismatches, ({ name }) => name).values()].flatMap((group) => {
    const [setting] = group;
    if (setting === undefined) return [];
    const matchingReferences = group.filter(({ expected }) => expected === setting.expected);
    const kinds = new Set(group.map(({ kind }) => kind));
    // If an earlier version of the file on this node had the same value, the setting is unusual but probably
    // deliberate.
    const isDeliberate = comparisons.some(
      ({ kind }) =>
        (kind === 'used' && !kinds.has(kind) && !(isRecent && kinds.has('copy'))) ||
        (kind === 'copy' && setting.kind === 'model'),
    );
    const referencePoints = scoreWeights[setting.kind] + Math.min(matchingReferences.length - 1, 2);
    const isBlamed = isMentionedInError(setting, errorText);
    const score = referencePoints + (isDeliberate ? scoreWeights.deliberate : 0) + (isBlamed ? scoreWeights.named : 0);
    return { file, setting, isRecent, isBlamed, score };
  });

  if (problem !== undefined) return [{ file, isRecent, score: scoreWeights.broken }, ...differences];
  if (differences.length > 0) return differences;
  if (!isRecent) return [];
  // Ignore the pod's name and namespace, which appear in the logs regardless of the cause.
  const blamedSettings = settings
    .map(([name, now]) => ({ name, now }))
    .filter((setting) => !setting.name.startsWith('metadata.') && isMentionedInError(setting, errorText));
  // A file that matches a reference isn't suspicious, with two exceptions. A comparison with the defaults can't reveal
  // a removed key, and no reference includes a kubeconfig's credentials.
  const matchesReference =
    comparisons.some(({ kind }) => kind !== 'defaults') && !settings.some(([name]) => name.endsWith('-data'));
  if (matchesReference) return [];
  if (blamedSettings.length > 0 && comparisons.length === 0) {
    return blamedSettings.map((setting) => ({ file, setting, isRecent, isBlamed: true, score: scoreWeights.named }));
  }
  return wholeFileDifference(alteredPackage === undefined ? -2 : scoreWeights.model);
}

/**
 * Whether the errors mention the setting's name or value. Ignores short or plain lower-case words, which could match by
 * chance.
 */
function isMentionedInError({ name, now, expected }: SettingDifference, errorText: string): boolean {
  const shortName = name.replace(/^(?:--|env )|^.*\./, '');
  const values = [now, expected].flatMap((value) => value?.replace(/\w+:\/\//g, '').split(',') ?? []);
  return [shortName, ...values].some(
    (word) => word.length > 6 && /[^a-z]/.test(word) && word !== hiddenPlaceholder && errorText.includes(word),
  );
}

/**
 * Compares a file with the same file on each healthy node, after replacing that node's name and addresses with this
 * node's.
 */
function compareWithOtherNodes({ path, settings }: ComparedFile, node: ReachableNode, cluster: Cluster): Comparison[] {
  const identityOf = ({ name, configuration, details }: ReachableNode) => [
    name,
    configuration?.address,
    details.etcd?.name,
    ...[details.etcd?.peerUrls, details.etcd?.advertisedClientUrls].map(
      (urls) => /\/\/\[?(.*?)\]?:\d+$/.exec(urls?.[0] ?? '')?.[1],
    ),
  ];
  const [localSettings, identity] = [new Map(settings), identityOf(node)];
  // Don't compare kubeconfigs, because their entries are named differently on nodes that joined the cluster later.
  if (settings === undefined || localSettings.get('kind') === 'Config') return [];
  return reachableNodes(cluster).flatMap((otherNode) => {
    const otherSettings = otherNode.configuration?.files.find((file) => file.path === path)?.settings;
    if (
      otherNode.name === node.name ||
      otherSettings === undefined ||
      !otherNode.controlPlane?.components.every(isComponentHealthy)
    ) {
      return [];
    }
    // Don't compare different versions of containerd's config format, which use different names for the same settings.
    const versions = [localSettings, new Map(otherSettings)].flatMap((candidate) => candidate.get('version') ?? []);
    if (path.endsWith('.toml') && new Set(versions).size > 1) return [];
    const otherIdentity = identityOf(otherNode);
    const pattern = otherIdentity.flatMap((word) => word?.replace(/\W/g, '\\$&') ?? []).join('|');
    const translate = (value: string) =>
      value.replace(new RegExp(`\\b(?:${pattern})\\b`, 'g'), (word) => identity[otherIdentity.indexOf(word)] ?? word);
    // Don't translate a value that is already the same on both nodes, such as the list of all members.
    const expected = new Map(
      otherSettings.map(([name, value]) => [name, localSettings.get(name) === value ? value : translate(value)]),
    );
    return {
      reference: `the same file on ${otherNode.name}`,
      kind: 'model',
      differences: compareSettings(localSettings, expected, 'model'),
    };
  });
}
