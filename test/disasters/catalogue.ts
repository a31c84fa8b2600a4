/** Every disaster that `doctor --fix` is tested against, by the heading under which the docs list it. */
import type { Disaster } from './disaster.ts';

export const catalogue: Readonly<Record<string, readonly Disaster[]>> = {};
