// The list of files, and the actions on one.

import { confirmed } from "../confirm.js";
import { h, render } from "../dom.js";

/** @import { Draft } from "./draft.js" */
/** @typedef {{draft: Draft, path: string, mayEdit: boolean, open: (path: string) => void}} Files */

/** @param {Files} files @param {(chosen: File[]) => void} upload */
export function fileList({ draft, path: current, mayEdit, open }, upload) {
  const changes = draft.changes();
  const create = () => askName(draft, "New file", "", (path) => {
    draft.write(path, "");
    open(path);
  });
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => {
    upload(Array.from(target.files ?? []));
    target.value = "";
  };
  return h("section", { key: "files", class: "files", "aria-label": "Files" },
    h("ul", null, draft.paths().map((path) => h("li", { key: path },
      h("button", { type: "button", title: path, "aria-current": path === current, onclick: () => open(path) },
        h(changes.get(path) === null ? "s" : "span", null, path),
        changes.has(path) && h("span", { class: "changed", role: "img", "aria-label": "changed" }))))),
    mayEdit && h("button", { type: "button", class: "new", onclick: create }, "+ New file"),
    mayEdit && h("label", { class: "new" }, "↑ Upload", h("input", { type: "file", class: "unseen", multiple: true, onchange })));
}

/** @param {Files} files @param {(next: string) => Promise<boolean>} renamed */
export function fileActions({ draft, path, mayEdit, open }, renamed) {
  const change = draft.changes().get(path);
  /** @param {string} action @param {() => void} apply */
  const discarding = (action, apply) => button(action, async () => {
    if (change && !(await confirmed({ title: `${action} ${path}?`, text: "Your unsaved changes to it are lost.", action }))) return;
    apply();
    open(path);
  });
  const rename = () => askName(draft, "Rename", path, async (next) => (await renamed(next)) && open(next));
  return mayEdit && path && [
    change !== undefined && draft.deployed.has(path) && discarding("Revert", () => draft.discard(path)),
    change !== null && button("Rename", rename),
    change !== null && discarding("Delete", () => draft.write(path, null)),
  ];
}

/** @param {string} text @param {() => unknown} onclick */
export const button = (text, onclick) => h("button", { key: text, type: "button", class: "quiet", onclick }, text);

/** The manager checks the other rules. @param {Draft} draft @param {string} path */
function faultOf(draft, path) {
  if (path.split("/").some((name) => /^\.{0,2}$|\\/.test(name))) return "Use a relative name, such as pages/about.html.";
  return draft.paths().includes(path) && draft.changes().get(path) !== null ? "This file already exists." : "";
}

/** @param {Draft} draft @param {string} title @param {string} value @param {(path: string) => void} chosen */
function askName(draft, title, value, chosen) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const input = dialog.getElementsByTagName("input")[0];
    input.setCustomValidity(faultOf(draft, input.value.trim()));
    input.oninput = () => input.setCustomValidity("");
    if (!input.reportValidity()) return;
    dialog.close();
    chosen(input.value.trim());
  };
  render(dialog, h("form", { class: "naming", onsubmit },
    h("h2", null, title),
    h("label", null, "File name", h("input", { value, placeholder: "pages/about.html", maxlength: 255, autocapitalize: "none", spellcheck: "false" })),
    h("p", { class: "actions" }, button("Cancel", () => dialog.close()), h("button", null, value ? "Rename" : "Create"))));
  dialog.ariaLabel = title;
  dialog.onclose = () => dialog.remove();
  dialog.showModal();
}
