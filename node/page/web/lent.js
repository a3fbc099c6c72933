// The APIs that the host lends to a visitor: what is left of their budgets, and how to call them.

import { copyable } from "./account.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";

/**
 * @typedef {object} Lent
 * @property {string} name
 * @property {string[]} allow
 * @property {number} budget
 * @property {number} left
 * @property {boolean} limitedByTotal
 * @property {string | null} variable The variable that chooses the model.
 * @property {string} page The path of the example's page in a starter.
 * @property {Record<string, {call: string, page: string} | undefined>} examples By the kind of the sources.
 * @typedef {{kind: string, file: string, text: string}} MainFile
 */

/** The app spends the budget, and the host can lend a key at any time. */
const REFRESH_MS = 5000;

/** @param {string | null | undefined} stack @param {() => void} changed @returns {Lent[]} */
export const lentTo = (stack, changed) => (stack && poll(`/api/visitors/upstreams?${new URLSearchParams({ stack })}`, changed, REFRESH_MS).value) || [];

/** The file with the app's entry point. @param {{kind: string, entry: string}} sources @param {string[]} paths */
export function mainFile({ kind, entry }, paths) {
  const name = kind === "python" ? `${entry.split(":")[0].replaceAll(".", "/")}.py` : entry || "index.html";
  return paths.includes(name) ? name : (paths.find((path) => path.endsWith(`/${name}`)) ?? paths[0] ?? "");
}

/** @param {Lent} lent */
export function budget({ budget, left, limitedByTotal }) {
  const text = left === 0 ? `${limitedByTotal ? "The class's" : "Your"} budget is spent. Ask your host to raise it.`
    : limitedByTotal ? `${left} left of the requests that the class shares` : `${left} of ${budget} requests left`;
  return h("span", { class: "budget", "data-spent": left === 0 }, text);
}

/**
 * The code to append to the main file. Only a starter has the table that its page needs.
 * @param {Lent} lent
 * @param {MainFile} main
 */
export function exampleFor({ examples }, { kind, text }) {
  const example = examples[kind];
  const hasPage = /^(const )?PAGES = \{/m.test(text);
  return example && { hasPage, code: example.call + (hasPage ? example.page : "") };
}

/** @param {Lent} lent @param {MainFile} main */
export function usage(lent, main) {
  const example = exampleFor(lent, main);
  return [
    h("p", null, "Skep adds the key to each request. Only your app's server can reach this address, and a page's script cannot.",
      lent.allow.length > 0 && [" It allows ", h("code", null, lent.allow.join(", ")), "."]),
    !example ? h("p", null, "A static site has no server, so it cannot call this API.") : [
      h("p", null, "Add this to the end of ", h("code", null, main.file), example.hasPage && [", save, and open ", h("code", null, lent.page)], ".",
        lent.variable && [" For another model, change its name in the code, or set the variable ", h("code", null, lent.variable), "."]),
      copyable(example.code, `example for ${lent.name}`),
    ],
  ];
}
