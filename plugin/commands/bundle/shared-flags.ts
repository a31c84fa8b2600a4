import { ageIdentityFlag } from '../../command-line/flags.ts';

export const bundleArgument = {
  '<bundle>': 'File or URL (...pki.tar.zst.age), name of its snapshot in --store, or latest',
} as const;

export const bundleFlags = {
  ...ageIdentityFlag,
  '--store <store>': 'Store that holds the bundle: its name or URL; default: the only one',
  '--allow-unsigned': "Use a bundle's file even if its snapshot's signed manifest is missing",
} as const;
