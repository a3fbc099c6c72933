// The errors of the visitors' apps, as their editors show them.

import { Faults } from "../editor/faults.js";
import { api } from "../session.js";
import { events } from "../stream.js";

/** @import { Fault, Task } from "../editor/faults.js" */

/** The pause between two rounds, each of which reads one log at a time. */
const PAUSE_MS = 5000;
/** A node that does not respond must not hold up the other logs. */
const TIMEOUT_MS = 3000;

const faults = new Faults();
/** @type {Map<string, {position: string, isComplete: boolean}>} What was read of each task's log. */
const logs = new Map();
let isReading = false;

/** @param {Task[]} tasks */
const lastFailed = (tasks) => tasks.filter((task) => task.state === "failed").sort((a, b) => a.at - b.at).slice(-1);

/** Keeps reading the logs that matter. @param {Task[][]} services The tasks of each. @param {() => void} changed */
export async function followLogs(services, changed) {
  const tasks = services.flatMap((tasks) => [...lastFailed(tasks), ...tasks.filter((task) => task.state === "running" && !task.old)]);
  if (isReading || tasks.length === 0 || document.hidden) return;
  isReading = true;
  const existing = new Set(services.flat().map(({ id }) => id));
  for (const task of logs.keys()) if (!existing.has(task)) logs.delete(task);
  faults.retain((task) => existing.has(task));
  // The next round continues where a failed read stopped.
  for (const task of tasks) await read(task).catch(() => {});
  setTimeout(() => (isReading = false), PAUSE_MS);
  changed();
}

/** The first recent error of a running version. @param {Task[]} tasks @param {number} since @returns {Fault | undefined} */
export const faultOf = (tasks, since) => faults.of(withLogs(tasks), since)[0];

/** The cause behind the error that the managers report for a service. @param {Task[]} tasks @param {string} error */
export const causeOf = (tasks, error) => lastFailed(withLogs(tasks).filter(({ err }) => err === error)).map((task) => faults.endOf(task).message)[0] ?? error;

/** An app that crashes again keeps its last cause until the new log is read. @param {Task[]} tasks */
const withLogs = (tasks) => tasks.filter(({ id, state }) => state !== "failed" || logs.get(id)?.isComplete);

/** Reads the lines that are new. @param {Task} task */
async function read({ id: task, state }) {
  const log = logs.get(task) ?? { position: "", isComplete: false };
  if (log.isComplete) return;
  logs.set(task, log);
  /** @type {RequestInit} */
  const request = { signal: AbortSignal.timeout(TIMEOUT_MS), headers: log.position ? { "last-event-id": log.position } : {} };
  const response = await api(`/api/logs?task=${task}&poll=true`, request);
  for await (const { id, event, data } of response.ok && response.body ? events(response.body) : []) {
    log.isComplete = event === "end" && state === "failed";
    if (event) continue;
    for (const line of JSON.parse(data).lines) faults.read(line);
    log.position = id ?? log.position;
  }
}
