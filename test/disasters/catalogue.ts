/** Every disaster that `doctor --fix` is tested against, by the heading under which the docs list it. */
import { addresses } from './addresses.ts';
import { certificates } from './certificates.ts';
import type { Disaster } from './disaster.ts';
import { damagedFiles, oddData } from './files.ts';
import { membership } from './membership.ts';
import { stoppedMembers } from './processes.ts';
import { salvaged } from './salvage.ts';

export const catalogue: Readonly<Record<string, readonly Disaster[]>> = {
  'etcd is down, but its data is sound': stoppedMembers,
  'Damaged or lost files': [...damagedFiles, ...salvaged, ...oddData],
  'Members, alarms and interrupted operations': membership,
  'Expired certificates': certificates,
  'Changed addresses': addresses,
};
