// Tenants and their use against quota. A tenant's credential receives only its own tenant.

import { when } from "./account.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";
import { link } from "./swarm.js";
import { newTenant, tenantActions } from "./tenant-admin.js";
import { bytes, plural } from "./words.js";

/**
 * @typedef {{name: string, help: string, used: number | null, limit: number | null, text: string}} Quota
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

/** The quotas in every row. Others join them once they are nearly used up. */
const MAIN = ["tasks", "memory", "cpus", "disk"];
const NEARLY_FULL = 0.8;

let filter = "";

/**
 * The signed-in user's own tenant, if the credential has one.
 * @param {() => void} changed
 * @returns {Tenant | undefined}
 */
export const ownTenant = (changed) => (link.stack ? poll("/api/tenants", changed, 60000).value?.tenants[0] : undefined);

/**
 * The title and content of `#/tenants` and `#/tenants/NAME`.
 * @param {string | undefined} name
 * @param {() => void} changed
 */
export function tenants(name, changed) {
  /** @type {Tenants} */
  const measured = poll("/api/tenants/usage", changed, 5000);
  // Measuring takes seconds, so the rest comes from a call that responds at once.
  /** @type {Tenants} */
  const listed = poll("/api/tenants", changed, 5000);
  const usage = new Map(measured.value?.tenants.map(({ name, quotas, traffic }) => [name, { quotas, traffic }]));
  const value = listed.value && {
    tenants: listed.value.tenants.map((tenant) => ({ ...tenant, ...usage.get(tenant.name) })),
    warnings: measured.value?.warnings ?? [],
  };
  const notes = [measured.error ?? [], value?.warnings ?? []].flat().map((text) => h("p", { class: "why", role: "alert" }, text));
  const one = value?.tenants.find((tenant) => link.stack || tenant.name === name);
  if (one) return [`Tenant ${one.name}`, [notes, details(one)]];
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    filter = target.value;
    changed();
  };
  return ["Tenants", [
    newTenant(changed),
    h("input", { type: "search", "aria-label": "Filter tenants", placeholder: "Filter by name", value: filter, oninput }),
    notes,
    value?.tenants.length === 0 && h("p", { class: "soft" }, "No tenants yet. To let visitors create their own, run ", h("code", null, "skep invite create"), "."),
    h("ul", { class: "things rows" }, value?.tenants.filter((tenant) => tenant.name.includes(filter.toLowerCase())).map(row)),
    h("p", { class: "command" }, h("code", null, "skep tenant usage")),
  ]];
}

/** @param {Quota} quota */
const share = ({ used, limit }) => (used && limit !== null ? Math.min(used / limit, 1) : 0);

/** @param {Tenant} tenant */
const badge = ({ state }) => h("span", { class: "state", "data-is": state === "active" ? "good" : "busy" }, state);

/** @param {Tenant} tenant */
function row(tenant) {
  return h("li", { key: tenant.name },
    h("p", { class: "heading" }, h("strong", null, h("a", { href: `#/tenants/${tenant.name}` }, tenant.name)), badge(tenant)),
    meters(tenant.quotas.filter((quota) => MAIN.includes(quota.name) || share(quota) >= NEARLY_FULL)));
}

/** @param {Tenant} tenant */
function details(tenant) {
  const { name, state, stacks, domains, expires, policy, quotas, traffic } = tenant;
  const facts = {
    stacks: stacks.join(", "),
    traffic: traffic ? `${plural(traffic.requests, "request")}, ${bytes(traffic.received)} in, ${bytes(traffic.sent)} out` : "…",
    ...policy,
    domains: domains.join(", "),
    expires: expires ? new Date(expires).toLocaleString() : "never",
  };
  return [
    h("p", { class: "lead" }, badge(tenant), expires && state !== "expired" && ` Expires ${when(expires)}`),
    tenantActions(tenant),
    meters(quotas),
    h("dl", { class: "facts" }, Object.entries(facts).map(([key, value]) => h("div", null, h("dt", null, key), h("dd", null, value || "none")))),
    h("p", { class: "command" }, h("code", null, `skep tenant inspect ${name}`)),
  ];
}

/** @param {Quota[]} quotas */
function meters(quotas) {
  return h("dl", { class: "quotas" }, quotas.map((quota) =>
    h("div", { key: quota.name, title: quota.help },
      h("dt", null, quota.name),
      h("dd", null, quota.text, quota.used !== null && quota.limit !== null &&
        h("meter", { "aria-label": quota.help, high: NEARLY_FULL, value: share(quota) })))));
}
