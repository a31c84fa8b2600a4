/**
 * Orders names for people: cp2 before cp10, and ignoring case. `Intl.Collator` would do the same, but loading it takes
 * longer than a request to an agent.
 */
export function compareNames(one: string, other: string): number {
  const [first, second] = [sortKeyOf(one), sortKeyOf(other)];
  return Number(first > second) - Number(first < second);
}

function sortKeyOf(name: string): string {
  return name.toLowerCase().replaceAll(/\d+/g, (digits) => digits.padStart(20, '0'));
}
