// A stack from a compose file or a project's directory: pasted, chosen or dropped; what would change is shown first.

import { post, say } from "./ask.js";
import { base64Of } from "./base64.js";
import { h } from "./dom.js";
import { link, may } from "./swarm.js";
import { bytes, quoted } from "./words.js";

/** @typedef {{stack: string, compose: string, prune: boolean, source: string, overrides: string[], files: Record<string, string>, absent: string[]}} Request */
/** @typedef {{request: Request, told: {stack: string, overrides: string[], actions: object[], kept: string[], warnings: string[]}, sent: Map<string, string>}} Preview `sent` has the chosen file for each path of the request. */

const SAMPLE = `services:
  web:
    image: web:1.0
    ports: ["8080:80"]
    deploy:
      replicas: 2`;

/** The names that Docker Compose looks for, in its order. */
const STANDARD = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES = ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];
/** No compose file names a file in these, and they can have very many. */
const SKIPPED = [".git", "node_modules"];
/** In Base64, this fills the largest request. */
const FILE_BYTES_MAX = 12 << 20;

/** `files` has the chosen files by their paths. `source` is the one that filled `compose`, and `directory` the project's name. */
const empty = () => ({ stack: "", compose: "", prune: false, files: new Map(), source: "", directory: "", shown: null });
const form = { ...empty(), refused: null, busy: false };
let changed = () => {};
/** Counts the changes of the form. A response holds only for the form that was sent. */
let edits = 0;

/** The title and content of `#/deploy`. */
export function deploy(show) {
  changed = show;
  if (!may("operator")) return ["Deploy a stack", h("p", { class: "soft" }, "Deploying needs the role operator.")];
  const { stack, compose, prune, shown, refused, busy } = form;
  const name = stack || link.stack || shown?.told.stack || "NAME";
  const choose = (isDirectory) => async ({ target }) => {
    const chosen = [...target.files].map((file) => [file.webkitRelativePath || file.name, file]);
    // Otherwise the same choice would not count as a change.
    target.value = "";
    await take(chosen, isDirectory);
  };
  return ["Deploy a stack", [
    h("form", { key: "deploy", class: "deploy", onsubmit: submit },
      h("label", null, "Name", h("input", { value: stack, oninput: set("stack"), autocapitalize: "none", spellcheck: "false", placeholder: link.stack ?? "from the compose file" })),
      h("label", { class: "file" }, "Compose file",
        h("textarea", { value: compose, oninput: set("compose"), rows: 14, spellcheck: "false", placeholder: SAMPLE, required: true })),
      h("label", { class: "choose" }, "Paste a compose file, or drop or choose it together with the files that it references:",
        h("input", { type: "file", multiple: true, onchange: choose(false) })),
      h("label", { class: "choose" }, "Or the project's directory. Only the files that its compose file references are sent:",
        h("input", { type: "file", webkitdirectory: true, onchange: choose(true) })),
      chosenFiles(),
      refused && h("p", { key: "refused", class: "why", role: "alert" }, refused),
      shown && differences(shown),
      (prune || shown?.told.kept.length > 0) && h("label", { key: "prune" }, "Services that the file no longer has",
        h("select", { value: prune ? "Remove them" : "Keep them", onchange: ({ target }) => ((form.prune = target.value === "Remove them"), edited()) },
          h("option", null, "Keep them"), h("option", null, "Remove them"))),
      h("button", { disabled: busy || !compose.trim() }, busy ? "Working …" : shown ? "Deploy" : "Show what changes"),
      h("p", { class: "command" }, h("code", null, `skep stack deploy${shown ? "" : " --dry-run"}${prune ? " --prune" : ""} -c ${[form.source || "compose.yml", ...(shown?.told.overrides ?? overrides())].map(quoted).join(" -c ")} ${quoted(name)}`))),
    h("p", { key: "upload", class: "links" }, "Have a .wasm file? ", h("a", { href: "#/upload" }, "Upload a component")),
  ]];
}

/**
 * @param {string} name
 * @param {() => void} remove
 */
const removal = (name, remove) => h("button", { type: "button", class: "quiet", "aria-label": `Leave out ${name}`, onclick: () => (remove(), edited()) }, "Leave out");

function chosenFiles() {
  const { directory, files } = form;
  if (files.size === 0) return null;
  const forget = () => Object.assign(form, { files: new Map(), directory: "" });
  return h("ul", { key: "chosen", "aria-label": "Chosen files" }, directory
    ? h("li", null, `Directory ${directory} `, removal(`directory ${directory}`, forget))
    : [...files.keys()].map((path) => h("li", { key: path }, `${path} `, removal(path, () => files.delete(path)))));
}

