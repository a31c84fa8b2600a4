import ssh2 from 'ssh2';
import type { FileEntryWithStats, OpenMode, SFTPWrapper, Stats } from 'ssh2';
import { advise, Failure, messageOf } from '../../failure.ts';
import { unclassifiedStoreFailure, storeInterruptedFailure } from '../store-failure.ts';

export interface SftpFileInfo {
  readonly isFile: boolean;
  readonly isFolder: boolean;
  readonly sizeBytes: number;
  readonly modifiedAt: Date;
}

/**
 * SFTP requests as promises. Each rejects with ssh2's error, whose `code` is the SFTP status, or when the connection
 * closes.
 */
export class SftpConnection {
  readonly sftp: SFTPWrapper;
  open = true;
  readonly #client: ssh2.Client;

  constructor(client: ssh2.Client, sftp: SFTPWrapper) {
    this.#client = client;
    this.sftp = sftp;
    const ended = () => {
      this.open = false;
    };
    client.on('close', ended);
    client.on('end', ended);
    sftp.on('error', ended);
    sftp.on('close', ended);
  }

  /** Runs a command and returns its output. SFTP-only accounts can't run commands, and return nothing. */
  async output(command: string): Promise<string> {
    const channel = await this.#asked<ssh2.ClientChannel>((done) => {
      this.#client.exec(command, done);
    });
    // Decode immediately, because the buffers are reused.
    channel.setEncoding('utf8').end();
    channel.stderr.resume();
    return (await channel.toArray()).join('');
  }

  openFile(path: string, mode: OpenMode): Promise<Buffer> {
    return this.#asked((done) => {
      this.sftp.open(path, mode, { mode: 0o600 }, done);
    });
  }
  closeFile(handle: Buffer): Promise<void> {
    return this.#asked((done) => {
      this.sftp.close(handle, done);
    });
  }
  openDirectory(path: string): Promise<Buffer> {
    return this.#asked((done) => {
      this.sftp.opendir(path, done);
    });
  }
  /** The next batch of entries, or undefined at the end. */
  async readDirectory(handle: Buffer): Promise<readonly (SftpFileInfo & { readonly name: string })[] | undefined> {
    try {
      const page = await this.#asked<FileEntryWithStats[]>((done) => {
        this.sftp.readdir(handle, done);
      });
      return page.map(({ filename, longname, attrs }) => ({ name: filename, ...seen(attrs, longname) }));
    } catch (thrown) {
      if (sftpErrorCode(thrown) === ssh2.utils.sftp.STATUS_CODE.EOF) return undefined;
      throw thrown;
    }
  }
  /** Returns undefined if the path doesn't exist. */
  async statIfThere(path: string): Promise<SftpFileInfo | undefined> {
    try {
      return seen(
        await this.#asked<Stats>((done) => {
          this.sftp.lstat(path, done);
        }),
      );
    } catch (thrown) {
      if (sftpErrorCode(thrown) === sftpNoSuchFileCode) return undefined;
      throw thrown;
    }
  }
  /** Returns false on any error. */
  async isThere(path: string): Promise<boolean> {
    return (await this.statIfThere(path).catch(() => undefined)) !== undefined;
  }
  makeDirectory(path: string): Promise<void> {
    return this.#asked((done) => {
      this.sftp.mkdir(path, { mode: 0o700 }, done);
    });
  }
  /** Succeeds if the file is missing. */
  async delete(path: string): Promise<void> {
    try {
      await this.#asked((done) => {
        this.sftp.unlink(path, done);
      });
    } catch (thrown) {
      if (sftpErrorCode(thrown) !== sftpNoSuchFileCode) throw thrown;
    }
  }
  rename(from: string, to: string): Promise<void> {
    return this.#asked((done) => {
      this.sftp.rename(from, to, done);
    });
  }
  /** This and the following methods use OpenSSH extensions, and return undefined if the server lacks them. */
  replace(from: string, to: string): Promise<void> | undefined {
    return this.#offered((done) => {
      this.sftp.ext_openssh_rename(from, to, done);
    });
  }
  hardLink(from: string, to: string): Promise<void> | undefined {
    return this.#offered((done) => {
      this.sftp.ext_openssh_hardlink(from, to, done);
    });
  }
  sync(handle: Buffer): Promise<void> | undefined {
    return this.#offered((done) => {
      this.sftp.ext_openssh_fsync(handle, done);
    });
  }
  /** Best effort: OpenSSH can open a directory like a file, and other servers offer no way to sync one. */
  async syncDirectory(path: string): Promise<void> {
    const handle = await this.openFile(path, 'r').catch(() => undefined);
    if (handle === undefined) return;
    await this.sync(handle)?.catch(() => undefined);
    await this.closeFile(handle).catch(() => undefined);
  }
  freeBytes(path: string): Promise<number> | undefined {
    return this.#offered<{ f_bavail: number; f_frsize: number }>((done) => {
      this.sftp.ext_openssh_statvfs(path, done);
    })?.then(({ f_bavail, f_frsize }) => f_bavail * f_frsize);
  }

  end(): void {
    this.open = false;
    this.#client.end();
    // `end` waits for the server, which may never respond.
    setTimeout(() => this.#client.destroy(), 1_000).unref();
  }

  #asked<Answer>(ask: (done: (error: Error | null | undefined, answer?: Answer) => void) => void): Promise<Answer> {
    return new Promise((resolve, reject) => {
      if (!this.open) throw new Error('the connection was closed');
      ask((error, answer) => {
        // Copy handles: they point into a packet buffer that may be reused.
        if (error === undefined || error === null)
          resolve((Buffer.isBuffer(answer) ? Buffer.from(answer) : answer) as Answer);
        else reject(error);
      });
    });
  }

  /** ssh2 throws synchronously if the server hasn't announced the extension. */
  #offered<Answer = void>(
    ask: (done: (error: Error | null | undefined, answer?: Answer) => void) => void,
  ): Promise<Answer> | undefined {
    const { promise, resolve, reject } = Promise.withResolvers<Answer>();
    promise.catch(() => undefined);
    try {
      ask((error, answer) => {
        if (error === undefined || error === null) resolve(answer as Answer);
        else reject(error);
      });
      return promise;
    } catch {
      return undefined;
    }
  }
}

