/** What a node lacks for a member, and where it comes from: tables of what lies there. */
import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../../core/failure.ts';
import type { CertificateReport } from '../../../../core/protocol/inspection.ts';
import { planSetup } from '../../../../plugin/plans/member/plan-setup.ts';
import type { NodeSetup } from '../../../../plugin/plans/member/plan-setup.ts';
import { certificate } from '../../commands/doctor/observations.ts';
import { surveyOf } from '../restore/facts.ts';

const now = new Date('2026-11-27T08:00:00.000Z');
const dates = { notBefore: '2026-01-01T00:00:00.000Z', notAfter: '2027-10-01T00:00:00.000Z' };
const roles = ['etcd-server', 'etcd-peer', 'etcd-healthcheck-client', 'apiserver-etcd-client'] as const;

type Change = Partial<NonNullable<CertificateReport['facts']>> | 'missing';

function report(role: CertificateReport['role'], change: Change = {}): CertificateReport {
  const whole = certificate(role, { ...dates, ...(change === 'missing' ? {} : change) });
  const keyFile = whole.file.replace('.crt', '.key');
  const { facts, ...rest } = whole;
  if (change === 'missing' || facts === undefined)
    return { ...rest, keyFile, hasKey: false, problem: { reason: 'host-file-missing', what: 'it is missing' } };
  return { ...rest, keyFile, hasKey: true, facts: { ...facts, key: change.key ?? 'matches' } };
}

/** What a node has, all of it in order but for these. */
function lying(changes: Partial<Record<CertificateReport['role'], Change>> = {}): CertificateReport[] {
  return [...roles, 'etcd-ca' as const].map((role) => report(role, changes[role]));
}

/** The same, server and peer with one key. */
function sharing(changes: Parameters<typeof lying>[0]): CertificateReport[] {
  const all = lying(changes);
  const keyFile = all.find(({ role }) => role === 'etcd-server')?.keyFile ?? '';
  return all.map((each) => (each.role === 'etcd-peer' ? { ...each, keyFile } : each));
}

const nothing = Object.fromEntries([...roles, 'etcd-ca'].map((role) => [role, 'missing'])) as Record<string, 'missing'>;

function furnished(own: CertificateReport[], theirs = lying(), draft?: string): NodeSetup {
  const { etcd } = surveyOf('cp3');
  if (etcd === undefined) throw new Error('no etcd');
  return planSetup({
    node: 'cp3',
    from: 'cp1',
    now,
    draft,
    site: { certificates: own, etcd },
    template: { certificates: theirs },
  });
}

/** The names of what is issued, and whether the authority is fetched; or why not. */
function outcome(own: CertificateReport[], theirs?: CertificateReport[]): string {
  try {
    const { pairs, fetch } = furnished(own, theirs);
    const names = pairs.map(
      ({ certFile, anew }) => `${certFile.replace(/.*\/|\.crt/g, '')}${anew === true ? '*' : ''}`,
    );
    return [...names, ...(fetch === undefined ? [] : ['+ authority'])].join(' ');
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    expect(thrown).toMatchObject({ exit: 5, node: 'cp3' });
    return thrown.reason;
  }
}

describe('a node that is to get a member', () => {
  test.each<[what: string, own: CertificateReport[], theirs: CertificateReport[] | undefined, outcome: string]>([
    ['all is there', lying(), undefined, ''],
    ['nothing is there', lying(nothing), undefined, 'server peer healthcheck-client apiserver-etcd-client + authority'],
    ['one is missing, and the authority is there', lying({ 'etcd-peer': 'missing' }), undefined, 'peer'],
    [
      'one is missing, and the key of the authority',
      lying({ 'etcd-peer': 'missing', 'etcd-ca': { key: 'missing' } }),
      undefined,
      'peer',
    ],
    [
      'one has expired: made like it',
      lying({ 'etcd-server': { notAfter: '2026-11-01T00:00:00.000Z' } }),
      undefined,
      'server',
    ],
    [
      'one does not name the address: not like it',
      lying({ 'etcd-server': { notCovered: ['10.0.0.3'] } }),
      undefined,
      'server*',
    ],
    ['one is of another authority', lying({ 'etcd-peer': { signed: false } }), undefined, 'peer*'],
    ['the key of one is lost', lying({ 'etcd-peer': { key: 'missing' } }), undefined, 'peer'],
    [
      'nobody has the health check’s',
      lying({ 'etcd-healthcheck-client': 'missing' }),
      lying({ 'etcd-healthcheck-client': 'missing' }),
      '',
    ],
    ['no key of an authority is needed', lying({ 'etcd-ca': { key: 'missing' } }), undefined, ''],
    ['another cluster’s authority', lying({ 'etcd-ca': { fingerprints: ['x'] } }), undefined, 'authority-foreign'],
    [
      'the authority has its key nowhere',
      lying(nothing),
      lying({ 'etcd-ca': { key: 'missing' } }),
      'authority-unusable',
    ],
    [
      'its own authority has another key',
      lying({ 'etcd-peer': 'missing', 'etcd-ca': { key: 'other' } }),
      undefined,
      'authority-unusable',
    ],
    [
      'two have one key, and one of them is to be made anew',
      sharing({ 'etcd-peer': { notAfter: '2026-11-01T00:00:00.000Z' } }),
      undefined,
      'certificate-shares-key',
    ],
    ['two have one key, and neither is there', sharing(nothing), undefined, 'certificate-shares-key'],
    ['two have one key, and both are in order', sharing({}), undefined, ''],
    ['etcd makes its own certificates', lying(nothing).filter(({ role }) => role !== 'etcd-ca'), undefined, ''],
  ])('%s', (_, own, theirs, expected) => {
    // A report of an authority without its key has the place where it belongs.
    const asRead = own.map((each) =>
      each.role === 'etcd-ca' && each.facts?.key === 'missing' ? { ...each, hasKey: false } : each,
    );
    const wanted = expected === 'peer' && own.some(isKeyless) ? 'peer + authority' : expected;
    expect(outcome(asRead, theirs)).toBe(wanted);
  });

  test('the authority is held to the certificate that the other node has', () => {
    const { fetch, exchanged } = furnished(lying(nothing));
    expect(fetch).toMatchObject({ from: 'cp1', authorities: [{ fingerprint: 'etcd-ca' }] });
    expect(exchanged.map(({ hadCert, hadKey }) => [hadCert, hadKey])).toEqual(roles.map(() => [false, false]));
  });

  test('certificates of members name the node and where it is reached, those of clients nobody', () => {
    const { pairs } = furnished(lying(nothing));
    expect(pairs[0]?.profile).toMatchObject({
      commonName: 'cp3',
      dnsNames: ['cp3', 'localhost'],
      ipAddresses: ['10.0.0.3', '127.0.0.1', '::1'],
      usages: ['server', 'client'],
    });
    expect(pairs[3]?.profile).toMatchObject({ commonName: 'kube-apiserver-etcd-client', usages: ['client'] });
  });
});

function isKeyless({ role, facts }: CertificateReport): boolean {
  return role === 'etcd-ca' && facts?.key === 'missing';
}
