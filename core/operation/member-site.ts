/** What a node has for a member that is to run on it, and what another node has to give: asked before a plan is made. Nothing is changed by asking. */
import * as v from 'valibot';
import { certificateReport } from '../protocol/inspection.ts';
import { failureRecord } from '../protocol/messages.ts';
import { nodeSurvey } from './messages.ts';
import { configurationText } from './steps.ts';
import { workload } from './workload.ts';

const name = v.pipe(v.string(), v.minLength(1), v.maxLength(300));
const urls = v.pipe(v.array(v.pipe(v.string(), v.maxLength(300), v.url())), v.minLength(1), v.maxLength(16));
/** A file's name without its folder: whoever is asked knows the folder. */
const fileName = v.pipe(v.string(), v.regex(/^[A-Za-z0-9][\w.@-]{0,99}$/));

/** What would run etcd, as text: a static manifest, or the local mode's description. */
export const configurationDraft = v.object({
  host: v.picklist(['static-pod', 'process']),
  fileName,
  text: configurationText,
});
export type ConfigurationDraft = v.InferOutput<typeof configurationDraft>;

/** POST to memberPath.site. */
export const siteRequest = v.object({ draft: v.optional(configurationDraft) });

/** The node as a member would find it: with what earlier operations have put aside, and with a draft as if it were in its place. */
export const memberSite = v.object({
  survey: nodeSurvey,
  /** Those of its workloads that an earlier operation has put aside; they are not running. */
  parked: v.array(workload),
  /** Of etcd and of the API server's way to it, those that are missing among them; its obstacles are others. */
  certificates: v.array(certificateReport),
});
export type MemberSite = v.InferOutput<typeof memberSite>;

/** POST to memberPath.template, of a node whose own member is well. */
export const templateRequest = v.object({
  member: name,
  /** Those that the new member has already; else they are made from this node's own. */
  peerUrls: v.optional(urls),
  clientUrls: v.optional(urls),
  /** Where the other members reach it: stands in for this node's own host where URLs are not given. */
  address: v.optional(name),
  /** The members that there will be beside it. */
  others: v.array(v.object({ name: v.string(), peerUrls: v.array(v.string()) })),
});
export type TemplateRequest = v.InferOutput<typeof templateRequest>;

/** How this node's etcd would be run for the other one, and the certificates that it has itself. */
export const memberTemplate = v.object({
  /** Exactly one of `draft` and `noDraft` is there. */
  draft: v.optional(configurationDraft),
  noDraft: v.optional(failureRecord),
  certificates: v.array(certificateReport),
});
export type MemberTemplate = v.InferOutput<typeof memberTemplate>;

/** POST to authorityPath(id), by the agent of the node that the plan names. Never shown, never logged. */
export const authoritiesReply = v.object({
  authorities: v.array(v.object({ certificate: v.string(), key: v.string() })),
});
export type AuthoritiesReply = v.InferOutput<typeof authoritiesReply>;
