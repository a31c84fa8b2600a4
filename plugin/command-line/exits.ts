import { exitCode } from '../../core/base/errors/failure.ts';

type ExitCodeName = keyof typeof exitCode;

/** What a command's exit codes mean. */
export type ExitCodeDescriptions = Readonly<Partial<Record<ExitCodeName, string>> & { done: string }>;

/** For commands that run an operation on the nodes. */
export const operationExitCodes = {
  refused: 'refused; nothing was changed',
  resumable: 'interrupted half-way; resume it or roll it back',
} as const;

/** For commands that an agent may refuse because of the access file's role. */
export function withForbiddenExitCode(exits: ExitCodeDescriptions): ExitCodeDescriptions {
  const forbiddenText = "the access file's role does not allow it";
  return { ...exits, refused: exits.refused === undefined ? forbiddenText : `${exits.refused}. Or ${forbiddenText}` };
}

const commonExitCodes = {
  failed: 'failed; standard error says what, why and what to do next',
  usage: 'wrong usage',
  degraded: 'the result may be wrong or incomplete; a warning says why',
  interrupted: 'interrupted',
} as const;

/**
 * The exit codes to list in a command's help, in numerical order, including those common to all commands. Empty for a
 * command group.
 */
export function exitCodeHelpLines(
  exits: ExitCodeDescriptions | undefined,
): (readonly [code: number, meaning: string])[] {
  if (exits === undefined) return [];
  const meanings: ExitCodeDescriptions = { ...commonExitCodes, ...exits };
  return Object.entries(exitCode).flatMap(([name, code]) => {
    const meaning = meanings[name as ExitCodeName];
    return meaning === undefined ? [] : [[code, meaning] as const];
  });
}
