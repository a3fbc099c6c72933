// The list of `skep problems`, and its count in the navigation.

import { h } from "./dom.js";
import { alert, command, time } from "./parts.js";
import { poll } from "./poll.js";
import { link, swarm } from "./swarm.js";
import { table } from "./table.js";

/** @typedef {{id: string, kind: string, object: string, cause: string, command: string, since: number}} Problem */

/** The page of a problem's object, by the first word of its kind. @type {Record<string, "service" | "node" | undefined>} */
const PAGES = {
  replicas: "service", requests: "service", port: "service", trigger: "service", rollout: "service", job: "service", node: "node", disk: "node",
};

/**
 * @param {() => void} changed
 * @param {number} intervalMs
 * @returns {import("./poll.js").Polled<Problem[]>}
 */
const load = (changed, intervalMs) => poll("/api/problems", changed, intervalMs);

/** @param {() => void} changed */
export const problemCount = (changed) => (link.state === "live" && !link.trouble && load(changed, 15000).value?.length) || 0;

/** @param {() => void} changed */
export function problems(changed) {
  const { value, error } = load(changed, 3000);
  return ["Problems", [
    alert(error),
    !(error && !value?.length) && table({
      id: "problems", label: "Problems", rows: value, key: (row) => row.id, empty: "Nothing needs your attention.",
      columns: [
        { title: "Object", value: (row) => `${row.object} ${row.kind}`, cell: (row) => [object(row), h("small", null, row.kind)] },
        { title: "Cause", text: (row) => row.cause, cell: (row) => [row.cause, h("small", null, h("code", null, row.command))] },
        { title: "Since", kind: "time", wide: true, value: (row) => row.since, cell: (row) => time(row.since) },
      ],
    }, changed),
    command("skep problems"),
  ]];
}

/** A link to the service or node that a problem is about, or else the object's name. @param {Problem} problem */
function object({ kind, object }) {
  const page = PAGES[kind.split("-")[0]];
  const row = page && [...swarm[page].values()].find(({ name }) => name === object);
  return row ? h("a", { href: `#/${page}/${row.id}` }, object) : object;
}
