/** Decides how a backup is compressed and who can decrypt it. Every write to a store asks here. Pure. */
import type { BackupEncodingOptions, Compression } from '../seal/seal.ts';

/** What a command, a schedule or a store says about encoding. An absent field leaves the decision to the next. */
export interface EncodingSettings {
  readonly compress?: Compression | undefined;
  /** age recipients. An empty list is an explicit choice not to encrypt. */
  readonly encryptTo?: readonly string[] | undefined;
}

/**
 * Takes each setting from the command or schedule that writes, then from the store. The default is zstd without
 * encryption.
 */
export function chooseEncoding(writer: EncodingSettings, store: EncodingSettings | undefined): BackupEncodingOptions {
  return {
    compress: writer.compress ?? store?.compress ?? 'zstd',
    encryptTo: writer.encryptTo ?? store?.encryptTo ?? [],
  };
}

export function isEncrypted(writer: EncodingSettings, store: EncodingSettings | undefined): boolean {
  return chooseEncoding(writer, store).encryptTo.length > 0;
}
