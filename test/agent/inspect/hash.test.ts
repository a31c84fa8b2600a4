import { expect, test } from '@jest/globals';
import { inspectionRoutes } from '../../../agent/inspect/routes.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import type { IncomingRequest } from '../../../core/api/server/request.ts';
import { handlerOf } from '../../support/local/raw-endpoints.ts';

test.each(['', 'revision=0', 'revision=1.5', 'revision=x'])(
  'rejects the query "%s" as a bad revision, not as a request that the agent is too old for',
  async (query) => {
    const routes = inspectionRoutes({ operations: { node: 'cp1' } } as Parameters<typeof inspectionRoutes>[0]);
    const reply = handlerOf(routes, inspectionApi.hash)({ query: new URLSearchParams(query) } as IncomingRequest);
    await expect(reply).rejects.toMatchObject({ reason: 'bad-revision', node: 'cp1' });
  },
);
