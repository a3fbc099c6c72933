// The swarm as the manager tells it: rows by kind and id, kept up by one stream.

import { api, remember } from "./session.js";
import { subscribe } from "./stream.js";

/** `swarm.task.get(id)`; each row has its `id`. A row that changes is another object. */
export const swarm = { node: new Map(), service: new Map(), task: new Map(), network: new Map(), event: new Map(), usage: new Map() };

/**
 * How the stream is, "opening", "live", "lost" or "refused", and the role of who looks. `trouble` says why no leader
 * confirms the rows. `knownAt` is when they were last confirmed, or 0 if there have never been any.
 */
export const link = { state: "opening", trouble: /** @type {{message?: string, hint?: string} | null} */ (null), knownAt: 0, role: null, stack: /** @type {string | null} */ (null) };

/** Whether the rows are the swarm's state now. Otherwise nothing may be shown as healthy, empty or absent. */
export const isFresh = () => link.state === "live" && !link.trouble && link.knownAt > 0;

/** The stream has a heartbeat every second, and a tab that polls pauses for 1.5 s. */
const SILENCE_MAX_MS = 4000;
/** A connection that is silent for this long may never report its end. */
const RECONNECT_MS = 15000;

const ROLES = ["viewer", "config", "operator", "admin"];

/** Whether who looks may do what takes that role. Managers decide; the page offers nothing in vain. */
export const may = (role) => ROLES.indexOf(link.role) >= ROLES.indexOf(role);

let close;

/** Opens the stream; `changed` is called after whatever it brings. */
export function connect(changed) {
  let [silence, reconnection, isComplete] = [0, 0, false];
  /** @param {string} state */
  const become = (state) => {
    if (state === "refused") close();
    if (link.state === state) return;
    link.state = state;
    changed();
  };
  /** @param {boolean} isCurrent */
  const heard = (isCurrent) => {
    clearTimeout(reconnection);
    reconnection = setTimeout(() => document.hidden || connect(changed), RECONNECT_MS);
    if (!isCurrent) return;
    clearTimeout(silence);
    silence = setTimeout(become, SILENCE_MAX_MS, "lost");
    if (isComplete && !link.trouble) link.knownAt = Date.now();
    become("live");
  };
  close?.();
  const unsubscribe = subscribe("/api/live", {
    event(type, data, { isFirst }) {
      if (type === "over") return become("refused");
      const rows = JSON.parse(data);
      if (isFirst) [link.trouble, isComplete] = [null, false];
      // Without a leader, a response begins with no rows, and the last known ones stay until it has any.
      if (!isComplete && rows.swarm) {
        for (const known of Object.values(swarm)) known.clear();
        [link.knownAt, isComplete] = [Date.now(), true];
      }
      for (const [key, row] of Object.entries(rows)) take(key, row);
      heard(true);
      changed();
    },
    heard: (isCurrent) => link.state === "refused" || heard(isCurrent),
    failed: (status) => become(status === 401 ? "refused" : "lost"),
  });
  close = () => {
    unsubscribe();
    [silence, reconnection].forEach(clearTimeout);
  };
  silence = setTimeout(become, SILENCE_MAX_MS, "lost");
  heard(false);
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
