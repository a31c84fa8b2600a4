/**
 * Fakes the AWS credential services, following their documentation: instance metadata (IMDSv2), the container endpoint
 * (ECS, EKS Pod Identity), and STS AssumeRoleWithWebIdentity (IAM roles for service accounts).
 */
import { createServer } from 'node:http';
import type { IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { listenLocally } from '../../support/local/listen-locally.ts';

export interface RoleServer {
  readonly endpoint: string;
  stop(): Promise<void>;
}

interface Keys {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken: string;
}

/** @param proof the token that a pod must present to get the keys. */
export async function startRoleServer(keys: Keys, proof: string): Promise<RoleServer> {
  const expiration = new Date(Date.now() + 3_600_000).toISOString();
  const { accessKeyId: AccessKeyId, secretAccessKey: SecretAccessKey, sessionToken: Token } = keys;
  const json = JSON.stringify({ Code: 'Success', AccessKeyId, SecretAccessKey, Token, Expiration: expiration });
  const answerTo = async (request: IncomingMessage): Promise<string | undefined> => {
    const { method = '', url = '', headers } = request;
    const isMetadata = headers['x-aws-ec2-metadata-token'] === 'session';
    switch (`${method} ${url}`) {
      case 'PUT /latest/api/token':
        return 'session';
      case 'GET /latest/meta-data/iam/security-credentials/':
        return isMetadata ? 'backup-role' : undefined;
      case 'GET /latest/meta-data/iam/security-credentials/backup-role':
        return isMetadata ? json : undefined;
      case 'GET /pod':
        return headers.authorization === proof ? json : undefined;
      case 'POST /': {
        const form = new URLSearchParams(await text(request));
        const isRight = form.get('Action') === 'AssumeRoleWithWebIdentity' && form.get('WebIdentityToken') === proof;
        return isRight ? assumed(keys, expiration) : undefined;
      }
      default:
        return undefined;
    }
  };
  const server = createServer((request, reply) => {
    void answerTo(request).then((answer) => reply.writeHead(answer === undefined ? 403 : 200).end(answer));
  });
  await listenLocally(server);
  return {
    endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    stop: async () => {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

function assumed({ accessKeyId, secretAccessKey, sessionToken }: Keys, expiration: string): string {
  return `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult>
    <Credentials><AccessKeyId>${accessKeyId}</AccessKeyId><SecretAccessKey>${secretAccessKey}</SecretAccessKey>
    <SessionToken>${sessionToken}</SessionToken><Expiration>${expiration}</Expiration></Credentials>
    <AssumedRoleUser><Arn>arn:aws:sts::1:assumed-role/backup/x</Arn><AssumedRoleId>A:x</AssumedRoleId></AssumedRoleUser>
    </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`;
}
