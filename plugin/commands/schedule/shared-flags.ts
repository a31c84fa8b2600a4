import type { Texts } from '../flags.ts';

export const scheduleArgument: Texts = { '<name>': 'Name of the schedule' };
