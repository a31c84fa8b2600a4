let collator: Intl.Collator | undefined;

/** Orders names for people, the same in every locale: cp2 before cp10, and ignoring case. */
export function compareNames(a: string, b: string): number {
  collator ??= new Intl.Collator('en', { numeric: true, sensitivity: 'accent' });
  return collator.compare(a, b);
}
