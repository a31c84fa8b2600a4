/**
 * An in-memory fake of Google Cloud Storage, because Google provides no server to test against. It follows
 * https://cloud.google.com/storage/docs/json_api/v1 and, for uploads,
 * https://cloud.google.com/storage/docs/performing-resumable-uploads.
 */
import { createHash, randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { listenLocally } from '../../support/local/listen-locally.ts';

interface Made {
  readonly name: string;
  readonly generation: number;
  readonly bytes: Buffer;
  readonly timeCreated: string;
  readonly metadata: Readonly<Record<string, string>>;
}

interface Session {
  readonly name: string;
  readonly mustBeNew: boolean;
  readonly metadata: Readonly<Record<string, string>>;
  readonly pieces: Buffer[];
  made?: Made;
}

export interface GoogleServer {
  readonly endpoint: string;
  /** The headers of every request. */
  readonly asked: IncomingHttpHeaders[];
  /** For each of the next chunks of an upload, how many of its new bytes are stored. */
  storesOnly: (number | undefined)[];
  stop(): Promise<void>;
}

const pageSize = 2;

class Refusal extends Error {
  readonly status: number;
  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** @param isLetIn validates the Authorization header. */
export async function startGoogleServer(
  bucket: string,
  isLetIn: (authorization: string) => boolean,
): Promise<GoogleServer> {
  const objects = new Map<string, Made>();
  const sessions = new Map<string, Session>();
  const asked: IncomingHttpHeaders[] = [];
  let generations = 0;
  const about = (made: Made) => {
    const md5Hash = createHash('md5').update(made.bytes).digest('base64');
    return { ...made, bytes: undefined, size: String(made.bytes.length), generation: String(made.generation), md5Hash };
  };
  const found = (name: string, generation?: string | null) => {
    const made = objects.get(name);
    if (made === undefined || (generation && generation !== String(made.generation))) {
      throw new Refusal(404, `No such object: ${bucket}/${name}`);
    }
    return made;
  };
  const requireNew = ({ name, mustBeNew }: Pick<Session, 'name' | 'mustBeNew'>) => {
    if (mustBeNew && objects.has(name)) {
      throw new Refusal(412, 'At least one of the pre-conditions you specified did not hold.');
    }
  };

  /**
   * Continues an upload. `range` is `bytes FROM-TO/TOTAL`. A `*` for TO means that the body is the rest of the object.
   */
  const upload = (id: string, range: string, body: Buffer, answer: ServerResponse) => {
    const session = sessions.get(id);
    if (session === undefined) throw new Refusal(404, 'Not Found');
    const [, from, to, givenTotal] = /^bytes (\d+)-(\d+|\*)\/(\d+|\*)$/.exec(range) ?? [];
    if (from === undefined) throw new Refusal(400, 'Failed to parse Content-Range header.');
    const total = to === '*' ? String(Number(from) + body.length) : givenTotal;
    const has = () => session.pieces.reduce((sum, piece) => sum + piece.length, 0);
    if (session.made === undefined) {
      if (Number(from) > has()) throw new Refusal(503, 'not where this upload is');
      if (total === '*' && body.length % (256 * 1024) !== 0) throw new Refusal(400, 'no multiple of 256 KiB');
      // Google ignores the bytes that it already has.
      const newBytes = body.subarray(has() - Number(from));
      session.pieces.push(newBytes.subarray(0, google.storesOnly.shift()));
    }
    if (session.made === undefined && total === String(has())) {
      requireNew(session);
      const { name, metadata } = session;
      const bytes = Buffer.concat(session.pieces);
      session.made = { name, metadata, bytes, generation: (generations += 1), timeCreated: new Date().toISOString() };
      objects.set(name, session.made);
    }
    if (session.made !== undefined) json(answer, about(session.made));
    else answer.writeHead(308, has() === 0 ? {} : { range: `bytes=0-${has() - 1}` }).end();
  };

  const read = (made: Made, range: string | undefined, answer: ServerResponse) => {
    const { bytes, generation } = made;
    const [, from = '0', to = ''] = /^bytes=(\d+)-(\d*)$/.exec(range ?? '') ?? [];
    if (range !== undefined && Number(from) >= bytes.length) throw new Refusal(416, 'Requested range not satisfiable');
    const part = bytes.subarray(Number(from), to === '' ? undefined : Number(to) + 1);
    const headers = { 'content-length': part.length, 'x-goog-generation': String(generation) };
    answer.writeHead(range === undefined ? 200 : 206, headers).end(part);
  };

  const list = (query: URLSearchParams) => {
    const prefix = query.get('prefix') ?? '';
    const after = query.get('pageToken') ?? '';
    const isInRange = (name: string) =>
      name >= (query.get('startOffset') ?? '') && name < (query.get('endOffset') ?? '\uffff');
    const names = [...objects.keys()]
      .filter((name) => name.startsWith(prefix) && name > after && isInRange(name))
      .sort();
    const page = names.slice(0, pageSize);
    const items = page.filter((name) => !name.slice(prefix.length).includes('/')).map((name) => about(found(name)));
    return {
      ...(items.length === 0 ? {} : { items }),
      ...(names.length > pageSize ? { nextPageToken: page.at(-1) } : {}),
    };
  };

  const answerTo = async (request: IncomingMessage, answer: ServerResponse) => {
    const { method, headers } = request;
    const { pathname, searchParams: query } = new URL(request.url ?? '', 'http://google');
    asked.push(headers);
    const body = await buffer(request);
    if (!isLetIn(headers.authorization ?? '')) throw new Refusal(401, 'Invalid Credentials');
    const [, before = '', its = '', name = ''] = /^(.*)\/storage\/v1\/b\/([^/]+)\/o(?:\/(.+))?$/.exec(pathname) ?? [];
    if (its !== bucket) throw new Refusal(404, 'The specified bucket does not exist.');
    const key = decodeURIComponent(name);
    const id = query.get('upload_id');
    if (before === '/upload' && id !== null) {
      if (method === 'DELETE') {
        sessions.delete(id);
        answer.writeHead(499).end();
      } else upload(id, String(headers['content-range']), body, answer);
    } else if (before === '/upload') {
      const { metadata } = JSON.parse(body.toString()) as Session;
      const session = {
        name: query.get('name') ?? '',
        mustBeNew: query.get('ifGenerationMatch') === '0',
        metadata,
        pieces: [],
      };
      requireNew(session);
      const made = randomUUID();
      sessions.set(made, session);
      answer
        .writeHead(200, { location: `http://${headers.host ?? ''}${pathname}?uploadType=resumable&upload_id=${made}` })
        .end();
    } else if (method === 'DELETE') {
      found(key);
      objects.delete(key);
      answer.writeHead(204).end();
    } else if (query.get('alt') === 'media') read(found(key, query.get('generation')), headers.range, answer);
    else json(answer, key === '' ? list(query) : about(found(key)));
  };

  const server = createServer((request, answer) => {
    answerTo(request, answer).catch((error: unknown) => {
      const { status, message } = error instanceof Refusal ? error : new Refusal(500, String(error));
      json(answer, { error: { code: status, message } }, status);
    });
  });
  const endpoint = `http://127.0.0.1:${await listenLocally(server)}`;
  const stop = async () => {
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  };
  const google: GoogleServer = { endpoint, asked, storesOnly: [], stop };
  return google;
}

function json(answer: ServerResponse, value: unknown, status = 200): void {
  answer.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(value));
}
