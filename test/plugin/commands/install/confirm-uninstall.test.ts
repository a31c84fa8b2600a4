import { expect, test } from '@jest/globals';
import { confirmUninstall } from '../../../../plugin/commands/install/run-uninstall.ts';
import type { ConfirmationFlags } from '../../../../plugin/report/ask.ts';
import { openScreen } from '../../report/screen.ts';

test.each<[when: string, typed: string | undefined, flags: ConfirmationFlags, outcome: string]>([
  ['without a terminal', undefined, {}, 'not-confirmed'],
  ['if a script names the cluster', undefined, { yes: true, clusterName: 'prod' }, 'continues'],
  ['if the name is typed', 'prod', {}, 'continues'],
  ['if nothing is typed', '', {}, 'not-confirmed'],
  ['if a script names another cluster', undefined, { yes: true, clusterName: 'staging' }, 'not-confirmed'],
])('uninstall warns, and decides correctly %s', async (_when, typed, flags, outcome) => {
  const { terminal, written } = openScreen({ terminals: typed === undefined ? [] : ['stdin', 'stderr'] });
  const context = { terminal, signal: new AbortController().signal };
  const confirmed = confirmUninstall('the backups will stop', { cluster: 'prod', flags, context });
  terminal.input.push(`${typed}\n`);
  if (outcome === 'continues') await confirmed;
  else await expect(confirmed).rejects.toMatchObject({ reason: outcome });
  expect(written.stderr).toContain('the backups will stop');
});
