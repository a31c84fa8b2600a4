/** Runs `begin` on first use and caches the promise. */
export function once<Value>(begin: () => Promise<Value>): () => Promise<Value> {
  let begun: Promise<Value> | undefined;
  return () => (begun ??= begin());
}

/** Caches the `mostKept` most recently used results of a pure function. Errors aren't cached. Don't modify a result. */
export function memoize<Result>(mostKept: number, compute: (key: string) => Result): (key: string) => Result {
  const kept = new Map<string, Result>();
  return (key) => {
    const result = kept.get(key) ?? compute(key);
    kept.delete(key);
    kept.set(key, result);
    for (const oldest of kept.keys()) if (kept.size > mostKept) kept.delete(oldest);
    return result;
  };
}
