import { diskCauseTexts } from '../../../core/system-advice.ts';
import { reachableNodes } from '../../cluster/cluster.ts';
import { diskTroubleAdvice, findDiskTrouble } from '../disk-trouble.ts';
import type { Findings, Rule } from '../finding.ts';

/** etcd is down, and its disk is read-only, failing or full. */
export const diskUnwritableRule: Rule = (inspection) =>
  reachableNodes(inspection).flatMap(({ name, details }): Findings => {
    const trouble = findDiskTrouble(details);
    if (trouble === undefined) return [];
    const { cause, path, isConfirmed } = trouble;
    const { voting, needed } = inspection;
    const { state, lastError } = details.process ?? {};
    return {
      severity: voting > needed ? 'warning' : 'critical',
      rule: 'disk-unwritable',
      what: `etcd on ${name} ${isConfirmed ? 'cannot' : 'could not'} write to ${path}: ${diskCauseTexts[cause]}`,
      where: [name],
      evidence: [
        ...(state === 'exited' && lastError !== undefined ? [`etcd exits: "${lastError}"`] : []),
        ...(isConfirmed ? [] : ["only etcd's log shows this; if you have fixed it since, go to the last step"]),
      ],
      commands: [
        ...diskTroubleAdvice(name, details),
        ...(cause === 'full'
          ? [{ note: 'to see the old data that earlier operations left on that disk', args: ['kept', 'list'] }]
          : []),
        { note: 'then start whatever is still down', args: ['doctor', '--fix'] },
      ],
    };
  });
