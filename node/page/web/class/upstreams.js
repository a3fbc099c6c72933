// The use of the upstreams that an invitation lends.

import { h } from "../dom.js";

/** @typedef {{name: string, url: string, secret: string, allow: string[], each: number, total: number, used: number, visitors: Record<string, number>}} Lent */

/** The requests of the whole class. @param {Lent[]} lent */
export const classUse = (lent) => lent.length > 0 &&
  h("p", { key: "use", class: "use soft" }, "Requests of the class:", lent.map(({ name, used, total }) => count(name, used, total)));

/** The requests of one visitor. @param {Lent[]} lent @param {string} visitor */
export function visitorUse(lent, visitor) {
  const own = lent.filter(({ visitors }) => Object.hasOwn(visitors, visitor));
  return own.length > 0 && h("span", { class: "use" }, own.map(({ name, visitors, each }) => count(name, visitors[visitor], each)));
}

/** @param {number} used @param {number} limit */
export const requests = (used, limit) => h("span", { class: used < limit ? "" : "spent" }, `${used}/${limit}${used < limit ? "" : ", spent"}`);

/** @param {string} name @param {number} used @param {number} limit */
const count = (name, used, limit) => h("span", { key: name }, `${name} `, requests(used, limit));
