/** An agent's report on the security of its etcd. */
import * as v from 'valibot';

export const securityExposure = v.object({
  /** URLs that other machines can connect to without a certificate. */
  listeners: v.array(
    v.object({ url: v.string(), serves: v.picklist(['clients', 'peers']), lacks: v.picklist(['tls', 'certificate']) }),
  ),
  /** Private keys and data that other users can read: the members of `group`, or else every user of the node. */
  readable: v.array(v.object({ path: v.string(), holds: v.picklist(['key', 'data']), group: v.optional(v.string()) })),
});
