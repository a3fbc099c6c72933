// `Headers` of the Fetch standard.

import { isHeaderValue } from "skep:bytes";

import { LIST, Pairs, remove, replace, valuesOf } from "./pairs.js";

export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
const VALUE = /^[^\0\r\n\u0100-\uffff]*$/;
/** Clients can choose names, so both their number and their length are bounded. */
const [NAMES_MAX, NAME_LENGTH_MAX] = [256, 64];
/** @type {Map<unknown, string>} valid names that were used recently, and their lowercase forms */
export const knownNames = new Map();

/** @param {unknown} name */
export function headerName(name) {
  const known = knownNames.get(name);
  if (known) return known;
  const text = `${name}`;
  if (!TOKEN.test(text)) throw new TypeError(`"${text}" is not a valid header name`);
  const lowercase = text.toLowerCase();
  if (knownNames.size === NAMES_MAX) knownNames.clear();
  if (text.length <= NAME_LENGTH_MAX) knownNames.set(text, lowercase);
  return lowercase;
}

/** @param {unknown} value */
export function headerValue(value) {
  let text = `${value}`;
  if (text.trim() !== text) text = text.replace(/^[ \t\r\n]+|[ \t\r\n]+$/g, "");
  if (isHeaderValue(text) || VALUE.test(text)) return text;
  throw new TypeError(
    `${JSON.stringify(text)} is not a valid header value: use one line of Latin-1`,
  );
}

export class Headers extends Pairs {
  /** @param {any} [init] */
  constructor(init) {
    super();
    if (init === undefined) return;
    if (Object(init) !== init) throw new TypeError("headers must be an object or a list of pairs");
    if (init[LIST]) {
      this[LIST] = init[LIST].slice();
      return;
    }
    if (!init[Symbol.iterator]) {
      const keys = Object.keys(init);
      for (let at = 0; at < keys.length; at++) this.append(keys[at], init[keys[at]]);
      return;
    }
    for (const pair of init) {
      if (pair.length !== 2) throw new TypeError("a header must be a pair of a name and a value");
      this.append(pair[0], pair[1]);
    }
  }

  /** @param {string} name @param {unknown} value */
  append(name, value) {
    this[LIST].push([headerName(name), headerValue(value)]);
  }
  /** @param {string} name @param {unknown} value */
  set(name, value) {
    replace(this, [headerName(name), headerValue(value)]);
  }
  /** @param {string} name */
  delete(name) {
    remove(this, headerName(name));
  }
  /** @param {string} name */
  has(name) {
    return this.get(name) !== null;
  }

  /** @param {string} name */
  get(name) {
    const key = headerName(name);
    const list = this[LIST];
    /** @type {string | null} */
    let value = null;
    for (let at = 0; at < list.length; at++) {
      if (list[at][0] !== key) continue;
      value = value === null ? list[at][1] : value + (key === "cookie" ? "; " : ", ") + list[at][1];
    }
    return value;
  }

  getSetCookie() {
    return valuesOf(this, "set-cookie");
  }

  /** @returns {IterableIterator<[string, any]>} */
  *entries() {
    const sorted = this[LIST].map((pair) => pair[0]).sort();
    for (let at = 0; at < sorted.length; at++) {
      const name = sorted[at];
      if (at > 0 && name === sorted[at - 1]) continue;
      // The loop's body may have deleted it.
      const value = this.get(name);
      if (value !== null && name !== "set-cookie") yield [name, value];
      else if (value !== null) for (const cookie of this.getSetCookie()) yield [name, cookie];
    }
  }

  get [Symbol.toStringTag]() {
    return "Headers";
  }
}

/** @param {[string, string][]} list which the host has validated */
export const headersOf = (list) => new Headers({ [LIST]: list });
