/** The product's source files and their imports, including type-only and dynamic imports. */
import { globSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import ts from 'typescript';

export interface Import {
  readonly from: string;
  /** A path in the repository, or the name of a package. */
  readonly to: string;
}

const root = resolve(import.meta.dirname, '../../..');

export const sides = ['core', 'agent', 'plugin'] as const;

export const files: readonly string[] = sides.flatMap((side) => globSync(`${side}/**/*.ts`, { cwd: root }));

export const imports: readonly Import[] = files.flatMap((from) =>
  ts
    .preProcessFile(read(from), true, true)
    .importedFiles.map(({ fileName }) => ({
      from,
      to: fileName.startsWith('.') ? join(dirname(from), fileName) : fileName,
    })),
);

export function read(file: string): string {
  return readFileSync(join(root, file), 'utf8');
}

export function within(path: string, folder: string): boolean {
  return path === folder || path.startsWith(`${folder}/`);
}

/** Each cycle as `a -> b -> a`. Where cycles overlap, at least one of them is listed. */
export function cyclesIn(edges: readonly Import[]): string[] {
  const outgoing = Map.groupBy(edges, ({ from }) => from);
  const visited = new Set<string>();
  const visit = (file: string, trail: readonly string[]): string[] => {
    if (trail.includes(file)) return [[...trail.slice(trail.indexOf(file)), file].join(' -> ')];
    if (visited.has(file)) return [];
    visited.add(file);
    return (outgoing.get(file) ?? []).flatMap(({ to }) => visit(to, [...trail, file]));
  };
  return [...outgoing.keys()].flatMap((file) => visit(file, []));
}
