// What nodes and services used in each minute of the last hour.

import { h } from "./dom.js";
import { swarm } from "./swarm.js";
import { bytes } from "./words.js";

const MINUTE_MS = 60_000;
const MINUTES = 60;
/** Thousandths of a CPU: less is drawn low, so that an idle service looks idle. */
const CPU_LEAST = 50;

/** The last 60 minutes, the oldest first; nothing for those of which nobody told. */
function minutes() {
  const last = Math.max(...[...swarm.usage.keys()].map(Number));
  return Array.from({ length: MINUTES }, (_, at) => swarm.usage.get(String(last - (MINUTES - 1 - at) * MINUTE_MS)));
}

/** CPU, memory and requests of a node or a service, from its first minute on; nothing before that. */
export function lastHour(id) {
  const all = minutes();
  const first = all.findIndex((minute) => minute?.of[id]);
  if (first < 0) return null;
  // Who is not told of used nothing.
  const used = all.slice(first).map((minute) => minute?.of[id] ?? [0, 0, 0, 0]);
  const of = (what) => used.map((minute) => minute[what]);
  const failures = of(3).reduce((sum, count) => sum + count, 0);
  return h("section", { key: "hour", class: "hour", "aria-labelledby": "hour" },
    h("h3", { id: "hour" }, "The last hour"),
    graph("CPU", of(0), (cpu) => `${(cpu / 10).toFixed(1)} %`, CPU_LEAST),
    graph("Memory", of(1), bytes, 1),
    graph("Requests", of(2), (count) => `${count} / min`, 1, of(3)),
    failures > 0 && h("p", { class: "line" }, `${failures} requests failed`));
}

/** A line for each minute's value, and red below it what of that failed. */
function graph(name, values, say, least, bad) {
  const most = Math.max(least, ...values);
  const start = MINUTES - values.length;
  const area = (each) => `M${start} 100${each.map((value, at) => `L${start + at} ${(100 - (95 * value) / most).toFixed(1)}`).join("")}L${MINUTES - 1} 100`;
  const [now, peak] = [say(values.at(-1)), say(Math.max(...values))];
  return h("div", { key: name }, name, h("strong", null, now),
    h("svg", { viewBox: `0 0 ${MINUTES - 1} 100`, preserveAspectRatio: "none", role: "img", "aria-label": `${name} in the last hour: ${now} now, ${peak} at most` },
      h("path", { d: area(values) }),
      bad?.some(Boolean) && h("path", { d: area(bad), class: "failures" })));
}

/** How often services called each other in the last hour: `[from, to, count]`, those that talk most first. */
export function calls() {
  const sums = new Map();
  for (const minute of swarm.usage.values())
    for (const [pair, count] of Object.entries(minute.calls)) sums.set(pair, (sums.get(pair) ?? 0) + count);
  return [...sums].map(([pair, count]) => [...pair.split(" "), count]).sort((a, b) => b[2] - a[2]);
}
