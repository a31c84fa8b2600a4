/** The route for facts, for an agent that has only some routes and no host to inspect. */
import { facts, isFactName } from '../../../core/api/facts.ts';
import { type FactLine, inspectionApi } from '../../../core/api/routes/inspection.ts';
import type { IncomingRequest } from '../../../core/api/server/request.ts';
import { route, type Route, type Routes } from '../../../core/api/server/route.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';

export function factsRoute(routes: () => Routes, node: string): Route {
  const readFact = async (fact: string, request: IncomingRequest): Promise<FactLine> => {
    try {
      const own = routes().find(({ endpoint }) => isFactName(fact) && endpoint === facts[fact].endpoint);
      const reply = await own?.handle(request);
      if (reply !== undefined && 'json' in reply) return { fact, value: reply.json };
      // Planners refuse a node whose data is unreadable, but go by its raft position if the data is only forbidden.
      throw new Failure({ reason: fact === 'data' ? 'role-forbids' : 'unknown-request', what: `no route for ${fact}` });
    } catch (error) {
      return { fact, why: failureToRecord(error, node) };
    }
  };
  return route(inspectionApi.facts, async ({ query, raw }) => {
    const lines = await Promise.all(query.names.map((name) => readFact(name, raw)));
    return { headers: {}, bytes: encode(lines) };
  });
}

async function* encode(lines: readonly FactLine[]): AsyncGenerator<string, void, undefined> {
  yield await Promise.resolve(
    lines
      .map(
        (line) => `${JSON.stringify(line)}
`,
      )
      .join(''),
  );
}
