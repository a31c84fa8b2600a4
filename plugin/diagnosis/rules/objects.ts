import type { Advice } from '../../../core/base/errors/advice.ts';
import type { UnreadableObjects } from '../../../core/base/protocol/inspection.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { drasticStep, justifiedBy, type JustifiedStep } from '../../repairs/justification.ts';
import { formatCount } from '../../report/format-count.ts';
import { toSingleLine } from '../../report/text.ts';
import type { Rule } from '../finding.ts';

type UnreadableObject = UnreadableObjects['objects'][number];

const encryptionConfigFlag = '--encryption-provider-config';
/** How many objects with a missing encryption key are listed as evidence. Damaged objects are all listed. */
const maxExamples = 3;

/**
 * A single unreadable object makes every list of its resource fail. There is no automatic remedy: only a person can
 * decide to delete it.
 */
export const objectsUnreadableRule: Rule = ({ nodes, nodeStates }) => {
  const { name: node = '', unreadableObjects: report } = nodes.find((node) => node.unreadableObjects) ?? {};
  if (report === undefined || report.count === 0) return [];
  const { objects, count, isComplete, encryption } = report;
  const resources = [...new Set(objects.map(({ resource }) => resource))].join(', ');
  const damagedObjects = objects.filter(({ lacksKey }) => lacksKey === false);
  const encryptedObjects = objects.filter((object) => !damagedObjects.includes(object));
  // We searched only one node for the encryption key. If the cluster has other nodes, any of them may still have the
  // key.
  const mayKeyBeLost =
    nodes.length === 1 &&
    encryption?.configuredFile !== undefined &&
    encryption.isSearchComplete &&
    encryption.keyFiles.length === 0;
  const differentFiles = encryptedObjects.length === 0 ? [] : describeDifferentFiles(nodeStates);
  const doFilesDiffer = differentFiles.length > 0;
  return {
    severity: doFilesDiffer ? 'critical' : 'warning',
    rule: 'objects-unreadable',
    what: toSingleLine(
      `${doFilesDiffer ? "the nodes' encryption configurations differ: " : ''}the API server cannot read ${isComplete ? '' : 'at least '}${formatCount(count, 'object')}, so it cannot list ${resources}`,
    ),
    ...(encryption === undefined ? { where: [] } : { where: [node], component: 'kube-apiserver' }),
    evidence: [
      ...differentFiles,
      ...describeEncryptionKeys(node, encryption),
      ...[...damagedObjects, ...encryptedObjects.slice(0, maxExamples)].map(describeObject),
    ],
    commands: [
      ...(doFilesDiffer ? mergeKeysAdvice : []),
      ...(encryptedObjects.length === 0 || doFilesDiffer ? [] : keyAdvice(node, encryption)),
      ...damagedObjects.map((object) => ({ note: 'to delete the unreadable object', ...deletionStep(object) })),
      ...(mayKeyBeLost ? encryptedObjects : []).map((object) => ({
        when: 'only if its key is lost for good',
        ...deletionStep(object),
      })),
    ],
  };
};

/** Which nodes have the same encryption configuration. Empty if all have, or if at most one has any. */
function describeDifferentFiles(nodeStates: Cluster['nodeStates']): string[] {
  const encryptingNodes = nodeStates.filter(({ encryptionSha256 }) => encryptionSha256 !== undefined);
  const groups = [...Map.groupBy(encryptingNodes, ({ encryptionSha256 }) => encryptionSha256)];
  if (groups.length < 2) return [];
  return groups.map(
    ([sha256 = '', states]) =>
      `${states.map(({ node }) => node).join(', ')}: ${states[0]?.encryption?.file ?? ''} has the sha256 ${sha256.slice(0, 8)}...`,
  );
}

const mergeKeysAdvice: readonly Advice[] = [
  'keep a copy of each file, because it may have the only key to some objects',
  'write one file with the keys of all files, each under its old name, even if two have the same name',
  'put that file on every control-plane node, and restart each API server',
];

function describeObject({ key, why }: UnreadableObject): string {
  return toSingleLine(`${key}: ${why}`);
}

function deletionStep(object: UnreadableObject): JustifiedStep {
  return drasticStep('del', [object.key], justifiedBy('object-unreadable', describeObject(object)));
}

function describeEncryptionKeys(node: string, encryption: UnreadableObjects['encryption']): string[] {
  if (encryption === undefined) return [];
  const { configuredFile, keyFiles } = encryption;
  return [
    configuredFile === undefined
      ? `the API server on ${node} has no ${encryptionConfigFlag}, but the objects are encrypted`
      : `${configuredFile} on ${node} lacks the key that the objects are encrypted with`,
    keyFiles.length === 0
      ? `no file with the key was found in the usual places on ${node}`
      : `the key is in ${keyFiles.join(', ')}`,
  ];
}

function keyAdvice(node: string, encryption: UnreadableObjects['encryption']): Advice[] {
  const { configuredFile, keyFiles: [keyFile] = [] } = encryption ?? {};
  const searchSteps =
    keyFile === undefined
      ? [
          {
            on: node,
            note: 'look for the old key, also on the other control-plane nodes and in your backups',
            run: 'grep -rls EncryptionConfig /etc /root /home /opt /srv',
          },
        ]
      : [];
  if (encryption === undefined) {
    return [
      ...searchSteps,
      `make sure that every API server has ${encryptionConfigFlag}, and that the file it names has the old key`,
    ];
  }
  if (configuredFile !== undefined) {
    return [
      ...searchSteps,
      `on every control-plane node, add the old key${keyFile === undefined ? '' : ` from ${keyFile}`} after the keys in ${configuredFile}, and restart the API server`,
    ];
  }
  return [
    ...searchSteps,
    `give every API server ${encryptionConfigFlag}=${keyFile ?? 'FILE'} again; in a static pod, that file must be on a mounted volume`,
    "add that flag and volume to your installer's configuration too, or the next upgrade drops them",
  ];
}
