// Data that is not in the live stream. It is fetched again for as long as a view reads it.

import { api } from "./session.js";

/**
 * @template T
 * @typedef {{value: T | null, error: string | null}} Polled
 */

/** @type {Map<string, Polled<any> & {fresh: boolean}>} */
const cache = new Map();

/**
 * The last response from `path`.
 * @param {string} path
 * @param {() => void} changed Renders again.
 * @param {number} [intervalMs]
 * @returns {Polled<any>}
 */
export function poll(path, changed, intervalMs = 3000) {
  const entry = cache.get(path) ?? { value: null, error: null, fresh: false };
  cache.set(path, entry);
  if (!entry.fresh) {
    entry.fresh = true;
    get(path)
      .then((value) => Object.assign(entry, { value, error: null }), (error) => (entry.error = error.message))
      .then(() => {
        changed();
        setTimeout(() => {
          entry.fresh = false;
          changed();
        }, intervalMs);
      });
  }
  return entry;
}

/**
 * @param {string} path
 * @returns {Promise<any>}
 */
export async function get(path) {
  const response = await fetch(api(path)).catch(() => null);
  const body = await response?.json().catch(() => null);
  if (!response?.ok) throw new Error(body?.message ?? "the manager is not responding");
  return body;
}
