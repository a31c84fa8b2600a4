import type { CommandContext } from './context.ts';

/**
 * Creates a value once for each run of a command. Copies of the command's context, such as those for `doctor`'s
 * remedies, get the same value.
 */
export function perCommand<Context extends Pick<CommandContext, 'resources'>, Value extends object>(
  create: (context: Context) => Value,
): (context: Context) => Value {
  const values = new WeakMap<object, Value>();
  return (context) => {
    const key = context.resources ?? context;
    const value = values.get(key) ?? create(context);
    values.set(key, value);
    return value;
  };
}
