// A time that a user may have to quote.

import { h } from "../dom.js";
import { ago } from "../words.js";

/**
 * `2040-06-30 18:00:05` in this machine's zone.
 * @param {number} at
 */
export function exact(at) {
  const local = new Date(at - new Date(at).getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 19).replace("T", " ");
}

/** @param {number} at */
export const dated = (at) => [
  h("time", { datetime: new Date(at).toISOString() }, exact(at).split(" ").map((part) => h("span", null, part, " "))),
  h("small", null, ago(at)),
];
