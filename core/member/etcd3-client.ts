import { Etcd3, type IOptions } from 'etcd3';
import { omitUndefined } from '../defined.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';

export type { Etcd3 };

type Policy = NonNullable<NonNullable<IOptions['faultHandling']>['global']>;

const ignoreEvent = () => ({ dispose: () => undefined });
/** Never retry: a write that got no response may still have been applied. */
const noRetryPolicy: Policy = {
  onSuccess: ignoreEvent,
  onFailure: ignoreEvent,
  execute: async (action, signal = new AbortController().signal) => await action({ signal }),
} as Omit<Policy, '_altReturn'> as Policy;

const requestTimeoutMs = 10_000;

/** Opens an etcd3 client for watches and transactions, for one member and without retries. Close it when done. */
export function createEtcd3Client({ url, credentials }: MemberEndpoint): Etcd3 {
  const { ca, certificate, key, serverName } = credentials;
  return new Etcd3({
    hosts: url,
    ...(ca === undefined
      ? {}
      : { credentials: { rootCertificate: ca, ...omitUndefined({ privateKey: key, certChain: certificate }) } }),
    faultHandling: { global: noRetryPolicy, host: () => noRetryPolicy },
    defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + requestTimeoutMs }),
    grpcOptions: {
      'grpc.enable_retries': 0,
      'grpc.enable_http_proxy': 0,
      ...omitUndefined({ 'grpc.ssl_target_name_override': serverName }),
    },
  });
}
