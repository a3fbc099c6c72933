// `process.nextTick`. The engine has one queue of jobs, so ticks precede promises only where the
// event loop calls `runTicks`. Elsewhere, a job runs them.

import { captureAll, withCaptured } from "std:async-hooks/context";

/** @type {{callback: Function, args: unknown[], context: unknown}[]} */
let ticks = [];
const enqueue = queueMicrotask;

/** @param {Function} callback @param {unknown[]} args */
export function nextTick(callback, ...args) {
  if (typeof callback !== "function") {
    const error = new TypeError(`process.nextTick needs a function, got ${typeof callback}`);
    throw Object.assign(error, { code: "ERR_INVALID_ARG_TYPE" });
  }
  if (ticks.push({ callback, args, context: captureAll() }) === 1) enqueue(runTicks);
}

/** Call this when the app's code has returned to the event loop. */
export function runTicks() {
  while (ticks.length > 0) {
    const due = ticks;
    ticks = [];
    for (const { callback, args, context } of due) {
      try {
        withCaptured(context, () => callback(...args));
      } catch (error) {
        reportError(error);
      }
    }
  }
}
