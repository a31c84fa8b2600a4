import type { Texts } from '../flags.ts';

export const operationArgument: Texts = { '<id>': 'Operation, as shown by "operation list"' };
