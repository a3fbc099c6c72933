// The history of a stack: each revision, the settings that it changed, and the rollback to it.

import { when } from "./account.js";
import { post, say } from "./ask.js";
import { confirmed } from "./confirm.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";
import { may } from "./swarm.js";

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
 */

/**
 * @param {string} stack
 * @param {() => void} changed
 */
export function revisions(stack, changed) {
  /** @type {import("./poll.js").Polled<Revision[]>} */
  const { value } = poll(`/api/revisions?stack=${encodeURIComponent(stack)}`, changed, 10000);
  if (!value?.length) return null;
  return h("section", { key: "history", "aria-labelledby": "history" },
    h("h3", { id: "history" }, "History"),
    h("ul", { class: "things rows", "aria-label": "Revisions" }, value.map((revision) => row(stack, revision, value[0]))));
}

/**
 * @param {string} stack
 * @param {Revision} revision
 * @param {Revision} current
 */
function row(stack, revision, current) {
  const { id, at, author, commit, message, changed, differences, omitted, refusal } = revision;
  const source = commit && `commit ${commit.replace(/^(\w{8})\w*/, "$1")}`;
  const onclick = async () => {
    const text = "Its services get the code and the settings of that revision. Data and secrets stay as they are.";
    try {
      const { warnings: items } = await post("/api/revisions", { stack, revision: id, dry_run: true });
      if (!(await confirmed({ title: `Roll ${stack} back to ${id}?`, text, action: "Roll back", items }))) return;
      const { warnings } = await post("/api/revisions", { stack, revision: id });
      say([`Rolling ${stack} back to ${id}.`, ...warnings].join("\n"));
    } catch (error) {
      say(/** @type {Error} */ (error).message, "bad");
    }
  };
  return h("li", { key: `${at} ${id}` },
    h("p", { class: "heading" }, h("strong", null, message || id), revision === current && h("span", { class: "soft" }, "current")),
    h("p", { class: "soft" }, [message && id, when(at), author && `by ${author}`, source].filter(Boolean).join(" · ")),
    h("details", null,
      h("summary", null, `Changes to ${changed.join(", ")}`),
      differences.map(difference),
      omitted > 0 && h("p", null, `and ${omitted} more`)),
    refusal !== "" && h("p", { class: "why" }, `It cannot be restored: ${refusal}`),
    refusal === "" && id !== current.id && may("operator") && h("p", { class: "actions" },
      h("button", { type: "button", class: "quiet", "aria-label": `Roll back to ${id}`, onclick }, "Roll back")));
}

/** @param {Difference} difference */
function difference({ service, setting, before, after }) {
  /** @param {string} value */
  const short = (value) => value.replace(/(@sha256:\w{12})\w+$/, "$1");
  return h("p", null, `${service} ${setting}: `,
    before !== null && h("del", null, short(before)), " ", after !== null && h("ins", null, short(after)));
}
