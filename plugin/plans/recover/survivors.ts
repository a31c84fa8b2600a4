/** Entry point for comparing the data that the members still have. */
export { chooseSurvivor, intactDatabaseAdvice, type SurvivorCandidate } from './choose-survivor.ts';
export { recoveryLossWarnings } from './losses.ts';
export { lastCommittedEntry, lastRaftLogEntry } from './rank.ts';
export {
  bestNodeToSalvage,
  whyLogMayBeIncomplete,
  hasAllAcknowledgedWrites,
  hasNewestLog,
  findLogNewerThanBackup,
} from './surviving-log.ts';
export { inspectUntilDataReadable, dataBeingWrittenRefusals } from './unread.ts';