/** SFTP status code. */
export const sftpNoSuchFileCode = 2;

/**
 * The SFTP status (draft-ietf-secsh-filexfer-02, section 7): 2 no such file, 3 permission denied, 4 failure. Undefined
 * for connection errors.
 */
export function sftpErrorCode(thrown: unknown): number | undefined {
  return typeof thrown === 'object' && thrown !== null && 'code' in thrown && typeof thrown.code === 'number'
    ? thrown.code
    : undefined;
}

function seen(stats: Pick<Stats, 'mode' | 'size' | 'mtime'>, longName?: string): SftpFileInfo {
  return {
    isFile: isRegularFile(stats, longName),
    isFolder: (stats.mode & typeBits) === 0o040000 || longName?.startsWith('d') === true,
    sizeBytes: stats.size,
    modifiedAt: new Date(stats.mtime * 1000),
  };
}

const typeBits = 0o170000;

/**
 * Whether an entry is a regular file. Some servers omit the type or the whole mode; such an entry counts as a file
 * unless its long (`ls -l`) name says otherwise.
 */
export function isRegularFile({ mode }: { readonly mode: number | undefined }, longName = ''): boolean {
  const type = (mode ?? 0) & typeBits;
  return type === 0 ? !/^[dlbcps]/.test(longName) : type === 0o100000;
}

/** Converts an SFTP error to a Failure. Servers give little detail: most disk errors are just "Failure". */
export function sftpFailure(url: string, doing: string, thrown: unknown, isOpen: boolean): Failure {
  if (thrown instanceof Failure) return thrown;
  const code = sftpErrorCode(thrown);
  const why = messageOf(thrown);
  if (code === 3)
    return new Failure({
      reason: 'store-forbidden',
      what: `no permission to ${doing} ${url}`,
      why,
      next: 'check the owner and mode of that directory, and which user logs in there',
      cause: thrown,
    });
  if (code === 2) return sftpDirectoryMissingFailure(url, thrown);
  if (!isOpen || code === 6 || code === 7) return storeInterruptedFailure(url, doing, why, thrown);
  return unclassifiedStoreFailure(url, doing, thrown);
}

export function sftpDirectoryMissingFailure(url: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'store-directory-missing',
    what: `there is no directory for ${url}`,
    next: advise`create the directory on the server, since only the last folder of a path is created for you; for a path in the home directory, use sftp://USER@HOST/~/DIR`,
    cause,
  });
}
