// What `Headers` and `FormData` share: an ordered list of names and values.

export const LIST = Symbol("list");

export class Pairs {
  /** @type {[string, any][]} */
  [LIST] = [];

  /** @returns {IterableIterator<[string, any]>} */
  *entries() {
    for (const [name, value] of this[LIST]) yield [name, value];
  }
  *keys() {
    for (const [name] of this.entries()) yield name;
  }
  *values() {
    for (const [, value] of this.entries()) yield value;
  }
  [Symbol.iterator]() {
    return this.entries();
  }
  [Symbol.for("nodejs.util.inspect.custom")]() {
    return [...this];
  }

  /** @param {Function} callback @param {unknown} [receiver] */
  forEach(callback, receiver) {
    for (const [name, value] of this.entries()) callback.call(receiver, value, name, this);
  }
}

/** @param {Pairs} pairs @param {string} name */
export const valuesOf = (pairs, name) =>
  pairs[LIST].filter((pair) => pair[0] === name).map((pair) => pair[1]);

/** @param {Pairs} pairs @param {string} name */
export function remove(pairs, name) {
  pairs[LIST] = pairs[LIST].filter((pair) => pair[0] !== name);
}

/**
 * Replaces the first pair of this name, and removes the others.
 * @param {Pairs} pairs
 * @param {[string, any]} pair
 */
export function replace(pairs, pair) {
  const list = pairs[LIST];
  const name = pair[0];
  let first = 0;
  while (first < list.length && list[first][0] !== name) first++;
  if (first === list.length) return void list.push(pair);
  remove(pairs, name);
  pairs[LIST].splice(first, 0, pair);
}
