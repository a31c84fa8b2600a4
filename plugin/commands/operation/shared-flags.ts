export const operationArgument = { '<id>': 'Operation, as shown by "operation list"' } as const;