/** @param {Preview} preview */
function differences({ request, told: { actions, kept, warnings }, sent }) {
  const missing = request.absent.filter((path) => path !== ".env" || (form.directory && request.compose.includes("$")));
  const signs = { create: "+", update: "~", remove: "−" };
  const labels = { create: "Creating", update: "Updating", remove: "Removing" };
  const lines = effective(actions);
  const value = ([setting, old, next]) => h("p", { class: "soft" }, `${setting}: ${old ?? "not set"} → ${next ?? "not set"}`);
  const file = ([path, chosen]) => h("li", { key: path },
    h("strong", null, path), h("span", { class: "soft" }, ` ${bytes(form.files.get(chosen).size)}${chosen === path ? "" : `, from ${chosen}`} `),
    form.directory && removal(path, () => form.files.delete(chosen)));
  return h("section", { key: "told", class: "differences", "aria-labelledby": "differences" },
    h("h2", { id: "differences" }, lines.length > 0 ? "Planned changes" : kept.length > 0 ? "The file lacks services of the stack" : "Nothing will change"),
    h("ul", null, lines.map(({ verb, kind, name, changes, values }) =>
      h("li", { "data-verb": verb }, h("span", { class: "sign", "aria-label": labels[verb] }, signs[verb] ?? "·"),
        ` ${kind} `, h("strong", null, name), changes.length > 0 && h("span", { class: "soft" }, ` ${changes.join(", ")}`), verb === "update" && values.map(value)))),
    kept.map((name) => h("p", { key: `kept ${name}` }, "Service ", h("strong", null, name), " is no longer in the file, and stays as it is.")),
    warnings.map((warning) => h("p", { class: "soft" }, warning)),
    missing.length > 0 && h("p", { key: "missing", class: "soft" }, `Not among the chosen files, so not applied: ${missing.join(", ")}. A browser omits symbolic links.`),
    sent.size > 0 && [h("h3", null, "Files that are sent"), h("ul", { key: "sent", "aria-label": "Files that are sent" }, [...sent].map(file))]);
}

const effective = (actions) => actions.filter((action) => action.verb !== "update" || action.changes.length > 0);

const set = (field) => ({ target }) => {
  form[field] = target.value;
  edited();
};

function edited() {
  edits++;
  form.shown = form.refused = null;
  changed();
}

async function submit(event) {
  event.preventDefault();
  if (form.busy) return;
  form.busy = true;
  form.refused = null;
  changed();
  try {
    if (form.shown) await confirm(form.shown);
    else form.shown = await currentPreview();
  } catch (error) {
    form.refused = error.message;
  }
  form.busy = false;
  changed();
}

/**
 * Asks what the form would change, again if it is edited meanwhile.
 * @returns {Promise<Preview>}
 */
async function currentPreview() {
  for (;;) {
    const before = edits;
    try {
      const found = await preview();
      if (before === edits) return found;
    } catch (error) {
      if (before === edits) throw error;
    }
  }
}

/** The override file of a directory applies by itself, as it does in the CLI. */
const overrides = () => (STANDARD.includes(form.source) ? OVERRIDES.filter((name) => form.files.has(name)).slice(0, 1) : []);

/**
 * Adds the files that the manager asks for, until the request is complete.
 * @returns {Promise<Preview>}
 */
