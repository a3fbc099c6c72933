// Asks before an action that cannot be undone.

import { post } from "./ask.js";
import { h, render } from "./dom.js";

/**
 * Shows a modal question. Cancel has the focus, so Enter alone destroys nothing.
 * @param {{title: string, text: string, action: string, items?: string[], instead?: {label: string, run: () => void}}} question
 *   `items` are listed below the text. `instead` is a milder action, which counts as a refusal of this one.
 * @returns {Promise<boolean>}
 */
export function confirmed({ title, text, action, items = [], instead }) {
  const dialog = document.createElement("dialog");
  dialog.setAttribute("aria-labelledby", "question");
  dialog.setAttribute("aria-describedby", "consequence");
  render(dialog,
    h("h2", { id: "question" }, title),
    h("p", { id: "consequence" }, text),
    items.length > 0 && h("ul", { tabindex: 0, "aria-label": "Effects" }, items.map((item) => h("li", null, item))),
    h("p", { class: "actions" },
      h("button", { type: "button", class: "quiet", autofocus: true, onclick: () => dialog.close() }, "Cancel"),
      instead && h("button", { type: "button", onclick: () => dialog.close("instead") }, instead.label),
      h("button", { type: "button", class: "danger", onclick: () => dialog.close("yes") }, action)));
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      if (dialog.returnValue === "instead") instead?.run();
      resolve(dialog.returnValue === "yes");
    };
  });
}

/**
 * Posts an action. If it would give anything up, the user first has to confirm that list.
 * @param {object} act
 * @returns {Promise<{warnings: string[]}>}
 */
export async function confirmedAct(act) {
  const first = await post("/api/act?ask=true", act);
  if (!first.losses) return first;
  const question = { title: "Make this change?", text: "Nothing has changed yet.", action: "Continue", items: first.losses };
  if (!(await confirmed(question))) throw new Error("Nothing was changed.");
  const { warnings } = await post("/api/act", act);
  return { warnings: warnings.filter((/** @type {string} */ line) => !first.losses.includes(line)) };
}
