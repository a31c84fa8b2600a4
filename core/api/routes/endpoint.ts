/** Defines endpoint declarations, and derives the types for callers and handlers from them. See DESIGN.md. */
import * as v from 'valibot';
import { type QueryInput, type QueryParams, withQuery } from './query.ts';

export type Method = 'GET' | 'PUT' | 'POST' | 'DELETE';

/**
 * The lowest role that may call an endpoint. `read-only` changes nothing and gets no secrets. `backup` may also read all
 * of etcd's data, and start a backup.
 */
export type RequiredRole = 'read-only' | 'backup' | 'admin';

/** The part of a declaration that routing and authorization need. */
export interface EndpointAddress {
  /** The HTTP method. With `any`, all methods match, and `path` is treated as a prefix. */
  readonly method: Method | 'any';
  /** `:name` is a parameter. The `/v1` at its start stays the same when the protocol number changes. */
  readonly path: string;
  readonly role: RequiredRole;
  /** Lets a temporary agent serve a method other than GET. Only for requests that store nothing on the node. */
  readonly isStateless?: true;
  /**
   * Why a method other than GET may be used although the two ends have different protocol numbers. Leave it out if the
   * request changes the cluster or its settings, or only prepares such a change.
   */
  readonly worksAcrossVersions?: 'reading' | 'saving' | 'syncing' | 'installing' | undefined;
}

/** Whether both ends must have the same protocol number. Both the caller and the agent check that. */
export function needsSameProtocol(
  request: { readonly method: string } & Pick<EndpointAddress, 'worksAcrossVersions'>,
): boolean {
  return request.method !== 'GET' && request.worksAcrossVersions === undefined;
}

/** JSON that matches a schema, or a stream of bytes. */
type Payload = v.GenericSchema | 'stream';

export interface EndpointDeclaration extends EndpointAddress {
  readonly method: Method;
  readonly query?: QueryParams;
  readonly body?: Payload;
  readonly reply: Payload;
  /** The schema of each line, if the reply is a stream of JSON lines. */
  readonly lines?: v.GenericSchema;
}

/** A request that is ready to be sent by any client. */
export interface AgentRequest<Reply extends Payload = Payload> extends Pick<EndpointAddress, 'worksAcrossVersions'> {
  readonly method: Method;
  /** The path with the query. */
  readonly target: string;
  readonly headers?: Readonly<Record<string, string>> | undefined;
  readonly json?: unknown;
  /** Streamed with back-pressure. */
  readonly bytes?: AsyncIterable<Buffer> | undefined;
  readonly reply: Reply;
}

export interface TimedRequest<Reply extends v.GenericSchema> extends AgentRequest<Reply> {
  /** Overrides the client's default timeout, for slower requests that the agent can't answer from memory. */
  readonly timeoutMs?: number;
}

/** What the sender of a message must provide. */
export type Sendable<Schema extends v.GenericSchema> = DeepReadonly<v.InferInput<Schema>>;
type DeepReadonly<Value> = Value extends object ? { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> } : Value;

export type BodyOf<Endpoint extends { readonly body: v.GenericSchema }> = Sendable<Endpoint['body']>;

type PathParamNames<Path> = Path extends `${infer Segment}/${infer Rest}`
  ? PathParamNames<Segment> | PathParamNames<Rest>
  : ParamName<Path>;
type ParamName<Segment> = Segment extends `:${infer Name}` ? Name : never;

type PathArguments<Endpoint> = Endpoint extends { readonly path: `${string}:${string}` }
  ? { readonly params: Readonly<Record<PathParamNames<Endpoint['path']>, string>> }
  : { readonly params?: never };
type QueryArguments<Endpoint> = Endpoint extends { readonly query: QueryParams }
  ? OptionalIfEmpty<'query', QueryInput<Endpoint['query']>>
  : { readonly query?: never };
type OptionalIfEmpty<Key extends string, Value> =
  Partial<Value> extends Value ? Partial<Record<Key, Value>> : Record<Key, Value>;
type BodyArguments<Endpoint> = Endpoint extends { readonly body: v.GenericSchema }
  ? { readonly body: BodyOf<Endpoint> }
  : { readonly body?: never };
type UploadArguments<Endpoint> = Endpoint extends { readonly body: 'stream' }
  ? { readonly bytes: AsyncIterable<Buffer>; readonly headers?: AgentRequest['headers'] }
  : { readonly bytes?: never };

type RequestArguments<Endpoint> = PathArguments<Endpoint> &
  QueryArguments<Endpoint> &
  BodyArguments<Endpoint> &
  UploadArguments<Endpoint>;
type ArgumentList<Arguments> = Partial<Arguments> extends Arguments ? [Arguments?] : [Arguments];

interface AnyArguments extends Pick<AgentRequest, 'bytes' | 'headers'> {
  readonly params?: Readonly<Record<string, string>>;
  readonly query?: QueryInput<QueryParams>;
  readonly body?: unknown;
}

export type Endpoint<Declaration extends EndpointDeclaration> = Declaration & {
  /** Builds a request, without sending it. */
  readonly request: (...args: ArgumentList<RequestArguments<Declaration>>) => AgentRequest<Declaration['reply']>;
};

export function defineEndpoint<const Declaration extends EndpointDeclaration>(
  declaration: Declaration,
): Endpoint<Declaration> {
  return { ...declaration, request: (...args) => buildRequest(declaration, args[0]) };
}

function buildRequest(
  declaration: EndpointDeclaration,
  { params = {}, query = {}, body, ...upload }: AnyArguments = {},
): AgentRequest {
  const { method, reply, worksAcrossVersions } = declaration;
  const path = declaration.path.replace(/:(\w+)/g, (_, name: string) => encodeURIComponent(params[name] ?? ''));
  const target = withQuery(path, declaration.query ?? {}, query);
  return { method, target, json: body, ...upload, reply, worksAcrossVersions };
}

/**
 * Turns off validation of the reply, so that the request works with any agent version. For callers that only need to
 * know that the agent accepted it.
 */
export function ignoringReply(request: AgentRequest<v.GenericSchema>): AgentRequest<v.GenericSchema> {
  return { ...request, reply: v.unknown() };
}

/** A request body or reply without content. */
export const emptyMessage: v.GenericSchema<Record<string, never>, unknown> = v.object({});
