/**
 * Plays fixed scenarios of the generator (test/faults/disasters/generator/DESIGN.md). They are text, so they outlive its tables.
 */
import { expect } from '@jest/globals';
import { play } from '../faults/disasters/generator/play.ts';
import { parse } from '../faults/disasters/generator/scenario.ts';
import { everything, testRows } from '../support/local/tier.ts';

testRows<[string, RegExp]>({
  concurrent: everything,
  usual: [
    ['1 late-agents idle: move-data-away n1', /cluster-started-empty/],
    ['1 late-agents: wipe n1', /cluster-newer-than-nodes/],
  ],
  others: [
    ['1 late-agents: stop n1', /ran: member start n1/],
    ['3 late-agents: force-and-undo n1', /ran: member rejoin n1/],
    ['3 backup: force n2 + change-value n1 + move-data-away n2 n3 > recover', /corrupt value/],
    [
      '3 founded-together late-agents idle: restore-with-wrong-flags n1 n2 n3',
      /ran: readdress[^]*(?:ran:|\$ kubectl etcd) member rejoin/,
    ],
    ['3: restore-with-wrong-flags n1 n2 n3', /there are 3 clusters[^]*the writes that only n\d has/],
    ['3 late-agents: misspell-flag n3; zero-page n3', /correct n3's flag[^]*ran: member rejoin n3/],
    ['3 late-agents idle: stop n3', /ran: member start n3/],
    ['1 late-agents: delete-log n1', /writes-dropped/],
    ['1 late-agents: add-voter n1; stop n1', /ran: recover/],
    ['3 late-agents: move-peer-port n1 n2 n3', /peer-urls-differ/],
    ['3 late-agents: start-anew n2 n3 + zero-page n1', /cluster-started-empty/],
    // The wiped n1 gets its old IDs again, so n2 sometimes takes it back. Then etcd on n1 either joins or exits with
    // "member unknown". If it exits, doctor leaves the choice of data to the user.
    [
      '3 late-agents: zero-page n3 + wipe n1',
      /ran: recover|serving: \{n1 n2\}[^]*ran: member rejoin n3|cluster-unclear[^]*member unknown[^]*\$ kubectl etcd recover --node n2/,
    ],
    // Only the user knows whether a restore by hand is still wanted, so --fix leaves that rejoin to them.
    ['3 late-agents: restore-as-member n1', /^(?![^]*ran: )[^]*restore-unfinished[^]*\$ kubectl etcd member rejoin n1/],
    [
      '3: restore-as-member n3; expire-certificates n1 n2 n3',
      /etcd on n3 stays stopped[^]*restore-unfinished[^]*\$ kubectl etcd member rejoin n3/,
    ],
    ['3: force n3; expire-certificates n1 n2 n3', /n1 stay stopped/],
    ['3 founded-together late-agents: cut-log n1 n2 n3', /ran: (?:recover|salvage)/],
    ['3 late-agents: change-address n2 + copy-data n3', /ran: readdress \(loses nothing\)\n/],
    ['3: force n3; delete-database n1 n2 n3', /ran: (?:salvage|restore)/],
    ['3: copy-data n2 + force-and-undo n3 + wipe n1 n2', /^(?![^]*FAILED)/],
    ['3: wipe n1; expire-certificates n1 n2 n3', /^(?![^]*member-ahead)/],
    ['3 founded-together idle: restore-alone n2; cut-log n1 n2 n3', /ran: (?:recover|salvage)/],
    ['3 late-agents idle: force-and-undo n1; force-and-undo n2; start-anew n1 n3', /member add n1/],
    ['3 late-agents: unknown-cipher n1; restore-as-member n2 n3', /rejects one of its settings[^]*by hand: correct n1/],
    // Whether n1 has writes of its own depends on who led, so the repair varies.
    ['3: copy-data n2; copy-data n3 + force n2', /^(?![^]*FAILED)[^]*force-new-cluster-left/],
    ['3 late-agents: zero-page n1 n2 n3; expire-certificates n1 n2 n3; wipe n1 n2 n3', /^(?![^]*FAILED)/],
    ['1 late-agents idle: restore-with-wrong-flags n1 + zero-meta-pages n1', /^(?![^]*would be left out)/],
    ['3: force n3; force-and-undo n3; expire-certificates n3', /ran: member rejoin n3/],
    [
      '3: restore-alone n3; stop n3 + expire-certificates n3',
      /restore-unfinished[^]*\$ kubectl etcd member rejoin n3 --allow-data-loss/,
    ],
    ['3 late-agents: stop n1 + reset-disk n2 n3; cut-database n1 n2 n3', /the writes that only n1 has/],
    ['3 late-agents: stop n1 + reset-disk n2 n3; stop n2 n3', /ran: recover \(loses/],
    ['3 late-agents: change-value n2 n3', /ran: member rejoin n1 \(loses the data in which/],
    // In the next three, the member's own log proves it corrupt. The steps before its rejoin depend on which member leads.
    [
      '3 late-agents: change-value n1 + zero-meta-pages n3',
      /^(?![^]*(?:which member is right|member rejoin n2))[^]*corrupt value in the database on n1[^]*ran: member rejoin n1/,
    ],
    [
      '3 late-agents: change-value n1; lead n1; zero-meta-pages n3',
      /ran: member move-leader n2[^]*ran: member rejoin n3[^]*ran: member rejoin n1/,
    ],
    [
      '3 late-agents: change-value n2; zero-page n1',
      /^(?![^]*(?:which member is right|member rejoin n3))[^]*corrupt value in the database on n2[^]*ran: member rejoin n2/,
    ],
    [
      '3 late-agents: reset-disk n1 n2 n3; stop n1 + reset-disk n2 n3 + cut-database n1; stop n1; stop n1',
      /member-ahead/,
    ],
    ['3 late-agents: stop n1 + delete-log n1 + reset-disk n2 n3; stop n1; stop n1; stop n1; stop n1', /only n1 has/],
    [
      '3 late-agents: stop n1 n2 n3 + delete-log n1 + reset-disk n2 n3',
      /^(?![^]*ran: member start)[^]*salvage --node n1/,
    ],
    [
      '3 late-agents: power-off n2 + wipe n1 n3',
      /may overwrite it: .*snapshot save --node n1[^]*by hand: switch n2 on/,
    ],
    ['1: take-port n1; cut-database n1; delete-log n1', /^(?![^]*no data in)/],
    ['3: force-and-undo n1; power-off n2 n3 + expire-certificates n1', /n1 stays stopped, because it has run with/],
    [
      '3 late-agents: stop n1 + reset-disk n2 n3; stop n2 n3 + expire-certificates n1 n2 n3',
      /do not share one history/,
    ],
    ['3: restore-alone n1; stop n1 n2 n3 + expire-certificates n1', /n1 stays stopped[^]*cluster-unclear/],
    ['3 late-agents: restore-alone n1 n2 n3; stop n1 n2 n3', /^(?![^]*did not form)[^]*recover --node/],
    ['3 late-agents: power-off n1 n2; restore-alone n3', /warning initial-cluster-stale/],
    ['3: force-and-undo n1; zero-meta-pages n2 n3', /^(?![^]*ran: member start n1)/],
    ['3: change-value n1; zero-page n2 n3', /ran: salvage --node n1 --restore --exact \(loses nothing/],
    ['3 late-agents: change-value n1 + zero-page n2 n3', /altered records corrected from the log: 1/],
    ['3: change-value n1; fill-quota n1 n2 n3 + restore-with-wrong-flags n3', /^(?![^]*member remove)/],
    ['1: change-value n1 + stop n1', /ran: salvage --node n1 --restore --exact/],
    ['1: change-value n1 + expire-certificates n1', /ran: certs renew[^]*values-corrupt[^]*salvage --node n1/],
    ['3: change-value n1 + stop n1', /ran: member rejoin n1 \(loses nothing/],
    [
      '3 late-agents: power-off n2 n3; wipe n1',
      /cluster-newer-than-nodes[^]*may overwrite it[^]*by hand: switch n2 on/,
    ],
    ['3 backup idle: change-address n2 n3; lead n1; restore-alone n1', /ran: readdress \(loses nothing\)\n/],
    // n2 can't reach the leader, and so never starts to answer. Only n1 then has a majority, and someone chose its data.
    [
      '3 backup idle: change-address n3; lead n3; change-address n2; restore-alone n1',
      /^(?![^]*ran: )[^]*cluster-unclear[^]*\$ kubectl etcd recover --node n3/,
    ],
    [
      '3 late-agents: power-off n1 + change-address n2 n3',
      /^(?![^]*member-ahead)[^]*n1 is no longer a member[^]*by hand: switch n1 on/,
    ],
    ['3 late-agents idle: force-and-undo n1 + start-anew n2 n3', /^(?![^]*would be left out)/],
    ['3 backup: wipe n1 n2 n3', /restore \S+ --store disk/],
    ['3: change-value n2; remove-member n1', /only the data of n3/],
    // doctor treats n2 as the main cluster, so it offers n3's data only if n3 was restored after n2.
    [
      '3 founded-together late-agents idle etcd-3.4: force-and-undo n1 + change-value n2 + restore-alone n1 n2 n3',
      /if you want the old data.* rejoin n3 --drop-cluster[^$]*\$ kubectl etcd member rejoin n3 --drop-cluster[^$]*exit code 0[^]*\$ kubectl etcd restore n3-/,
    ],
    [
      '3 founded-together late-agents idle etcd-3.4: force-and-undo n1 + change-value n2 + restore-alone n1 n3 n2',
      /\$ kubectl etcd member .* --drop-cluster/,
    ],
    [
      '1 backup idle etcd-3.4: move-data-away n1; add-voter n1; unknown-cipher n1 > salvage --restore',
      /why restore, not recover[^]*\$ kubectl etcd restore latest --store disk --dead/,
    ],
    ['3 etcd-3.4: lose-machine n2 n3 > recover', /Recovered in[^]*n2 n3 on: \{n1\}\n/],
    ['3 late-agents: lose-machine n2 n3', /critical former-member: a second cluster/],
    ['3 late-agents: lose-machine n2 n3 + zero-page n1', /ran: salvage[^]*critical former-member: a second cluster/],
  ],
})(
  "'%s' breaks no rule",
  async (text, expected) => {
    const outcome = await play(parse(text));
    if (outcome.violations.length > 0) throw new Error(`${JSON.stringify(outcome.violations)}\n${outcome.transcript}`);
    expect(outcome.transcript).toMatch(expected);
  },
  300_000,
);
