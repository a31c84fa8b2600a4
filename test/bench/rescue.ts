/** Measures a whole rescue: nothing is installed, two of three nodes are off, and the user runs `doctor`, then `--fix`. */
import { exitCode } from '../../core/errors/failure.ts';
import { pluginProgram } from '../support/local/local-cluster.ts';
import { inTurns, pluginOf, rounds, roundsText, type Bench } from './bench.ts';
import { comparisonTable, each, seconds } from './figures.ts';
import { onFreshLab, overSsh, type LabBench } from './lab-bench.ts';
import { pluginAt } from './old-plugin.ts';
import { loseQuorum, lost, scriptSeconds, untilServing } from './recover.ts';
import type { Table } from './results.ts';
import type { TimedRun } from './run-timed.ts';
import { openSlowLink, serversOn, vpn, vpnText } from './slow-link.ts';
import { preciseMegabytes, secondCommandAim } from './uploads.ts';

/** No standard tool diagnoses, so we also compare with a commit from before the rescue was tuned. */
const baseline = 'b522a92b';
const fixFlags = ['--fix', '--dead', lost.join(), '--allow-data-loss', '--yes', '--cluster-name', 'kubernetes'];

export async function measureRescue(bench: Bench): Promise<Table> {
  const { comparisons, timeline } = await compare(bench, { isRemote: false });
  return comparisonTable(
    `Rescue one survivor of three, with nothing installed (lab, a small database, ${roundsText(bench, rounds.minutes)})`,
    comparisons,
    [
      `Each round has a new lab and an empty home folder. It runs \`doctor ${overSsh.join(' ')}\`, and at once the same with \`${fixFlags.join(' ')}\`.`,
      "Two nodes are powered off. The lab's SSH servers run outside the nodes, so theirs are frozen: a login gets no answer and times out. " +
        'A network that reports "no route to host" would end that wait sooner.',
      "The script puts `--force-new-cluster` into etcd's manifest and takes it out again. It runs on the survivor, diagnoses nothing and saves no snapshot. " +
        'Tables from the same run share its rounds.',
      timeline,
    ],
  );
}

export async function measureRemoteRescue(bench: Bench): Promise<Table> {
  const { comparisons, timeline, ours, earlier } = await compare(bench, { isRemote: true });
  const sent = (runs: typeof ours, field: 'doctorBytes' | 'fixBytes') => Math.max(...each(runs, field));
  const both = (runs: typeof ours) =>
    `${preciseMegabytes(sent(runs, 'doctorBytes'))} for \`doctor\`, and ${preciseMegabytes(sent(runs, 'fixBytes'))} for \`--fix\``;
  return comparisonTable(
    `The same rescue, with the laptop behind ${vpnText} (lab, ${roundsText(bench, rounds.minutes)})`,
    comparisons,
    [
      `The laptop sends ${both(ours)} (aim: ${secondCommandAim(sent(ours, 'fixBytes'))}). At ${baseline}, it sends ${both(earlier)}.`,
      "The link is a TCP relay that delays and limits all traffic of the plugin and its `ssh`, without packet loss or slow start. The script's commands don't cross it.",
      timeline,
    ],
  );
}

async function compare(bench: Bench, { isRemote }: { readonly isRemote: boolean }) {
  const rescueWith = (program: string) => () => onFreshLab(bench, (onLab) => rescue(onLab, { program, isRemote }));
  const { ours, script, earlier } = await inTurns(bench, rounds.minutes, {
    ours: rescueWith(pluginProgram),
    script: (round) => scriptSeconds(bench, round),
    earlier: rescueWith(await pluginAt(baseline)),
  });
  const againstBaseline = (work: string, field: 'bothSeconds' | 'doctorSeconds' | 'servingSeconds') => ({
    work: `${work}, against commit ${baseline}`,
    ours: each(ours, field),
    theirs: each(earlier, field),
  });
  const serving = '`doctor --fix` to a serving API server';
  const comparisons = [
    { work: `${serving}, against a script`, ours: each(ours, 'servingSeconds'), theirs: script, aim: 0.5 },
    { ...againstBaseline('both commands to their exit', 'bothSeconds'), aim: 0.4 },
    againstBaseline('`doctor`', 'doctorSeconds'),
    againstBaseline(serving, 'servingSeconds'),
  ];
  return { comparisons, ours, earlier, timeline: `Our first \`--fix\`, from its start: ${ours[0]?.timeline ?? ''}.` };
}

async function rescue(
  bench: LabBench,
  { program, isRemote }: { readonly program: string; readonly isRemote: boolean },
) {
  const { lab, ssh, environment, say } = bench;
  const survivors = lab.nodes.filter(({ name }) => !lost.includes(name));
  using link = isRemote ? await openSlowLink([...ssh.listeners, ...serversOn(survivors)], vpn) : undefined;
  const sentBytes = () => link?.sentBytes() ?? NaN;
  const plugin = pluginOf({ ...bench, program }, environment, link?.through);
  await loseQuorum(bench);
  const doctor = await plugin(['doctor', ...overSsh], [exitCode.quorumLost]);
  const doctorBytes = sentBytes();
  const fix = await untilServing(lab, () =>
    plugin(['doctor', ...overSsh, ...fixFlags], [exitCode.done, exitCode.degraded]),
  );
  const timeline = timelineOf(fix);
  say(
    `doctor took ${seconds(doctor.seconds)}; --fix had an API server after ${seconds(fix.servingSeconds)}: ${timeline}`,
  );
  return {
    doctorSeconds: doctor.seconds,
    servingSeconds: fix.servingSeconds,
    bothSeconds: doctor.seconds + fix.seconds,
    doctorBytes,
    fixBytes: sentBytes() - doctorBytes,
    timeline,
  };
}

/** Each event, and the line on standard error that announces it. */
const milestones = [
  ['connected', /^No agent is installed/],
  ['remedy chosen', /^Remedy:/],
  ['snapshot begun', / saving from /],
  ['plan shown', /^Recover /],
  ['agent installed', /^Installed the agent/],
  ['etcd stopped', / stop-etcd done/],
  ['etcd started', / start-etcd done/],
  ['API server started', / start-api-server done/],
  ['controllers started', / start-control-plane done/],
] as const;

function timelineOf(run: TimedRun): string {
  const events = milestones.flatMap(([event, pattern]) => {
    const note = run.notes.find(({ text }) => pattern.test(text));
    return note === undefined ? [] : [`${event} ${seconds(note.seconds)}`];
  });
  return [...events, `exit ${seconds(run.seconds)}`].join(', ');
}
