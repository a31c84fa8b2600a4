/** A node's warnings. Version 0.2.0 and earlier send only sentences, which are decoded here and nowhere else. */
import * as v from 'valibot';

export const nodeWarning = v.object({
  kind: v.fallback(v.picklist(['second-manifest', 'unreadable-manifest', 'other-etcd', 'general']), 'general'),
  text: v.string(),
});
export type NodeWarning = v.InferOutput<typeof nodeWarning>;

const legacyPhrases = [
  ['second-manifest', 'is a second manifest of etcd'],
  ['unreadable-manifest', 'cannot read the static manifest'],
  ['other-etcd', 'is another etcd of this node'],
] as const;

export function decodeWarnings(details: {
  readonly warnings: readonly string[];
  readonly typedWarnings?: readonly NodeWarning[] | undefined;
}): readonly NodeWarning[] {
  return (
    details.typedWarnings ??
    details.warnings.map((text) => ({
      kind: legacyPhrases.find(([, phrase]) => text.includes(phrase))?.[0] ?? 'general',
      text,
    }))
  );
}

/** The paths of the manifests that couldn't be read. Empty strings stand for paths that an older agent didn't name. */
export function decodeUnreadableFiles(manifests: {
  readonly unreadable: readonly string[];
  readonly unreadableFiles?: readonly string[] | undefined;
}): readonly string[] {
  return manifests.unreadableFiles ?? manifests.unreadable.map((text) => /(\/\S+):/.exec(text)?.[1] ?? '');
}
