/**
 * The files in an agent's `backup` folder. Uninstalling deletes only these, because the folder's name invites people to
 * put their own backups there.
 */
export const backupRecordFiles = [
  'attempts.json',
  'chains.json',
  'history.json',
  'history.spare',
  'machine.json',
  'mounted.json',
  'revisions',
  'runs.jsonl',
  'told.json',
  'undeployed',
  'unfinished.json',
] as const;
