/** What closing an operation deletes, and what it keeps. */
import { beforeEach, describe, expect, jest, test } from '@jest/globals';
import { createHash, X509Certificate } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { FencedNodeRegistry } from '../../../agent/access/fences.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { closeOperation, closeOperationOnFencedNode } from '../../../agent/operation/close.ts';
import { deleteRetainedData, listRetainedData } from '../../../agent/operation/retained-data.ts';
import { NodeOperationService } from '../../../agent/operation/operations.ts';
import { copyCaFromPeerStep } from '../../../agent/operation/steps/fetch-authority.ts';
import type { StepContext } from '../../../agent/operation/steps/step.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { stagedManifestsFolder } from '../../../core/cluster/operation/paths.ts';
import { clientProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import type { OperationOutcome } from '../../../core/cluster/operation/journal.ts';
import type { Plan, Step } from '../../../core/cluster/operation/plan.ts';
import type { StepOfKind } from '../../../core/cluster/operation/steps.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const pki = '/etc/kubernetes/pki/etcd';
const authority = createCertificateAuthority({ clusterName: 'etcd' });
const files = { certFile: `${pki}/ca.crt`, keyFile: `${pki}/ca.key` };
const fetching: StepOfKind<'fetch-authority'> = {
  kind: 'fetch-authority',
  from: 'n2',
  authorities: [
    {
      source: files,
      ...files,
      fingerprint: createHash('sha256').update(new X509Certificate(authority.certificate).raw).digest('hex'),
    },
  ],
};
const issuing: StepOfKind<'issue-certificates'> = {
  kind: 'issue-certificates',
  pairs: [
    { certFile: `${pki}/server.crt`, keyFile: `${pki}/server.key`, authority: files, profile: clientProfile('etcd') },
  ],
};
const plan: Plan = {
  ...planOf('all: n1'),
  id: 'j-1111',
  phases: [
    {
      name: 'prepare',
      what: 'prepare',
      steps: [
        { id: 'fetch.n1', node: 'n1', does: fetching },
        { id: 'issue.n1', node: 'n1', does: issuing },
      ],
    },
  ],
};

let work = '';
let operations: NodeOperationService;
let fencedBy: ReturnType<FencedNodeRegistry['ownFences']> = [];
const at = plan.createdAt;
const never = () => Promise.reject(new Error('nobody is asked'));

beforeEach(() => {
  work = temporaryFolder();
  fencedBy = [];
  const configuration = readConfiguration({
    NODE_NAME: 'n1',
    KUBECTL_ETCD_STATE: join(work, 'state'),
    KUBECTL_ETCD_HOST_ROOT: join(work, 'host'),
  });
  operations = new NodeOperationService({
    configuration,
    recordCluster: never,
    log: () => undefined,
    etcd: { find: never, endpoint: never, process: never, logs: () => [] } as never,
    requestPeer: () => {
      throw new Error('nobody is asked');
    },
    fences: {
      isEnrolled: () => false,
      all: () => fencedBy,
      ownFences: () => fencedBy,
      put: never,
      disown: never,
      onEnrollment: () => undefined,
      onChange: () => undefined,
    },
  });
});

/** Opens an operation with one step, whose last event is `event`. */
async function begin(does: Step, event: 'done' | 'undone', more: Partial<Plan> = {}): Promise<Plan> {
  const begun = { ...plan, phases: [{ name: 'a', what: 'a', steps: [{ id: 'a.n1', node: 'n1', does }] }], ...more };
  await operations.store.begin(begun);
  await operations.store.append(plan.id, { event, step: 'a.n1', at, tookMs: 1 });
  return begun;
}

test.each([
  ['done', 'done', ['before.db', 'before.db.copy']],
  ['abandoned', 'done', ['before.db', 'before.db.copy']],
  ['rolled-back', 'undone', ['before.db', 'before.db.copy']],
  ['withdrawn', 'undone', []],
] as const)('keeps a complete safety snapshot unless nothing was changed: %s', async (outcome, event, kept) => {
  const places = { dataDir: '/etcd', besideData: '/beside' };
  const saving = await begin({ kind: 'safeguard', file: 'before.db', places }, event);
  const folder = operations.store.folderOf(plan.id);
  for (const name of ['before.db', 'before.db.copy', 'before.db.part']) writeFileSync(join(folder, name), '');
  await closeOperation(operations, saving, { outcome, by: 'anna' });
  expect(readdirSync(folder).sort()).toEqual([...kept, 'journal.jsonl', 'plan.json']);
});

test.each<[string, string, Partial<Plan>, boolean]>([
  ['an earlier restore', 'r-2222', { createdAt: '2020-01-01T00:00:00.000Z' }, true],
  ['a restore that is not older than the fence', 'r-2222', {}, false],
  ['an operation whose rollback has put the fence back', plan.id, {}, false],
])('a fence closes only an operation that went on without the node: %s', async (_, operation, more, closed) => {
  await begin({ kind: 'lift-fence', by: 'anna' }, 'undone', more);
  fencedBy = [{ operation, node: 'n1', at, by: 'anna' }];
  await closeOperationOnFencedNode(operations, operation);
  expect(await operations.store.read(plan.id)).toMatchObject({ closed });
});

test.each<[when: string, setUp: () => unknown]>([
  [
    'the node is fenced',
    () => jest.spyOn(operations.fenceEnforcer, 'fence', 'get').mockReturnValue({ operation: 'r-2222' }),
  ],
  ['the node is being rebuilt', () => putFile(join(work, 'host', stagedManifestsFolder, 'kube-apiserver.yaml'), '')],
  ['a restore is open', () => operations.store.begin({ ...plan, id: 'r-2222' })],
])('backups and retention are held back while %s', async (_, setUp) => {
  expect(await operations.holds()).toEqual([]);
  await setUp();
  expect(await operations.holds()).toMatchObject([{ on: 'data' }]);
});

describe('an etcd CA key that an operation copied to a node', () => {
  beforeEach(async () => {
    await operations.store.begin(plan);
    const context = {
      root: new HostFilesystem(join(work, 'host')),
      node: 'n1',
      operation: plan.id,
      progress: () => undefined,
      folder: operations.store.folderOf(plan.id),
      fetchAuthorities: () => Promise.resolve([authority]),
    } as unknown as StepContext;
    await copyCaFromPeerStep.apply(fetching, context);
    await operations.store.append(plan.id, { event: 'done', step: 'fetch.n1', at, tookMs: 1 });
  });

  const here = (path: string) => join(work, 'host', path);
  const issued = () => operations.store.append(plan.id, { event: 'done', step: 'issue.n1', at, tookMs: 1 });
  const close = (outcome: OperationOutcome) => closeOperation(operations, plan, { outcome, by: 'anna' });
  const listed = async () => (await listRetainedData(operations)).map(({ path }) => path);

  test('is deleted with its partial file if the operation is abandoned before issuing a certificate', async () => {
    writeFileSync(here(`${pki}/ca.key.kubectl-etcd.part`), 'half');
    await close('abandoned');
    expect(existsSync(here(pki))).toBe(false);
    expect(await listed()).toEqual([]);
  });

  test('is deleted if fencing the node ends the operation', async () => {
    fencedBy = [{ operation: plan.id, node: 'n1', at, by: 'anna' }];
    const ending = new AbortController();
    const keeping = operations.fenceEnforcer.run(ending.signal);
    while (existsSync(here(pki))) await new Promise((resolve) => setTimeout(resolve, 20));
    ending.abort();
    await keeping;
    expect((await operations.store.read(plan.id)).closed).toBe(true);
  });

  test('is listed as kept data if it signed a certificate, and deleting it leaves the CA certificate in place', async () => {
    await issued();
    expect(await listed()).toEqual([`${pki}/ca.key`]);
    writeFileSync(here(`${pki}/ca.key.kubectl-etcd.part`), 'half');
    await close('abandoned');
    expect(await listed()).toEqual([`${pki}/ca.key`, `${pki}/ca.key.kubectl-etcd.part`]);
    await deleteRetainedData(operations, [plan.id]);
    // etcd may rely on the certificate, which isn't secret.
    expect(readdirSync(here(pki))).toEqual(['ca.crt']);
    expect(await listed()).toEqual([]);
  });

  test('is left alone if someone has replaced it', async () => {
    await issued();
    writeFileSync(here(`${pki}/ca.key`), 'another');
    await close('abandoned');
    expect(await listed()).toEqual([]);
    expect(readFileSync(here(`${pki}/ca.key`), 'utf8')).toBe('another');
  });

  test("stays on the node if the operation completed, and isn't listed as kept data", async () => {
    await issued();
    await close('done');
    expect(await listed()).toEqual([]);
    expect(readdirSync(here(pki)).sort()).toEqual(['ca.crt', 'ca.key']);
  });
});
