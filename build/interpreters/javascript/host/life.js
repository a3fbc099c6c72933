// The life of a program: SIGTERM, and its exit when no work is left.

import { departure, keepRunning, stopping } from "skep:interpreter/process@0.1.0";

import { idle, isBusy, nextTurn } from "./timers.js";

/** @type {Map<number, () => void>} for each open request, what to call if its client leaves */
export const departures = new Map();

/** @param {() => void} byDefault called if the program has no listener */
export function watchStop(byDefault) {
  stopping()
    .then(() => process.emit("SIGTERM", "SIGTERM") || byDefault())
    .catch(reportError);
}

/** @returns {Promise<never>} */
export async function exitWhenIdle() {
  do {
    await idle();
    process.emit("beforeExit", Number(process.exitCode ?? 0));
    await nextTurn();
  } while (isBusy());
  process.exit();
}

async function watchDepartures() {
  for (;;) departures.get(Number(await departure()))?.();
}

/**
 * Asks the host to keep this instance as the task's only one.
 * @param {() => void} stop called at SIGTERM if the program has no listener
 * @returns {boolean} false if the service gives each request its own instance
 */
export function becomeProcess(stop) {
  if (!keepRunning(1, false, null)) return false;
  watchStop(stop);
  watchDepartures().catch(reportError);
  exitWhenIdle().catch(reportError);
  return true;
}
