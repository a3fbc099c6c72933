// Nodes and devices: their state, and the versions of their global services.

import { changeButton } from "../confirm.js";
import { h } from "../dom.js";
import { alert, badge, command, imageName, notFound, section, summary, time, why } from "../parts.js";
import { poll } from "../poll.js";
import { removeButton } from "../removal.js";
import { isFresh, link, may, swarm, tasksBy } from "../swarm.js";
import { table } from "../table.js";
import { bytes, image, isThere, quoted } from "../words.js";
import { taskTable } from "./tasks.js";
import { lastHour } from "./usage.js";

/**
 * @typedef {{version: number, revision: string, image: string}} Version
 * @typedef {{node: string, service: string, target: Version, running: Version | null, state: string, hold: string}} Target
 * @typedef {{version: string, is: string, state: string, reason: string, nodes: Record<string, {state: string, detail: string}>}} Upgrade
 */

/** Why a node does not get the current version. @type {Record<string, string>} */
const HOLDS = {
  pinned: "held by its pin",
  "rolled-back": "returned to its previous version",
  migration: "waits for its migration",
  excluded: "excluded by the new placement",
  downloading: "downloads the new version",
  window: "waits for its update window",
  locked: "waits for the app's lock",
  stage: "waits for its stage of the roll-out",
  paused: "waits for the paused roll-out",
};
/** @type {Record<string, string>} */
const COLOURS = { running: "good", finished: "good", failing: "bad", offline: "bad" };
/** A row of the list names no more versions than this. */
const VERSIONS_MAX = 3;

/** `#/nodes` @param {() => void} changed */
export function nodes(changed) {
  const { value, error } = targets("", changed);
  const tasks = tasksBy((/** @type {any} */ task) => isThere(task) && task.node);
  /** @type {Map<string, any>} */
  const rows = new Map([...swarm.node].map(([id, row]) => [id, { ...row, tasks: tasks.get(id)?.length ?? 0, targets: [] }]));
  for (const target of value ?? []) rows.get(target.node)?.targets.push(target);
  const hasTargets = Boolean(value?.length);
  const upgrade = openUpgrade(changed);
  return ["Nodes", [
    alert(error),
    upgrade && section(`Upgrade to Skep ${upgrade.version}`, [
      h("p", null, badge(upgrade.is, upgrade.state), " ", upgrade.reason),
      command("skep swarm upgrade status"),
    ]),
    table({
      id: "nodes", label: "Nodes", rows: [...rows.values()], key: (row) => row.id, sort: "Name", empty: "No nodes.",
      columns: [
        {
          title: "Name", value: name, text: (row) => `${name(row)} ${role(row)} ${labels(row)}`,
          cell: (row) => [h("a", { href: `#/node/${row.id}` }, name(row)), h("small", null, role(row))],
        },
        {
          title: "State", value: (row) => states(row).map(([, word]) => word).join(" "),
          cell: (row) => [badges(row), row.state !== "ready" && h("small", { class: "narrow" }, "seen ", lastContact(row))],
        },
        { title: "Last contact", wide: true, value: (row) => (row.state === "ready" ? Number.MAX_SAFE_INTEGER : (row.seen ?? row.since)), cell: lastContact },
        { title: "Skep", wide: true, value: (row) => row.engine, cell: (row) => row.engine },
        upgrade && {
          title: "Upgrade", value: (row) => upgrade.nodes[row.id]?.state ?? "",
          cell: (row) => [upgrade.nodes[row.id]?.state, h("small", null, upgrade.nodes[row.id]?.detail)],
        },
        { title: "Tasks", kind: "number", wide: true, value: (row) => row.tasks, cell: (row) => row.tasks },
        hasTargets && { title: "Runs", wide: true, value: (row) => versions(row).join(" "), cell: (row) => versions(row).map((text) => h("p", null, text)) },
        hasTargets && { title: "Pin", wide: true, value: (row) => (isPinned(row.targets) ? "pinned" : ""), cell: (row) => isPinned(row.targets) && badge("busy", "pinned") },
        hasTargets && { title: "Update", value: progress, cell: progress },
      ],
    }, changed),
    command("skep node ls --wide"),
  ]];
}

/**
 * `#/node/ID`
 * @param {string} id
 * @param {() => void} changed
 */
export function node(id, changed) {
  const row = swarm.node.get(id);
  if (!row) return notFound("node");
  const { value, error } = targets(`?node=${id}`, changed);
  const hasExpired = row.state !== "ready" && row.certificate && row.certificate < Date.now();
  return [name(row), [
    why([row.message, ...row.conditions.map((/** @type {{text: string}} */ { text }) => text),
      hasExpired && ["Its certificate has expired. Run ", h("code", null, `skep node readmit ${id}`), "."]].filter(Boolean)),
    summary({
      Role: role(row),
      "Last contact": lastContact(row),
      Skep: row.engine,
      Address: row.addr,
      Resources: `${row.cpus} CPU, ${bytes(row.memory)}`,
      Platform: row.platform,
      Labels: labels(row),
      ID: h("code", null, id),
    }),
    alert(error),
    value?.length ? section("Global services", targetTable(row, value, changed)) : null,
    lastHour(id),
    section("Tasks", taskTable({ node: id }, changed)),
    command(`skep node inspect --pretty ${quoted(name(row))}`),
  ], { parent: ["Nodes", "#/nodes"], status: badges(row), actions: may("admin") && buttons(row) }];
}

