// A stack from a compose file: pasted, chosen or dropped; what would change is shown first.

import { post, say } from "./ask.js";
import { base64Of } from "./base64.js";
import { h } from "./dom.js";
import { link } from "./swarm.js";

const SAMPLE = `services:
  web:
    image: web:1.0
    ports: ["8080:80"]
    deploy:
      replicas: 2`;

const form = { stack: "", compose: "", files: {}, told: null, refused: null, busy: false };
let changed = () => {};
/** Counts the changes of the form. A response holds only for the form that was sent. */
let edits = 0;

/** The title and content of `#/deploy`. */
export function deploy(show) {
  changed = show;
  const { stack, compose, files, told, refused, busy } = form;
  const others = Object.keys(files);
  const name = stack || link.stack || told?.stack || "NAME";
  return ["Deploy a stack", [
    h("form", { key: "deploy", class: "deploy", onsubmit: submit },
      h("label", null, "Name", h("input", { value: stack, oninput: set("stack"), autocapitalize: "none", spellcheck: "false", placeholder: link.stack ?? "from the compose file" })),
      h("label", { class: "file" }, "Compose file",
        h("textarea", { value: compose, oninput: set("compose"), rows: 14, spellcheck: "false", placeholder: SAMPLE, required: true })),
      h("label", { class: "choose" }, "Paste a compose file, or drop or choose it together with the files that it references:",
        h("input", { type: "file", multiple: true, onchange: ({ target }) => take(target.files) })),
      others.length > 0 && h("p", { class: "soft" }, `With ${others.join(", ")}`),
      refused && h("p", { class: "why", role: "alert" }, refused),
      told && differences(told),
      h("button", { disabled: busy || !compose.trim() }, busy ? "Working …" : told ? "Deploy" : "Show what changes"),
      h("p", { class: "command" }, h("code", null, `skep stack deploy${told ? "" : " --dry-run"} -c compose.yml ${name}`))),
    h("p", { key: "upload", class: "links" }, "Have a .wasm file? ", h("a", { href: "#/upload" }, "Upload a component")),
  ]];
}

function differences({ actions, warnings }) {
  const signs = { create: "+", update: "~", remove: "−" };
  const labels = { create: "Creating", update: "Updating", remove: "Removing" };
  const lines = actions.filter((action) => action.verb !== "update" || action.changes.length > 0);
  return h("section", { key: "told", class: "differences", "aria-labelledby": "differences" },
    h("h2", { id: "differences" }, lines.length > 0 ? "Planned changes" : "Nothing will change"),
    h("ul", null, lines.map(({ verb, kind, name, changes }) =>
      h("li", { "data-verb": verb }, h("span", { class: "sign", "aria-label": labels[verb] }, signs[verb] ?? "·"),
        ` ${kind} `, h("strong", null, name), changes.length > 0 && h("span", { class: "soft" }, ` ${changes.join(", ")}`)))),
    warnings.map((warning) => h("p", { class: "soft" }, warning)));
}

const set = (field) => ({ target }) => {
  form[field] = target.value;
  edited();
};

function edited() {
  edits++;
  form.told = form.refused = null;
  changed();
}

async function submit(event) {
  event.preventDefault();
  if (form.busy) return;
  const shown = form.told;
  form.busy = true;
  form.refused = null;
  changed();
  try {
    // The swarm may have changed since the preview, too.
    const { told, request } = await preview();
    if (shown && form.told === shown && JSON.stringify(told.actions) === JSON.stringify(shown.actions)) {
      await send(request);
    } else {
      if (shown) form.refused = "The planned changes are not those that were shown, so nothing is deployed yet.";
      form.told = told;
    }
  } catch (error) {
    form.refused = error.message;
  }
  form.busy = false;
  changed();
}

/**
 * Asks what the form would change, again if it is edited meanwhile.
 * @returns {Promise<{told: {actions: object[]}, request: object}>}
 */
async function preview() {
  for (;;) {
    const sent = edits;
    const request = { stack: form.stack || (link.stack ?? ""), compose: form.compose, files: { ...form.files } };
    try {
      const told = await post("/api/deploy", { ...request, then: "tell" });
      if (sent === edits) return { told, request };
    } catch (error) {
      if (sent === edits) throw error;
    }
  }
}

/**
 * Deploys, and empties the form unless it was edited meanwhile.
 * @param {object} request
 */
async function send(request) {
  const sent = edits;
  const done = await post("/api/deploy", { ...request, then: "deploy" });
  say([`${done.stack} is deployed`, ...done.warnings].join("\n"));
  if (sent !== edits) return;
  Object.assign(form, { stack: "", compose: "", files: {}, told: null });
  location.hash = "#/";
}

/**
 * Reads a file as UTF-8, or as UTF-16 if it has a byte order mark.
 * @param {File} file
 * @returns {Promise<string>}
 */
async function decode(file) {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { 0xfffe: "utf-16le", 0xfeff: "utf-16be" }[(bytes[0] << 8) | bytes[1]];
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new Error(`${file.name} is not UTF-8 or UTF-16 text – save it as UTF-8`);
  }
}

/** Takes files: the first that is YAML is the compose file. It may name the others, which keep their bytes. */
async function take(list) {
  const files = [...list];
  const compose = files.find(({ name }) => /\.ya?ml$/i.test(name));
  try {
    const others = await Promise.all(files.filter((file) => file !== compose).map(async (file) => [file.name, await base64Of(file)]));
    if (compose) form.compose = await decode(compose);
    Object.assign(form.files, Object.fromEntries(others));
    edited();
  } catch (error) {
    form.refused = error.message;
    changed();
  }
}

window.addEventListener("dragover", (event) => event.preventDefault());
window.addEventListener("drop", (event) => {
  // A field for files takes them itself: a secret is not to become part of a stack.
  if (event.target.type === "file") return;
  event.preventDefault();
  if (event.dataTransfer.files.length === 0) return;
  if (event.dataTransfer.files[0].name.endsWith(".wasm")) {
    location.hash = "#/upload";
    return say("Choose the component in this form, or drop it on the file field");
  }
  location.hash = "#/deploy";
  take(event.dataTransfer.files);
});
