// What nodes and services used in each minute of the last hour.

import { h } from "../dom.js";
import { swarm } from "../swarm.js";
import { bytes } from "../words.js";

const MINUTE_MS = 60_000;
const MINUTES = 60;
/** Thousandths of a CPU: less is drawn low, so that an idle service looks idle. */
const CPU_LEAST = 50;

/** The last 60 minutes, the oldest first; nothing for those of which nobody told. */
function minutes() {
  const last = Math.max(...[...swarm.usage.keys()].map(Number));
  return Array.from({ length: MINUTES }, (_, at) => swarm.usage.get(String(last - (MINUTES - 1 - at) * MINUTE_MS)));
}

/** The CPU and memory that each node and service used in the last minute, by ID. */
export const lastMinute = () => minutes().at(-1)?.of ?? {};

/** Thousandths of a CPU. */
export const percent = (cpu) => `${(cpu / 10).toFixed(1)} %`;

/** CPU, memory and requests of a node or a service, from its first minute on; nothing before that. */
export function lastHour(id) {
  const all = minutes();
  const first = all.findIndex((minute) => minute?.of[id]);
  if (first < 0) return null;
  // An object without a report used nothing.
  const used = all.slice(first).map((minute) => minute?.of[id] ?? [0, 0, 0, 0]);
  const of = (what) => used.map((minute) => minute[what]);
  return h("section", { key: "hour", class: "hour", "aria-label": "The last hour" },
    graph("CPU", of(0), percent, CPU_LEAST),
    graph("Memory", of(1), bytes, 1),
    graph("Requests", of(2), (count) => `${count.toLocaleString("en")} / min`, 1, of(3)));
}

/** A line for each minute's value, and red below it what of that failed. */
function graph(name, values, say, least, bad = []) {
  const most = Math.max(least, ...values);
  const start = MINUTES - values.length;
  const top = (value) => (100 - (95 * value) / most).toFixed(1);
  const area = (each) => `M${start} 100${each.map((value, at) => `V${top(value)}H${start + at + 1}`).join("")}V100`;
  const [now, peak] = [say(values.at(-1)), say(Math.max(...values))];
  const failures = bad.reduce((sum, count) => sum + count, 0);
  return h("div", { key: name, class: "card" },
    h("h2", null, name),
    h("p", null, h("strong", null, now), h("span", { class: "soft" }, ` peak ${peak}`), failures > 0 && h("span", { class: "bad" }, ` · ${failures.toLocaleString("en")} failed`)),
    h("svg", { viewBox: `0 0 ${MINUTES} 100`, preserveAspectRatio: "none", role: "img", "aria-label": `${name} in the last hour: ${now} now, ${peak} at most` },
      h("path", { d: area(values) }),
      failures > 0 && h("path", { d: area(bad), class: "failures" })),
    h("p", { class: "heading soft", "aria-hidden": true }, h("span", null, "1 h ago"), h("span", null, "now")));
}

/** How often services called each other in the last hour: `[from, to, count]`, those that talk most first. */
export function calls() {
  const sums = new Map();
  for (const minute of swarm.usage.values())
    for (const [pair, count] of Object.entries(minute.calls)) sums.set(pair, (sums.get(pair) ?? 0) + count);
  return [...sums].map(([pair, count]) => [...pair.split(" "), count]).sort((a, b) => b[2] - a[2]);
}
