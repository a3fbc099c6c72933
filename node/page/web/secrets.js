// Creates a secret. Its content is only in the form's fields, which are cleared afterwards.

import { post, say } from "./ask.js";
import { h } from "./dom.js";
import { link, may } from "./swarm.js";

const TEXT = { autocomplete: "off", autocapitalize: "none", spellcheck: "false" };

let error = "";

/** @param {() => void} changed */
export function newSecret(changed) {
  // A credential of one stack may create only names with its prefix.
  const prefix = link.stack ? `${link.stack}_` : "";
  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    const form = event.target;
    const data = new FormData(form);
    const name = String(data.get("name")).trim();
    const file = /** @type {File} */ (data.get("file"));
    // The field's own value keeps line ends as they were typed.
    const content = file.name ? file : new Blob([form.querySelector("textarea")?.value ?? ""]);
    try {
      if (content.size === 0) throw new Error("the secret is empty – type its content, or choose a file");
      const { warnings } = await post(`/api/secrets?name=${encodeURIComponent(name)}`, content);
      error = "";
      form.reset();
      say([`Created secret ${name}. To give it to a service, edit that service's settings.`, ...warnings].join("\n"));
    } catch (refusal) {
      error = /** @type {Error} */ (refusal).message;
    }
    changed();
  };
  return may("config") && h("details", { key: "new", class: "create" },
    h("summary", null, "Create a secret"),
    h("form", { class: "deploy", onsubmit },
      h("label", null, "Name", h("input", { ...TEXT, name: "name", required: true, defaultValue: prefix })),
      h("label", null, "Content", h("textarea", { ...TEXT, class: "secrets", rows: 2 })),
      h("label", null, "Or a file", h("input", { type: "file", name: "file" })),
      error !== "" && h("p", { class: "why", role: "alert" }, error),
      h("button", null, "Create secret")));
}
