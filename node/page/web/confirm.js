// Asks before an action that cannot be undone.

import { h, render } from "./dom.js";

/**
 * Shows a modal question. Cancel has the focus, so Enter alone destroys nothing.
 * @param {{title: string, text: string, action: string}} question
 * @returns {Promise<boolean>}
 */
export function confirmed({ title, text, action }) {
  const dialog = document.createElement("dialog");
  dialog.setAttribute("aria-labelledby", "question");
  dialog.setAttribute("aria-describedby", "consequence");
  render(dialog,
    h("h2", { id: "question" }, title),
    h("p", { id: "consequence" }, text),
    h("p", { class: "actions" },
      h("button", { type: "button", class: "quiet", autofocus: true, onclick: () => dialog.close() }, "Cancel"),
      h("button", { type: "button", class: "danger", onclick: () => dialog.close("yes") }, action)));
  // Escape closes only the dialog, and not the view behind it.
  dialog.onkeydown = (event) => event.stopPropagation();
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    };
  });
}
