// What the rows mean, in words: whether a service is well, and why it is not.

import { swarm } from "./swarm.js";

/** `5 s ago`, by this machine's clock. */
export function ago(at) {
  const seconds = Math.max(0, Math.round((Date.now() - at) / 1000));
  if (seconds < 5) return "just now";
  if (seconds < 90) return `${seconds} s ago`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min ago`;
  if (seconds < 129600) return `${Math.round(seconds / 3600)} h ago`;
  return `${Math.round(seconds / 86400)} days ago`;
}

/** `9.9 MiB` or `256 MiB`: only a number below ten has a decimal. */
export function bytes(count) {
  const steps = ["B", "KiB", "MiB", "GiB", "TiB"];
  let step = 0;
  for (; Math.round(count) >= 1024 && step < steps.length - 1; step++) count /= 1024;
  return `${Number(count.toFixed(count < 10 ? 1 : 0))} ${steps[step]}`;
}

/** `9.9 of 256 MiB`, or `40 KiB of 256 MiB` if the units differ. */
export function share(used, limit) {
  const [part, whole] = [bytes(used), bytes(limit)];
  const [number, unit] = part.split(" ");
  return `${used === 0 || whole.endsWith(` ${unit}`) ? number : part} of ${whole}`;
}

/** A name as one word of a shell command. Nodes and labels can have names with any character. */
export const quoted = (name) => (/^[\w@%+=:,./-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`);

export const plural = (count, word) => `${count.toLocaleString("en")} ${word}${count === 1 ? "" : "s"}`;

/** A task's error without the words that every such error begins with. */
export const cause = (error) => error.replace(/^task: (the app failed to load: )?/, "");

/** The image without its digest. */
export const image = (name) => name.replace(/@sha256:.*/, "");

/** The colour of a service, which the manager chose, or one for anything else. */
export function hue(id) {
  const chosen = swarm.service.get(id)?.hue;
  if (chosen !== undefined) return chosen;
  let sum = 0;
  for (const letter of id) sum = (sum * 31 + letter.charCodeAt(0)) % 3600;
  return (sum * 137.5) % 360;
}

/** `web.1`, as the terminal has it; of a global service its node's name. */
export function taskName(task) {
  const service = swarm.service.get(task.service)?.name ?? "?";
  return `${service}.${task.slot ?? swarm.node.get(task.node)?.name ?? "?"}`;
}

const ENDED = new Set(["complete", "shutdown", "failed", "rejected", "remove", "orphaned"]);

/** How a task is: "running", "starting", "stopping", "waiting", "failed" or "ended". */
export function taskIs(task) {
  if (task.state === "failed" || task.state === "rejected") return "failed";
  if (ENDED.has(task.state)) return "ended";
  if (ENDED.has(task.want) && task.want !== "complete") return "stopping";
  if (task.state === "running") return "running";
  return task.state === "new" || task.state === "pending" ? "waiting" : "starting";
}

/** Whether a task is there now, or was. */
export const isThere = (task) => !["failed", "ended"].includes(taskIs(task));

/** Whether it was made from what its service was before. */
export const isOld = (task) => task.old;

const isJob = (service) => service.mode.endsWith("job");

/** How far a service is: `2 of 3 running`. */
export function count(service) {
  if (service.finished > 0 && service.done === 0) return `${service.finished} of ${service.wanted} exited with status 0`;
  return `${service.done} of ${service.wanted} ${isJob(service) ? "completed" : "running"}`;
}

export const isCompiling = (task) => task.state === "preparing" && task.compiling && !ENDED.has(task.want);

