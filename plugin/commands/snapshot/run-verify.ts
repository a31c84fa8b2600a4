import { advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { once } from '../../../core/base/async/once.ts';
import {
  adviceForSoundPages,
  verifySnapshot,
  type SnapshotVerificationResult,
} from '../../../core/data/snapshot/verify.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatSize } from '../../report/units.ts';
import { readOwnManifest } from '../../snapshot-files/own-manifest.ts';
import { resolveLocalSnapshot, type SnapshotSourceFlags } from '../../snapshot-source/local-snapshot.ts';

/** `snapshot verify`: reads a whole snapshot and checks it against etcd's checksum and its manifest. */
export async function runVerify(
  options: CommandInput<ClusterAccessFlags & SnapshotSourceFlags & { readonly output?: string }> & {
    readonly snapshotRef: string;
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const verdict = await fetchAndVerify(options);
  if (format === 'json' || format === 'yaml') printResult(terminal, verdict, format);
  else terminal.print(joinWithNewlines(verdictLines(verdict)));
  const advice = adviceForSoundPages(verdict, verdict.name);
  if (advice !== undefined) terminal.note(advise`Next: ${advice}`);
  return verdict.sound ? exitCode.done : exitCode.failed;
}

async function fetchAndVerify({ snapshotRef, flags, context, open }: Parameters<typeof runVerify>[0]) {
  const { terminal, signal } = context;
  using fetchProgress = new Progress(terminal, `reading ${snapshotRef}`);
  const storeContext = { flags, context, open: once(open) };
  await using localSnapshot = await resolveLocalSnapshot(snapshotRef, {
    flags,
    storeContext,
    progress: fetchProgress,
    skipWalReplay: true,
    reportsKeyUse: true,
  });
  fetchProgress.end();
  const { file, title } = localSnapshot;
  await using source = await openFile(file);
  const manifest = await readOwnManifest(localSnapshot);
  using progress = new Progress(terminal, `verifying ${title}`);
  const verdict =
    localSnapshot.verification ??
    (await verifySnapshot({
      source,
      manifest,
      signal,
      onProgress: (doneBytes, totalBytes) => progress.bytes(doneBytes, totalBytes),
      onPages: () => progress.wait(`checking every page of ${title}`),
    }));
  signal.throwIfAborted();
  return { ...verdict, name: title, warnings: localSnapshot.warnings ?? [] };
}

function verdictLines(verdict: SnapshotVerificationResult): string[] {
  const { name, sound: isIntact, problems, problemsNotListed, summary, sizeBytes, sha256 } = verdict;
  if (!isIntact) {
    return [
      `${name} is damaged`,
      ...problems.map((problem) => `  ${problemText(problem)}`),
      ...(problemsNotListed === 0 ? [] : [`  and ${problemsNotListed} more`]),
    ];
  }
  const revisionText = summary === undefined ? '' : `, revision ${summary.revision}`;
  return [
    `${name} is intact${verdict.trailer === 'matches' ? ' and unaltered' : ''}: ${formatSize(sizeBytes)}${revisionText}, sha256 ${sha256}`,
    ...(summary?.revision === 0 ? ['  but it holds no keys, so it is not a backup of a cluster'] : []),
    ...describeChecks(verdict),
  ];
}

/** Adds the page number unless the text already starts with it. */
function problemText({ text, page }: SnapshotVerificationResult['problems'][number]): string {
  return page === undefined || text.startsWith(`page ${page}`) ? text : `page ${page}: ${text}`;
}

/** Says which checks were possible, so that "no checksum" isn't mistaken for "verified". */
function describeChecks({ trailer, manifest }: SnapshotVerificationResult): string[] {
  return [
    trailer === 'matches'
      ? "  etcd's checksum matches"
      : "  it has no etcd checksum (like a member's own database file): altered values would go unnoticed",
    manifest === 'agrees' ? '  its manifest matches' : '  it has no manifest',
  ];
}
