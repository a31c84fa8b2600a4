/** Recognises errors where the data is intact but this etcd version can't start on it. Pure. */

const known: readonly (readonly [said: RegExp, next: string])[] = [
  // etcd#20340
  [/failed to nodeToMember/, 'run etcd 3.6.4 or later'],
  // etcd#19557
  [/too many learner members/, 'go back to etcd 3.5, upgrade all members to 3.5.32 or later, and only then to 3.6'],
  // mustDetectDowngrade, and the storage version check since 3.6
  [
    /invalid downgrade|cannot be downgraded|version "\d+\.\d+\.\d+" is not supported/,
    'go back to the newer etcd version that ran before',
  ],
  [
    /custom content in v2store/,
    'go back to etcd 3.5: its "etcdutl check v2store" finds the data of the old v2 API that 3.6 refuses',
  ],
];

/** Says which version to run instead; undefined if the version isn't the cause. @param words etcd's last error. */
export function otherVersion(words: string): string | undefined {
  return known.find(([said]) => said.test(words))?.[1];
}
