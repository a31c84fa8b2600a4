/** Agents send their warnings as text, so these phrases are part of the protocol and must not be reworded. */
export const warningPhrases = {
  secondManifest: 'is a second manifest of etcd',
  unreadableManifest: 'cannot read the static manifest',
  otherEtcd: 'is another etcd of this node',
} as const;

export function isWarningOf(text: string, ...kinds: (keyof typeof warningPhrases)[]): boolean {
  return kinds.some((kind) => text.includes(warningPhrases[kind]));
}
