/** Converts the settings that other tools keep next to S3 keys into store options. */
import { homedir } from 'node:os';
import { dirname, resolve } from 'node:path';
import * as v from 'valibot';
import { omitUndefined } from '../../defined.ts';
import { storeOptions } from '../definition.ts';
import type { S3KeySettings } from '../s3/s3-keys.ts';
import {
  createSettingLookup,
  configuredEndpoint,
  findS3EndpointSetting,
  isSettingTrue,
  configuredRegion,
  type SettingLookup,
} from '../s3/s3-server.ts';
import { badCredentialsFailure, matchingSettings, type Setting } from '../settings/setting.ts';
import { extractPemCertificates, readCaBundle } from './ca-bundle.ts';
import {
  importedOptionNotes,
  describeCredentialSource,
  type CredentialInputs,
  type CredentialSource,
  type ParsedCredentials,
} from './source.ts';

export interface Bucket {
  readonly bucket: string;
  readonly prefix: string;
}

interface Found {
  readonly bucket: Bucket;
  readonly settings: readonly Setting[];
  readonly keys: S3KeySettings;
}

/**
 * Derives store options from the settings. A setting that a flag overrides isn't read, so a flag can also work around a
 * rejected value.
 */
export async function resolveS3Options(
  found: Found,
  reading: CredentialInputs,
): Promise<Omit<ParsedCredentials, 'credentials'>> {
  const { given, source } = reading;
  const beside = createSettingLookup(found.settings, found.keys);
  const unless = <Value>(flag: unknown, read: () => Value) => (flag === undefined ? read() : undefined);
  const endpoint = unless(given.endpoint, () => configuredEndpoint(beside));
  const options = omitUndefined({
    endpoint,
    region: unless(given.region, () => configuredRegion(beside, given.endpoint ?? endpoint)),
    caBundle: await unless(given.caBundle, () => caBeside(beside, source)),
    pathStyle: unless(given.pathStyle, () => pathStyleBeside(beside)),
    storageClass: unless(given.storageClass, () => beside('storageclass')?.value),
    serverSideEncryption: unless(given.serverSideEncryption, () => encryptionBeside(beside)),
  });
  const [issue] = v.safeParse(storeOptions, options).issues ?? [];
  if (issue !== undefined) {
    const flag = `--${v.getDotPath(issue)?.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
    throw badCredentialsFailure(`its value for ${flag} is not valid: ${issue.message}`, `correct it, or add ${flag}`);
  }
  return { options, notes: [...importedOptionNotes(options, source), ...unused(found, beside, reading)] };
}

/** Accepts PEM, base64-encoded PEM (as Rancher stores it), or a file name. */
async function caBeside(beside: SettingLookup, source: CredentialSource): Promise<string | undefined> {
  const setting = beside('endpointca|cacert|awscert|cabundle|cacertsfile|cafile');
  if (setting === undefined) return undefined;
  const { name, value } = setting;
  const pem = [value, Buffer.from(value, 'base64').toString()].find((text) => text.includes('-----BEGIN '));
  try {
    if (pem !== undefined) return extractPemCertificates(pem);
    // A Secret must not make us read this machine's files.
    if (source.kind !== 'secret') {
      const folder = source.kind === 'file' ? dirname(source.path) : '.';
      return await readCaBundle(resolve(folder, value.replace(/^~(?=\/)/, homedir())), name);
    }
  } catch {
    // Rejected below, without showing the value.
  }
  throw badCredentialsFailure(
    `${name} is neither a CA certificate nor a readable file with one`,
    'add --ca-bundle FILE',
  );
}

function pathStyleBeside(beside: SettingLookup): boolean | undefined {
  const path = beside('(s3)?(force|use)?pathstyle');
  if (path !== undefined) return isSettingTrue(path);
  const style = beside('addressingstyle|bucketlookup(type)?')?.value.toLowerCase();
  if (style === 'path') return true;
  return /^(virtual|dns|virtual-hosted)$/.test(style ?? '') || isSettingTrue(beside('virtualhostedstyle'))
    ? false
    : undefined;
}

function encryptionBeside(beside: SettingLookup): string | undefined {
  const key = beside('(sse)?kmskey(id)?');
  if (key !== undefined) return `aws:kms:${key.value}`;
  const kind = beside('serversideencryption|sse');
  // s3cmd writes True or False instead of an algorithm.
  return isSettingTrue(kind) ? 'AES256' : /^(false|no|off|0)$/i.test(kind?.value ?? '') ? undefined : kind?.value;
}

/** Warns about settings that the other tool uses but the store ignores. */
function unused(
  { bucket, settings }: Found,
  beside: SettingLookup,
  { source, given, environment }: CredentialInputs,
): string[] {
  const notes: string[] = [];
  const warn = (setting: Pick<Setting, 'name'> | undefined, why: string) => {
    if (setting !== undefined)
      notes.push(`warning: ${setting.name} in ${describeCredentialSource(source)} is not used: ${why}`);
  };
  const server = findS3EndpointSetting(beside);
  if (given.endpoint !== undefined && server !== undefined && !given.endpoint.includes(server.value.replace(/\/$/, '')))
    warn(server, '--endpoint overrides it');
  if (given.endpoint === undefined && server === undefined) {
    const advice = 'without an endpoint the store is at Amazon; for another server add --endpoint URL';
    for (const other of matchingSettings(settings, /(endpoints?|url|host|server|repository)$/)) warn(other, advice);
    const empty = settings.find(({ key, value }) => value === '' && /endpoint(s|url|urls3)?$/.test(key));
    if (empty !== undefined)
      notes.push(`warning: ${empty.name} in ${describeCredentialSource(source)} is empty: ${advice}`);
    const variable = ['AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL'].find((name) => environment[name]);
    if (variable !== undefined) notes.push(`warning: the nodes do not get ${variable} from this shell: ${advice}`);
  }
  const skipsCheck = beside('skipsslverify|insecureskipverify|nocheckcertificate|noverifyssl');
  if (isSettingTrue(skipsCheck)) warn(skipsCheck, "the server's certificate is always checked; add --ca-bundle FILE");
  warn(beside('proxy|proxyhost'), 'the agents take their proxy from HTTPS_PROXY');
  warn(beside('ssecustomerkey(base64)?'), 'encrypt with --encrypt-to instead');
  const [otherBucket, folder] = [beside('bucket|bucketname'), beside('folder')];
  if (otherBucket?.value !== bucket.bucket) warn(otherBucket, "the bucket comes from the store's URL");
  if (folder?.value.replace(/^\/|\/?$/g, '') !== bucket.prefix.slice(0, -1))
    warn(folder, "the prefix comes from the store's URL");
  return notes;
}
