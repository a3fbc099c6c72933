// The lent APIs below the code, each with a dialog that can add its example to the draft.

import { h, render } from "../dom.js";
import { budget, exampleFor, usage } from "../lent.js";
import { button } from "./files.js";

/**
 * @import { Lent, MainFile } from "../lent.js"
 * @typedef {(code: string, page: string) => void} Add `page` is empty if the code adds none.
 */

/** @param {Lent[]} all @param {() => MainFile} main @param {Add | null} add */
export function lentList(all, main, add) {
  return all.length > 0 && h("ul", { key: "lent", class: "hint lent", "aria-label": "Lent APIs" }, all.map((lent) =>
    h("li", { key: lent.name }, h("code", null, `http://${lent.name}/`), budget(lent),
      h("button", { type: "button", class: "link", "aria-label": `Example for ${lent.name}`, onclick: () => explain(lent, main(), add) }, "Example"))));
}

/** @param {Lent} lent @param {MainFile} main @param {Add | null} add */
function explain(lent, main, add) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  const example = exampleFor(lent, main);
  // JavaScript refuses a second declaration.
  const declaration = example?.code.match(/(def|function) \w+\(/)?.[0];
  const isPresent = Boolean(declaration && main.text.includes(declaration));
  const onclick = () => {
    dialog.close();
    if (example) add?.(example.code, example.hasPage ? lent.page : "");
  };
  render(dialog,
    h("h2", { id: "lent-title" }, `Call http://${lent.name}/`),
    usage(lent, main),
    h("p", { class: "actions" },
      isPresent && h("span", { class: "soft" }, `${main.file} already has it.`),
      button("Close", () => dialog.close()),
      example && add && !isPresent && h("button", { type: "button", onclick }, `Add to ${main.file}`)));
  dialog.className = "example";
  dialog.setAttribute("aria-labelledby", "lent-title");
  // Escape closes only the dialog, and not the view behind it.
  dialog.onkeydown = (event) => event.stopPropagation();
  dialog.onclose = () => dialog.remove();
  dialog.showModal();
}
