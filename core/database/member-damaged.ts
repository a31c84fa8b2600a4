import { advise, Failure } from '../failure.ts';

const reason = 'member-damaged';

/** @param damage what the page check found. */
export function memberDamagedFailure(node: string, damage: string): Failure {
  return new Failure({
    reason,
    what: "the member's database is damaged",
    node,
    why: damage,
    next: advise`see how to repair it: $ kubectl etcd doctor; to keep a copy of the damaged data: $ kubectl etcd snapshot save --node ${node} --allow-damaged FILE`,
  });
}

export function isMemberDamaged(thrown: unknown): thrown is Failure {
  return thrown instanceof Failure && thrown.reason === reason;
}
