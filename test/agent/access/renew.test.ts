import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { AgentAccess } from '../../../agent/access/access.ts';
import { AccessStore } from '../../../agent/access/store.ts';
import { makeAuthority } from '../../../core/access/certificates.ts';
import { emptyRegister } from '../../../core/access/register.ts';

let directory: string;
beforeEach(() => void (directory = mkdtempSync(join(tmpdir(), 'renew-'))));
afterEach(() => rmSync(directory, { recursive: true, force: true }));

test.each<[what: string, clockDays: number, renewed: boolean]>([
  ['runs normally', 1, false],
  ['is set back by an hour', -1 / 24, false],
  ['was ahead when the agent started, and was corrected', -3, true],
  ['is close to the expiry date', 300, true],
])('decides whether to renew the certificate when the clock %s', async (_what, clockDays, renewed) => {
  const access = new AgentAccess({ node: 'cp1', store: new AccessStore(directory) });
  await access.adopt({ ...makeAuthority({ clusterName: 'prod' }), register: emptyRegister });
  const { certificate } = access.credentials();
  access.renewIfDue(Date.now() + clockDays * 24 * 3_600_000);
  expect(access.credentials().certificate !== certificate).toBe(renewed);
});
