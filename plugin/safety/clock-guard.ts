/** The guard for a node that issues certificates, which it dates by its own clock. */
import { advise, nothingTouched } from '../../core/failure.ts';
import { formatAge } from '../report/units.ts';
import { type Guard, refuse } from './guard.ts';

/** Certificates are backdated by a day, which covers a smaller lead, such as that of a wrong time zone. */
const maxLeadMs = 23 * 3_600_000;

/**
 * This machine counts as a witness too: if all nodes are ahead, their certificates stop working once the clocks are
 * corrected. In an outage nothing can get worse, and the wrong clock may be another's, so the plan only warns.
 */
export const clockNotAhead: Guard = ({ node }, { nodes, quorum }) => {
  const clocks = nodes.flatMap(({ name, clock }) => (clock === undefined ? [] : { name, aheadMs: clock.aheadMs }));
  const own = clocks.find(({ name }) => name === node);
  if (own === undefined) return [];
  const witness = [...clocks, { name: 'this machine', aheadMs: 0 }].find(
    ({ aheadMs }) => own.aheadMs - aheadMs > maxLeadMs,
  );
  if (witness === undefined) return [];
  const what = `its clock is ${formatAge(own.aheadMs - witness.aheadMs)} ahead of the clock on ${witness.name}`;
  const why = `the certificates that it issues would not be valid yet on ${witness.name}`;
  if (quorum !== 'kept') return { level: 'warn', warning: `${node}: ${what}, so ${why}` };
  return refuse({
    reason: 'clocks-differ',
    node,
    what,
    why,
    next: advise`${nothingTouched}; on the machine whose clock is wrong: $ timedatectl set-ntp true; then try again`,
  });
};