async function preview() {
  const request = { stack: form.stack || (link.stack ?? ""), compose: form.compose, prune: form.prune, source: form.directory && form.source, overrides: overrides(), files: {}, absent: [] };
  const sent = new Map();
  for (;;) {
    const told = await post("/api/deploy", { ...request, then: "tell" }).catch((error) => {
      const missing = request.absent.filter((path) => path !== ".env");
      throw missing.length > 0 ? new Error(`${error.message} – not among the chosen files: ${missing.join(", ")}`) : error;
    });
    if (told.wanted.length === 0) return { request, told, sent };
    for (const path of told.wanted) {
      // A file that was chosen by itself has lost its directory.
      const chosen = form.directory ? path : path.replace(/^.*\//, "");
      const file = form.files.get(chosen);
      if (!file) {
        request.absent.push(path);
        continue;
      }
      const rival = [...sent].find(([, other]) => other === chosen)?.[0];
      if (rival) throw new Error(`${chosen} could be ${rival} or ${path} – choose the project's directory`);
      if (file.size > FILE_BYTES_MAX) throw new Error(`${path} has ${bytes(file.size)}; a deploy has at most ${bytes(FILE_BYTES_MAX)} – put it into an image or a volume`);
      request.files[path] = await base64Of(file).catch(() => Promise.reject(new Error(`${path} has changed or cannot be read – choose it again`)));
      sent.set(path, chosen);
    }
  }
}

/**
 * Sends the request of a preview, unless its dry run now has another result. Then empties the form, unless it was edited meanwhile.
 * @param {Preview} shown
 */
async function confirm(shown) {
  const before = edits;
  const told = await post("/api/deploy", { ...shown.request, then: "tell" });
  if (before !== edits) throw new Error("The form was edited, so nothing is deployed yet.");
  const plan = ({ actions, kept, warnings }) => JSON.stringify([actions, kept, warnings]);
  if (plan(told) !== plan(shown.told)) {
    form.shown = { ...shown, told };
    throw new Error("The planned changes are not those that were shown, so nothing is deployed yet.");
  }
  const done = await post("/api/deploy", { ...shown.request, then: "deploy" });
  const hasChanged = effective([...told.actions, ...done.actions]).length > 0;
  say([`${done.stack} is ${hasChanged ? "deployed" : "unchanged"}`, ...done.warnings].join("\n"));
  if (before !== edits) return;
  Object.assign(form, empty());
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

/**
 * The path and text of the compose file among `files`. A config can be YAML too, so a file without a
 * standard name must have services, and must not be referenced.
 * @param {Map<string, File>} files
 * @param {string} present The compose text that stays if there is none.
 * @returns {Promise<[string, string] | undefined>}
 */
async function composeFile(files, present) {
  const standard = STANDARD.find((name) => files.has(name));
  if (standard) return [standard, await decode(files.get(standard))];
  const names = [...files.keys()].filter((path) => /^[^/]+\.ya?ml$/i.test(path) && !OVERRIDES.includes(path) && files.get(path).size <= FILE_BYTES_MAX);
  const texts = await Promise.all(names.map(async (name) => [name, await decode(files.get(name)).catch(() => "")]));
  const candidates = texts.filter(([, text]) => /^["']?(services|include)["']?\s*:/m.test(text));
  const isReferenced = (name) => [["", present], ...candidates].some(([other, text]) => other !== name && text.includes(name));
  const found = candidates.filter(([name]) => !isReferenced(name));
  if (found.length > 1) throw new Error(`${found.map(([name]) => name).join(" and ")} are compose files – choose only one, or name it compose.yaml`);
  return found[0];
}

/**
 * Takes files by their paths. A directory, or a second compose file, replaces the earlier files.
 * @param {[string, File][]} chosen
 * @param {boolean} isDirectory Whether all paths begin with its name.
 */
async function take(chosen, isDirectory) {
  if (chosen.length === 0) return;
  const directory = isDirectory ? chosen[0][0].split("/")[0] : "";
  const files = new Map(chosen.map(([path, file]) => [isDirectory ? path.slice(directory.length + 1) : path, file]));
  try {
    const compose = await composeFile(files, isDirectory && form.source ? "" : form.compose);
    if (isDirectory && !compose && (form.source || !form.compose.trim())) throw new Error(`${directory} has no compose file – choose the directory that has compose.yaml`);
    if (isDirectory || (compose && form.source)) Object.assign(form, { files: new Map(), directory, prune: false });
    if (compose) [form.source, form.compose] = compose;
    for (const [path, file] of files) if (path !== compose?.[0]) form.files.set(path, file);
    edited();
  } catch (error) {
    form.refused = error.message;
    changed();
  }
}

/**
 * The files in a dropped directory.
 * @param {FileSystemEntry} entry
 * @returns {Promise<[string, File][]>}
 */
async function walk(entry) {
  if (entry.isFile) return [[entry.fullPath.slice(1), await new Promise(entry.file.bind(entry))]];
  const [reader, found] = [entry.createReader(), []];
  for (let batch; (batch = await new Promise(reader.readEntries.bind(reader))).length > 0;) {
    found.push(...await Promise.all(batch.filter(({ name }) => !SKIPPED.includes(name)).map(walk)));
  }
  return found.flat();
}

window.addEventListener("dragover", (event) => event.preventDefault());
window.addEventListener("drop", (event) => {
  // A field for files takes them itself: a secret is not to become part of a stack.
  if (event.target.type === "file") return;
  event.preventDefault();
  const { files, items } = event.dataTransfer;
  if (files.length === 0 || !may("operator")) return;
  if (files[0].name.endsWith(".wasm")) {
    location.hash = "#/upload";
    return say("Choose the component in this form, or drop it on the file field");
  }
  location.hash = "#/deploy";
  const entries = [...items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  if (!entries.some((entry) => entry.isDirectory)) return take([...files].map((file) => [file.name, file]), false);
  // Several entries are the content of a project.
  const prefix = entries.length > 1 ? "(dropped files)/" : "";
  Promise.all(entries.map(walk)).then(
    (found) => take(found.flat().map(([path, file]) => [prefix + path, file]), true),
    (error) => say(`The directory cannot be read: ${error.message}`, "bad"));
});
