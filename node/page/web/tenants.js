// The tenant of the signed-in user. A tenant's credential receives only its own tenant.

import { poll } from "./poll.js";
import { link } from "./swarm.js";

/**
 * @typedef {{name: string, help: string, used: number | null, limit: number | null, text: string, isSize: boolean}} Quota
 * @typedef {object} Tenant
 * @property {string} name
 * @property {string} state
 * @property {string[]} stacks
 * @property {string[]} domains
 * @property {number | null} expires
 * @property {Record<string, string>} policy
 * @property {Quota[]} quotas
 * @property {{requests: number, received: number, sent: number} | null} traffic
 * @typedef {import("./poll.js").Polled<{tenants: Tenant[], warnings: string[]}>} Tenants
 */

/**
 * The signed-in user's own tenant, if the credential has one.
 * @param {() => void} changed
 * @returns {Tenant | undefined}
 */
export const ownTenant = (changed) => (link.stack ? poll("/api/tenants", changed, 60000).value?.tenants[0] : undefined);
