// The swarm as the manager tells it: rows by kind and id, kept up by one stream.

import { api, remember } from "./session.js";
import { subscribe } from "./stream.js";

/** `swarm.task.get(id)`; each row has its `id`. A row that changes is another object. */
export const swarm = { node: new Map(), service: new Map(), task: new Map(), network: new Map(), event: new Map(), usage: new Map() };

/** How the stream is, "opening", "live", "lost" or "refused", and the role of who looks. */
export const link = { state: "opening", trouble: null, role: null, stack: /** @type {string | null} */ (null) };

const ROLES = ["viewer", "config", "operator", "admin"];

/** Whether who looks may do what takes that role. Managers decide; the page offers nothing in vain. */
export const may = (role) => ROLES.indexOf(link.role) >= ROLES.indexOf(role);

let close;

/** Opens the stream; `changed` is called after whatever it brings. */
export function connect(changed) {
  const refuse = () => {
    close();
    link.state = "refused";
  };
  close?.();
  close = subscribe("/api/live", {
    event(type, data, { isFirst }) {
      if (type === "over") {
        refuse();
        return changed();
      }
      if (isFirst) {
        // What comes now is everything, whatever was known before.
        for (const rows of Object.values(swarm)) rows.clear();
        link.trouble = null;
      }
      link.state = "live";
      for (const [key, row] of Object.entries(JSON.parse(data))) take(key, row);
      changed();
    },
    failed(status) {
      if (status === 401) refuse();
      else link.state = "lost";
      changed();
    },
  });
}

/** Whether this browser may look; nothing if nobody answers. */
export async function isSignedIn() {
  const answer = await api("/api/session").catch(() => null);
  if (!answer?.ok) return undefined;
  remember(answer);
  const session = await answer.json();
  link.role = session?.role ?? null;
  link.stack = session?.stack ?? null;
  return link.role !== null;
}

export function disconnect() {
  close?.();
}

function take(key, row) {
  const cut = key.indexOf("/");
  if (cut < 0) {
    if (key === "trouble") link.trouble = row;
    return;
  }
  const [kind, id] = [key.slice(0, cut), key.slice(cut + 1)];
  if (row) swarm[kind].set(id, { ...row, id });
  else swarm[kind].delete(id);
}

/** Rows of a kind in the order of their names, numbers as people count them. */
export function sorted(kind) {
  return [...swarm[kind].values()].sort(byName);
}

/** The names of all stacks. One whose services were removed may still have networks. */
export const stackNames = () => [...new Set([...swarm.service.values(), ...swarm.network.values()].map((row) => row.stack).filter(Boolean))];

export const byName = (a, b) => order.compare(a.name, b.name);

const order = new Intl.Collator("en", { numeric: true });

/** The tasks by what `of` says of each. */
export function tasksBy(of) {
  const groups = new Map();
  for (const task of swarm.task.values()) {
    const key = of(task);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(task);
  }
  return groups;
}
