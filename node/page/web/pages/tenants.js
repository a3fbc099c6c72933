// Tenants and their use against quota.

import { when } from "../account.js";
import { h } from "../dom.js";
import { alert, badge, command, facts, notFound, panel } from "../parts.js";
import { poll } from "../poll.js";
import { link } from "../swarm.js";
import { table } from "../table.js";
import { bytes, plural, share } from "../words.js";
import { newTenant, tenantButtons, tenantExpiry } from "./tenant-admin.js";

/**
 * @typedef {import("../tenants.js").Quota} Quota
 * @typedef {import("../tenants.js").Tenant} Tenant
 * @typedef {import("../tenants.js").Tenants} Tenants
 */

/** The quotas that have a column. Others are named once they are nearly used up. */
const COLUMNS = { tasks: "Tasks", memory: "Memory", cpus: "CPUs", disk: "Disk" };
const NEARLY_FULL = 0.8;

/**
 * `#/tenants` and `#/tenants/NAME`.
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
  const rows = listed.value?.tenants.map((tenant) => ({ ...tenant, ...usage.get(tenant.name) }));
  const notes = [listed.error ?? measured.error, ...(measured.value?.warnings ?? [])].map(alert);
  const one = rows?.find((tenant) => link.stack || tenant.name === name);
  if (one) return details(one, notes);
  if (name || link.stack) return rows ? notFound("tenant") : ["Loading …", notes];
  return ["Tenants", [
    newTenant(changed),
    notes,
    table({
      id: "tenants", label: "Tenants", rows, key: (row) => row.name, sort: "Name",
      empty: ["No tenants yet. To let visitors create their own, run ", h("code", null, "skep invite create"), "."],
      columns: [
        { title: "Name", value: (row) => row.name, cell: (row) => h("a", { href: `#/tenants/${row.name}` }, row.name) },
        { title: "State", value: (row) => row.state, cell: (row) => [state(row), nearlyFull(row)] },
        ...Object.entries(COLUMNS).map(([quota, title]) => quotaColumn(quota, title)),
        { title: "Expires", wide: true, value: (row) => row.expires, cell: ({ expires }) => (expires ? when(expires) : "never") },
      ],
    }, changed),
    command("skep tenant usage"),
  ]];
}

/** @param {Quota} quota */
const fraction = ({ used, limit }) => (used && limit !== null ? Math.min(used / limit, 1) : 0);

/** @param {Tenant} tenant */
const state = ({ state }) => badge(state === "active" ? "good" : "busy", state);

/** @param {Quota} quota */
function amount({ used, limit, text, isSize }) {
  if (!isSize) return text;
  if (used === null) return limit === null ? text : `limit ${bytes(limit)}`;
  return limit === null ? `${bytes(used)}, no limit` : share(used, limit);
}

/** @param {Quota} quota */
const meter = (quota) => [amount(quota), quota.used !== null && quota.limit !== null && h("meter", { "aria-label": quota.help, high: NEARLY_FULL, value: fraction(quota) })];

/** @param {Tenant} tenant */
const nearlyFull = ({ quotas }) =>
  quotas.filter((quota) => !(quota.name in COLUMNS) && fraction(quota) >= NEARLY_FULL).map((quota) => h("small", null, `${quota.name}: ${amount(quota)}`));

/**
 * @param {string} name
 * @param {string} title
 * @returns {import("../table.js").Column<Tenant>}
 */
function quotaColumn(name, title) {
  /** @param {Tenant} tenant */
  const of = ({ quotas }) => quotas.filter((quota) => quota.name === name);
  return { title, kind: "number", wide: name !== "memory", value: (row) => of(row)[0]?.used, cell: (row) => of(row).map(meter) };
}

/**
 * @param {Tenant} tenant
 * @param {unknown} notes
 */
function details(tenant, notes) {
  const { name, stacks, domains, expires, policy, quotas, traffic } = tenant;
  return [`Tenant ${name}`, [
    notes,
    panel("Quotas", h("dl", { class: "quotas" }, quotas.map((quota) =>
      h("div", { key: quota.name, title: quota.help }, h("dt", null, quota.name), h("dd", null, meter(quota)))))),
    panel("Settings",
      facts({
        stacks: stacks.join(", ") || "none",
        traffic: traffic ? `${plural(traffic.requests, "request")}, ${bytes(traffic.received)} in, ${bytes(traffic.sent)} out` : "…",
        ...Object.fromEntries(Object.entries(policy).map(([key, value]) => [key, value || "none"])),
        domains: domains.join(", ") || "none",
        expires: expires ? new Date(expires).toLocaleString() : "never",
      }),
      tenantExpiry(tenant)),
    command(`skep tenant inspect ${name}`),
  ], {
    parent: !link.stack && ["Tenants", "#/tenants"],
    status: [state(tenant), expires && tenant.state !== "expired" && ` Expires ${when(expires)}`],
    actions: tenantButtons(tenant),
  }];
}
