// The history of a stack: each revision, the settings that it changed, and the rollback to it.

import { changeButton } from "../confirm.js";
import { h } from "../dom.js";
import { badge, section, time } from "../parts.js";
import { poll } from "../poll.js";
import { may } from "../swarm.js";
import { table } from "../table.js";

/**
 * @typedef {{service: string, setting: string, before: string | null, after: string | null}} Difference
 * @typedef {object} Revision
 * @property {string} id
 * @property {number} at
 * @property {string} author
 * @property {string} commit
 * @property {string} message
 * @property {string[]} changed
 * @property {Difference[]} differences
 * @property {number} omitted
 * @property {string} refusal
 * @property {boolean} failed
 */

/**
 * @param {string} stack
 * @param {() => void} changed
 */
export function revisions(stack, changed) {
  /** @type {import("../poll.js").Polled<Revision[]>} */
  const { value } = poll(`/api/revisions?stack=${encodeURIComponent(stack)}`, changed, 10000);
  if (!value?.length) return null;
  return section("History", table({
    id: `revisions ${stack}`, label: "Revisions", rows: value, key: ({ at, id }) => `${at} ${id}`, empty: null,
    columns: [
      {
        title: "Revision", text: ({ id, message, commit }) => `${id} ${message} ${commit}`,
        cell: ({ id, message, commit }) => [message || id, h("small", null, [message && id, commit && `commit ${commit.replace(/^(\w{8})\w*/, "$1")}`].filter(Boolean).join(" · "))],
      },
      { title: "Changes", text: (row) => row.changed.join(" "), cell: changes },
      { title: "Author", wide: true, value: (row) => row.author, cell: (row) => row.author },
      { title: "Deployed", kind: "time", wide: true, value: (row) => row.at, cell: (row) => time(row.at) },
      {
        title: "Actions", kind: "actions",
        cell: (row) => (row.failed ? badge("bad", "failed") : row === value[0] ? badge("good", "current") : row.refusal === "" && row.id !== value[0].id && may("operator") && rollBack(stack, row.id)),
      },
    ],
  }, changed));
}

/** @param {Revision} revision */
function changes({ changed, differences, omitted, refusal }) {
  return [
    h("details", null,
      h("summary", null, `Changes to ${changed.join(", ")}`),
      differences.map(difference),
      omitted > 0 && h("p", null, `and ${omitted} more`)),
    refusal !== "" && h("small", { class: "bad" }, `It cannot be restored: ${refusal}`),
  ];
}

/**
 * @param {string} stack
 * @param {string} id
 */
function rollBack(stack, id) {
  return changeButton("Roll back", { act: "rollback-stack", stack, revision: id }, { title: `Roll ${stack} back to ${id}?`, name: `Roll back to ${id}` });
}

/** @param {Difference} difference */
function difference({ service, setting, before, after }) {
  /** @param {string} value */
  const short = (value) => value.replace(/(@sha256:\w{12})\w+$/, "$1");
  return h("p", null, `${service} ${setting}: `,
    before !== null && h("del", null, short(before)), " ", after !== null && h("ins", null, short(after)));
}
