/**
 * The schemas of the steps that replace certificates and kubeconfigs. New files are first staged, then swapped with the
 * old files.
 */
import * as v from 'valibot';
import { nodeName } from '../../base/protocol/names.ts';
import { absolutePath, shortText } from '../../base/protocol/values.ts';
import { addOnRestarts } from './add-ons.ts';
import { certificateProfile } from './certificate-profile.ts';
import { apiServerEndpoint } from './locations.ts';

/** A certificate and its key, which may be in the same file. */
const keyPairFields = { certFile: absolutePath, keyFile: absolutePath };
/** Issues new key pairs from the node's CA, checks them, and stages them next to the old pairs. */
const issueCertificatesStep = v.object({
  kind: v.literal('issue-certificates'),
  pairs: v.array(
    v.object({
      ...keyPairFields,
      authority: v.object(keyPairFields),
      /** The node that has the CA's files, and issues the pair. Default: this node. */
      issuedOn: v.optional(nodeName),
      /** Used if the old certificate is missing or unreadable. Otherwise the new certificate copies its attributes. */
      profile: certificateProfile,
      /**
       * Use the profile even if a certificate exists, because that certificate belongs to another node or lacks this
       * node's name.
       */
      anew: v.optional(v.boolean()),
      /** Changes to the DNS names and addresses of the copied certificate. */
      names: v.optional(v.object({ add: v.array(shortText), remove: v.array(shortText) })),
    }),
  ),
});
/** Keeps the old pairs and renames the new ones into place. */
const exchangeCertificatesStep = v.object({
  kind: v.literal('exchange-certificates'),
  ...addOnRestarts,
  /** Records which files existed, so that undo can remove the files that are new. */
  pairs: v.array(v.object({ ...keyPairFields, hadCert: v.boolean(), hadKey: v.boolean() })),
});
/** Stages an edited copy of each kubeconfig. */
const issueKubeconfigsStep = v.object({
  kind: v.literal('issue-kubeconfigs'),
  kubeconfigs: v.array(
    v.object({
      file: absolutePath,
      /** The new URL of the API server. */
      server: v.optional(shortText),
      /** If this file holds the kubeconfig's CA with an extended validity, embed that version instead. */
      caFile: v.optional(absolutePath),
      /** Renew the embedded client certificate with this CA. */
      signedBy: v.optional(v.object(keyPairFields)),
    }),
  ),
});
/** One certificate in PEM format. Certificates are public, so a plan may contain them. */
const certificate = v.pipe(v.string(), v.maxLength(16 * 1024));
/** Stages CA files that are missing, or in which the CA's validity is extended. Later steps issue certificates from the staged CA. */
const stageAuthoritiesStep = v.object({
  kind: v.literal('stage-authorities'),
  authorities: v.array(v.object({ file: absolutePath, certificate })),
});
/** Keeps the old files and renames the staged ones into place. `had` records whether the file existed. */
const exchangeFilesStep = v.object({
  kind: v.literal('exchange-files'),
  ...addOnRestarts,
  files: v.array(v.object({ file: absolutePath, had: v.boolean() })),
});
/** Puts the extended Kubernetes CA into the ConfigMap cluster-info. */
const publishAuthorityStep = v.object({
  kind: v.literal('publish-authority'),
  apiServer: apiServerEndpoint,
  certificate,
  /** Do nothing if this node's member doesn't serve, since its API server may not answer. */
  unlessMemberIsOut: v.optional(v.boolean()),
});

export const certificateSteps = [
  issueCertificatesStep,
  exchangeCertificatesStep,
  issueKubeconfigsStep,
  stageAuthoritiesStep,
  exchangeFilesStep,
  publishAuthorityStep,
] as const;
