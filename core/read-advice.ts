/**
 * Turns the one-line form of advice back into steps. Agents, plans and journals of every version carry advice as text.
 * The result is only for display: never run it. Pure.
 */
import type { AdviceStep } from './advice.ts';

/** The programs that our advice names. Any other command stays part of its sentence. */
const programs =
  `age age-keygen aws az chattr chmod chown cp crictl ctr date df dmesg du etcdctl etcdutl findmnt gcloud hostnamectl ip
  journalctl k8s kubeadm kubectl kubectl-etcd ls mkdir mount mv nc npm openssl ps repquota rm snap ss ssh ssh-keygen ssh-keyscan sudo
  swapoff systemctl talosctl tar timedatectl unzip xz zstd`.split(/\s+/);
const commandStart = new RegExp(`(?<=^|^then |: )(?:${programs.join('|')})(?= |$)`);

/** Signs of a table row, or of a sentence that starts like a command: `kubectl etcd status shows which nodes answer`. */
const prose = /[,: ] | (?:a|and|are|cannot|does|has|is|it|its|lists|one|or|shows|that|the|there|to|with)(?= |$)/;

/** Quotes, escapes and parentheses. An apostrophe inside a word opens no quote. */
const enclosed = /(?<!\w)'[^']*'|"(?:\\.|[^"\\])*"|\\.|\([^()]*\)/g;

/** Hides enclosed text, whose punctuation separates nothing. Offsets stay the same. */
function masked(text: string): string {
  return text.replaceAll(enclosed, (found) => '_'.repeat(found.length));
}

export function parseAdviceSteps(line: string): AdviceStep[] {
  const mask = masked(line);
  // The semicolons of a shell loop or condition belong to the command.
  if (/; (?:done|fi|esac|\})(?:$|[ ;])/.test(mask)) return [{ note: line }];
  let start = 0;
  return mask.split('; ').map(({ length }) => {
    const clause = line.slice(start, start + length);
    start += length + '; '.length;
    return readStep(clause);
  });
}

function readStep(clause: string): AdviceStep {
  const mask = masked(clause);
  const start = mask.search(commandStart);
  if (start === -1 || prose.test(mask.slice(start))) return { note: clause };
  const run = clause.slice(start);
  return start === 0 ? { run } : { note: clause.slice(0, start).replace(/:? $/, ''), run };
}