/** The managers' verdict on a service, in a word for colours and in one for people, and what there is to say about it. */
export function health(service, tasks = []) {
  const { is, word, causes } = service.verdict;
  if (is === "good") return { is, word, why: [] };
  if (is === "busy" && tasks.some(isCompiling)) {
    return { is, word, why: [], note: "A component is compiled before its first start on a node. A large one can take a minute; later starts are fast." };
  }
  const said = tasks.filter((task) => task.err && (taskIs(task) === "waiting" || (is === "bad" && taskIs(task) === "running"))).map((task) => task.err);
  const why = [...new Set([...said, ...service.why])];
  // A slot can return to its old version, and the failure still explains the pause.
  const hasPaused = (task) => service.update?.state.endsWith("paused") && task.at >= service.update.at;
  const failed = tasks.filter((task) => taskIs(task) === "failed" && task.err && (!isOld(task) || hasPaused(task)));
  const last = failed.sort((a, b) => b.at - a.at)[0];
  const isShort = service.done + service.finished < service.wanted;
  if (last && (isShort || hasPaused(last))) why.unshift(`${taskName(last)} failed ${ago(last.at)}: ${cause(last.err)}`);
  const note = service.finished > 0 && service.repeats ? "Its restart policy starts it again. To run it once, set the restart condition to on-failure." : null;
  return { is, word, why: isShort && why.length > 0 ? why : [...why, ...causes], note };
}

/** The whole swarm in a sentence, and how bad that is. */
export function verdict(services, nodes) {
  const names = (list) => list.map((each) => each.name).join(", ");
  const down = nodes.filter((node) => node.state === "down");
  const bad = services.filter((service) => service.health.is === "bad");
  const busy = services.filter((service) => service.health.is === "busy");
  if (bad.length > 3) return ["bad", `${bad.length} of ${services.length} services have problems`];
  if (bad.length > 0) return ["bad", `${names(bad)} ${bad.length === 1 ? "has" : "have"} problems`];
  if (down.length > 0) return ["bad", `${names(down)} ${down.length === 1 ? "is" : "are"} down`];
  if (busy.length > 2) return ["busy", `${busy.length} services are changing`];
  if (busy.length > 0) return ["busy", busy.map((each) => `${each.name} is ${each.health.word}`).join(", ")];
  if (services.length === 0) return ["good", "Your swarm is ready"];
  if (services.some((service) => service.health.word === "finished")) return ["good", "Everything is running or finished"];
  return ["good", "Everything is running"];
}

const UPDATES = {
  updating: "started to update",
  paused: "paused its update",
  completed: "finished its update",
  rollback_started: "started to roll back",
  rollback_paused: "paused its rollback",
  rollback_completed: "returned to its last good version",
};

/** An event as a sentence: what it is about, and what happened. */
export function told(event) {
  const { kind, action, name, changed, error } = event;
  if (kind === "container") {
    const short = (name ?? "").split(".").slice(0, -1).join(".");
    const task = short.replace(/\.([0-9a-z]{25})$/, (_, id) => `.${swarm.node.get(id)?.name ?? id}`);
    const node = swarm.node.get(event.node)?.name;
    const on = node ? ` on ${node}` : "";
    const words = { create: `was scheduled${on}`, start: `started${on}`, kill: "was killed", destroy: "was removed" };
    if (action === "die") return [task, error ? `failed: ${cause(error)}` : "exited"];
    return [task, words[action] ?? action];
  }
  if (kind === "certificate") {
    return [`certificate of ${name}`, { issue: "was issued", renew: "was renewed" }[action] ?? `failed: ${error}`];
  }
  if (action === "warning") return [name, error];
  const parts = Object.keys(changed).filter((key) => key.endsWith(".new")).map((key) => {
    const what = key.slice(0, -4);
    const [old, now] = [changed[`${what}.old`], changed[key]].map((value) => image(value ?? ""));
    if (what === "updatestate") return UPDATES[now];
    if (what === "state") return `is ${now}`;
    if (what === "asleep") return now === "true" ? "was scaled to zero" : "woke up";
    if (what === "replicas") return `was scaled from ${old} to ${now}`;
    if (what === "image") return now.endsWith(":edited") ? "got a saved version" : old === now ? `got a new ${now}` : `changed its image from ${old} to ${now}`;
    return old ? `changed its ${what} from ${old} to ${now}` : `got the ${what} ${now}`;
  }).filter(Boolean);
  const words = { create: "was created", remove: "was removed", update: "was updated" };
  const what = kind === "service" || kind === "node" ? "" : `${kind} `;
  return [name ? `${what}${name}` : `a ${kind}`, parts.length ? parts.join(" and ") : (words[action] ?? action)];
}