/**
 * A credential for one stack may not read them.
 * @param {string} query
 * @param {() => void} changed
 * @returns {import("../poll.js").Polled<Target[]>}
 */
const targets = (query, changed) => (link.stack ? { value: null, error: null } : poll(`/api/targets${query}`, changed));

/**
 * The upgrade of Skep itself, until it has ended.
 * @param {() => void} changed
 * @returns {Upgrade | false}
 */
function openUpgrade(changed) {
  const upgrade = /** @type {Upgrade | null} */ (link.stack ? null : poll("/api/upgrade", changed).value);
  return upgrade?.version && !["completed", "aborted"].includes(upgrade.state) ? upgrade : false;
}

/** A node has no host name before its first session. @param {any} node @returns {string} */
const name = (node) => node.name || node.id;

/** @param {any} node @returns {string} */
const role = (node) => (node.leader ? "manager, leader" : node.reachable ? node.role : `${node.role}, not reachable`);

/** @param {any} node */
const labels = (node) => Object.entries(node.labels).map(([key, value]) => `${key}=${value}`).join(", ");

/** @param {any} node @returns {string[][]} */
const states = ({ state, availability, conditions }) => [
  [state === "ready" ? "good" : state === "down" ? "bad" : "busy", state],
  ...(availability === "active" ? [] : [["busy", availability]]),
  ...conditions.map((/** @type {{name: string}} */ { name }) => ["bad", name])];

/** @param {any} node */
const badges = (node) => states(node).map(([is, word]) => [badge(is, word), " "]);

/** A node that was already gone when the leader changed has no exact time. @param {any} node */
function lastContact(node) {
  if (node.state === "ready") return isFresh() ? "now" : "unknown";
  if (!node.name) return "never";
  return node.seen ? time(node.seen) : [time(node.since), " or earlier"];
}

/** @param {Target[]} targets */
const isPinned = (targets) => targets.some(({ hold }) => hold === "pinned");

/** @param {Version} version */
const revision = ({ version, revision }) => revision || `version ${version}`;

/** @param {{targets: Target[]} & Record<string, any>} node */
function versions({ targets }) {
  const all = targets.flatMap(({ service, running }) => (running ? `${service} ${revision(running)}` : []));
  return all.length > VERSIONS_MAX ? [...all.slice(0, VERSIONS_MAX - 1), `and ${all.length - VERSIONS_MAX + 1} more`] : all;
}

/** @param {{targets: Target[]} & Record<string, any>} node */
function progress({ targets }) {
  const notes = targets.flatMap(({ state, hold }) => [COLOURS[state] !== "good" && state !== "waiting" && state, HOLDS[hold] ?? hold]);
  return [...new Set(notes.filter(Boolean))].join(", ") || (targets.length > 0 ? "up to date" : "");
}

/**
 * @param {any} node
 * @param {Target[]} rows
 * @param {() => void} changed
 */
function targetTable(node, rows, changed) {
  /** @param {Version | null} version */
  const cell = (version) => version && [revision(version), h("small", null, imageName(image(version.image)))];
  /** @type {(label: string, act: string) => unknown} */
  const button = (label, act) => changeButton(label, { act, node: node.id }, { title: `${label}: ${name(node)}?`, path: "/api/targets" });
  return table({
    id: `targets ${node.id}`, label: "Global services", rows, key: (row) => row.service, sort: "Service", empty: null,
    tools: may("operator") && [
      rows.some(({ hold }) => hold !== "pinned") && button("Pin", "pin"),
      isPinned(rows) && button("Unpin", "unpin"),
      rows.some(({ hold }) => hold === "window" || hold === "locked") && button("Update now", "update-now"),
    ],
    columns: [
      { title: "Service", value: (row) => row.service, cell: (row) => h("a", { href: `#/service/${row.service}` }, row.service) },
      { title: "State", value: (row) => `${row.state} ${row.hold}`, cell: ({ state, hold }) => [badge(COLOURS[state] ?? "busy", state), hold && h("small", null, HOLDS[hold] ?? hold)] },
      { title: "Running", cell: (row) => cell(row.running) },
      { title: "Target", wide: true, cell: (row) => cell(row.target) },
    ],
  }, changed);
}

/** @param {any} node */
function buttons(node) {
  /** @type {(label: string, act: string, to: string) => unknown} */
  const button = (label, act, to) => changeButton(label, { act, node: node.id, to }, to === "active" ? {} : { title: `${label} ${name(node)}?`, action: `${label} node` });
  return h("p", { class: "actions" },
    node.availability === "active" ? button("Drain", "availability", "drain") : button("Activate", "availability", "active"),
    node.wanted_role === "manager" ? button("Demote", "role", "worker") : button("Promote", "role", "manager"),
    node.state === "down" && node.role === "worker" && removeButton("node", name(node), { ids: [node.id], next: "#/nodes" }));
}
