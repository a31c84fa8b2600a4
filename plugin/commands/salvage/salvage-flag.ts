import type { Texts } from '../flags.ts';

export const salvageFlag: Texts = { '--salvage': 'Read past damaged pages, and say what is uncertain or lost' };
