/** The product's source files. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { checkout } from '../../lab/where.ts';

export const files: readonly string[] = globSync('{core,agent,plugin}/**/*.ts', { cwd: checkout });

export const read = (file: string): string => readFileSync(join(checkout, file), 'utf8');
