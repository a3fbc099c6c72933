// The pages of volumes and backups.

import { copyable } from "../account.js";
import { h } from "../dom.js";
import { alert, badge, command, summary } from "../parts.js";
import { removeButton } from "../removal.js";
import { link, may, swarm } from "../swarm.js";
import { table } from "../table.js";
import { CREATED, isOpen, listed, opener } from "../things.js";
import { dated, exact, offset, zoned } from "./date.js";
import { ago, plural, taskName } from "../words.js";

/**
 * A volume on one node. Only the first three are known of a copy whose node is absent.
 * @typedef {{name: string, node: string, earlier: string | null, move?: string, tasks?: number, local?: boolean, anonymous?: boolean, created?: number,
 *   owner?: {service: string} | null}} Copy
 */
/**
 * @typedef {object} Backup
 * @property {string} kind
 * @property {string} name
 * @property {string} node
 * @property {string} status
 * @property {string} [is]
 * @property {boolean} faulty
 * @property {string} error
 * @property {number | null} restorable
 * @property {number | null} proven
 * @property {boolean} [removed]
 * @property {{command: string, snapshots: {at: number, to: string}[]} | null} restore `to` selects exactly that snapshot.
 */

/** The time that the user has chosen for each row, as its field has it. @type {Map<string, string>} */
const chosen = new Map();
window.addEventListener("hashchange", () => chosen.clear());

/** @param {string[] | undefined} lines */
const warnings = (lines) => Boolean(lines?.length) &&
  h("ul", { key: "warnings", class: "warnings", "aria-label": "Warnings", tabindex: 0 }, lines?.map((line) => h("li", null, line)));

/** Each task of an interpreted app has one, so they would fill the list. */
let showsAnonymous = false;

/** @param {Copy} row */
const owner = ({ owner }) => h("small", null,
  owner && swarm.service.has(owner.service) ? ["of task ", h("a", { href: `#/service/${owner.service}` }, taskName(owner))] : "of a removed task");

/** @type {import("../things.js").Page} */
export function volumes(changed) {
  const { value, error } = listed("/api/volumes/copies", changed);
  /** @param {Copy} row */
  const host = ({ node }) => swarm.node.get(node)?.name ?? node;
  /** @param {Copy} row */
  const word = ({ earlier }) => (earlier ? "earlier" : "current");
  /** The button of a copy whose node has responded. @param {Copy} row */
  const remove = (row) => (row.local
    ? removeButton("volume", row.name)
    : row.local === false && removeButton("volume", `${row.name} on ${host(row)}`, { ids: [row.name], node: row.node }));
  /** @type {import("../table.js").Table<Copy>["columns"]} */
  const columns = [
    {
      title: "Name", text: (row) => `${row.name} ${row.owner ? taskName(row.owner) : ""}`, value: (row) => `${row.name} ${word(row)}`,
      cell: (row) => [row.anonymous ? [`${row.name.slice(0, 12)}…`, owner(row)] : row.name, h("small", { class: "on-phone" }, host(row), row.tasks ? `, ${plural(row.tasks, "running task")}` : null)],
    },
    { title: "Node", wide: true, value: host, cell: host },
    {
      title: "Copy", value: (row) => [word(row), row.earlier, row.move].join(" "),
      cell: (row) => [
        badge(row.earlier ? "busy" : "good", word(row)),
        [row.earlier, row.move].map((note) => note && h("small", null, note))],
    },
    { title: "Running tasks", kind: "number", wide: true, value: (row) => row.tasks, cell: (row) => row.tasks ?? "unknown" },
    CREATED,
    may("operator") && { title: "Actions", kind: "actions", cell: remove },
  ];
  /** @type {Copy[] | undefined} */
  const copies = value?.copies;
  const anonymous = copies?.filter((row) => row.anonymous).length ?? 0;
  const onchange = () => ((showsAnonymous = !showsAnonymous), changed());
  const tools = anonymous > 0 &&
    h("label", { key: "anonymous" }, h("input", { type: "checkbox", checked: showsAnonymous, onchange }), ` Show ${plural(anonymous, "anonymous volume")}`);
  return ["Volumes", [
    h("p", { class: "soft" }, "Tasks use the current copy of a volume. An earlier copy stays on a node that the volume has left."),
    alert(error),
    warnings(value?.warnings),
    (value || !error) && table({
      id: "volumes", label: "Volumes", rows: copies?.filter((row) => showsAnonymous || !row.anonymous), key: (row) => `${row.node} ${row.name}`, sort: "Name", columns, tools,
      empty: value?.warnings?.length ? "No volumes are listed." : "No named volumes yet.",
    }, changed),
    command(link.stack ? "skep volume ls" : "skep volume ls --all"),
  ]];
}

/** @type {import("../things.js").Page} */
export function backups(changed) {
  if (link.stack) return ["Backups", h("p", { class: "soft" }, "This page needs access to the whole swarm.")];
  // Each request makes the leader list the target, so events cause none.
  const { value, error } = listed("/api/backups", changed, "");
  if (value && !value.enabled) {
    return ["Backups", [
      alert(error),
      warnings(value.warnings),
      h("p", null, h("strong", null, "Continuous backups are not enabled."), " An administrator creates a key, keeps it outside the swarm, and chooses a directory or a bucket:"),
      copyable("skep backup keygen -o backup.key > backup.pub\nskep backup enable /mnt/backups --recipient backup.pub", "commands"),
    ]];
  }
  const hasError = Boolean(error || value?.error);
  /** @param {Backup} row */
  const what = ({ kind, node }) => (kind === "state" ? "services and settings" : node ? `${kind} on ${node}` : kind);
  /** @type {import("../table.js").Table<Backup>["columns"]} */
  const columns = [
    {
      title: "Name", value: (row) => row.name, text: (row) => `${row.name} ${what(row)}`,
      cell: (row) => [opener(key(row), row.name, changed), h("small", null, what(row)), h("small", { class: "on-phone" }, row.proven ? `proven ${ago(row.proven)}` : "never proven")],
    },
    {
      title: "Restorable to", kind: "time", value: (row) => row.restorable,
      cell: ({ restorable, restore, faulty }) => (restorable
        ? [dated(restorable), restore && h("small", null, `back to ${zoned(restore.snapshots[0].at)}`)]
        : faulty ? "see the warnings" : hasError ? "unknown" : "no backup"),
    },
    { title: "Last proven", kind: "time", wide: true, value: (row) => row.proven, cell: ({ proven }) => (proven ? ago(proven) : "never") },
    {
      title: "Status", value: (row) => `${row.status} ${row.error}`,
      cell: ({ status, error, is }) => [badge(is ?? "", status), error !== "" && h("small", null, error)],
    },
  ];
  return ["Backups", [
    alert(error ? `${value ? "This status is outdated: " : ""}${error}` : value?.error),
    warnings(value?.warnings.concat(value.omitted)),
    value && summary({ Target: value.target, Interval: period(value.interval), Retention: period(value.retention) }),
    h("p", { key: "lead", class: "soft" }, "Select a name for the command that restores it to a time. Every named volume is backed up, unless it or its node has the label ", h("code", null, "skep.backup=false"), "."),
    (value || !error) && table({
      id: "backups", label: "Backups", rows: value?.items, key, columns, below: (row) => isOpen(key(row)) && restoring(row, hasError, changed), empty: hasError ? "No backups are listed." : "Nothing is backed up yet.",
    }, changed),
    h("p", { key: "stacks", class: "soft" }, "Only the key shows removed stacks and the backups from before a rebuild: ", h("code", null, "skep backup ls --key-file backup.key"), "."),
    command("skep backup status"),
  ]];
}

/** @param {Backup} row */
const key = ({ kind, name, node, removed, restorable }) => `${kind} ${name} ${node}${removed ? ` ${restorable}` : ""}`;

/** @param {Backup} row @param {boolean} hasError Whether the status or the target has one. @param {() => void} changed */
function restoring(row, hasError, changed) {
  const { kind, restore, faulty, removed, restorable } = row;
  if (!restore && !faulty && (hasError || restorable)) return h("p", { class: "soft" }, "The manager cannot list its backups now.");
  if (!restore) return h("p", { class: "soft" }, faulty ? "Follow its warning above before you restore it." : "It has no backup to restore.");
  const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => (chosen.set(key(row), target.value), changed());
  const { field, to, fault } = (kind === "volume" ? snapshotChoice : timeChoice)(row, restore.snapshots, oninput);
  const advice = kind === "state"
    ? ["Run it on an empty node. A bucket also needs its credentials, and ", h("code", null, "--endpoint"), " unless it is Amazon's."]
    : "It shows its plan, and asks before it replaces data.";
  return h("div", { class: "details restoring" },
    field,
    !removed && h("p", { class: "soft" }, "The newest backup also has the latest deletions, so choose a time before the loss."),
    alert(fault),
    !fault && copyable(`${restore.command} --to ${to}`, "command"),
    h("p", { class: "soft" }, advice, " Use the file that ", h("code", null, "skep backup keygen"), " wrote."));
}

/**
 * A field for the time of a restore, and the value of `--to` or why there is none.
 * @typedef {(row: Backup, snapshots: {at: number, to: string}[], oninput: Function) => {field: unknown, to: string, fault?: string}} Choice
 */

/** A volume has only its snapshots. @type {Choice} */
function snapshotChoice(row, snapshots, oninput) {
  const newestFirst = snapshots.toReversed();
  const { to } = newestFirst.find((each) => each.to === chosen.get(key(row))) ?? newestFirst[0];
  const options = newestFirst.map((each) => h("option", { key: each.to, value: each.to }, zoned(each.at)));
  return { field: h("label", null, "Restore to the backup of ", h("select", { value: to, oninput }, options)), to };
}

/** The field has whole seconds, so both ends are rounded up to include their backups. @type {Choice} */
function timeChoice(row, snapshots, oninput) {
  const [first, last] = [snapshots[0].at, Math.max(snapshots[0].at, row.restorable ?? 0)].map((at) => Math.floor(at / 1000) * 1000 + 1000);
  const local = (/** @type {number} */ at) => exact(at).replace(" ", "T");
  const value = chosen.get(key(row)) ?? local(last);
  const at = chosen.has(key(row)) ? new Date(value).getTime() : last;
  const field = h("label", null, `Restore to (UTC${offset(at || last)}) `,
    h("input", { type: "datetime-local", step: 1, min: local(first), max: local(last), defaultValue: value, oninput }));
  // When daylight saving ends, the field's time means the first of two.
  const second = [1800_000, 3600_000].map((shift) => at + shift).find((it) => it <= last && exact(it) === exact(at));
  const repeated = second && h("p", { class: "soft" }, "This time occurs twice. For the second, use ", h("code", null, `--to '${zoned(second)}'`), ".");
  if (at >= first && at <= last) return { field: [field, repeated], to: `'${zoned(at)}'` };
  return { field, to: "", fault: `Choose a time from ${zoned(first)} to ${zoned(last)}.` };
}

/** @param {number} seconds */
function period(seconds) {
  const units = Object.entries({ day: 86400, hour: 3600, minute: 60 });
  const [unit, size] = units.find(([, size]) => seconds % size === 0) ?? ["second", 1];
  return plural(seconds / size, unit);
}
