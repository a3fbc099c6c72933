// `#/remix/SERVICE`: replaces a visitor's sources with a copy of those that another has shared.

import { post } from "./ask.js";
import { h } from "./dom.js";
import { draftKey, removeDrafts } from "./drafts.js";
import { get, poll } from "./poll.js";
import { attempt } from "./session.js";
import { link, sorted, swarm } from "./swarm.js";

const PENDING = "remix";
const blank = () => ({ step: "", error: "", service: "", image: "", before: 0, warnings: /** @type {string[]} */ ([]) });
const state = blank();

window.addEventListener("hashchange", () => Object.assign(state, blank()));

/** Keeps a link that was opened without a session, and explains the sign-in form. @param {string} id */
export function postponeRemix(id) {
  attempt(() => localStorage.setItem(PENDING, id));
  return h("p", { class: "card ended" }, "To remix this project, first open your invitation's link in this browser.");
}

/** Goes to the link that was postponed, if any. */
export function resumeRemix() {
  const id = attempt(() => localStorage.getItem(PENDING));
  attempt(() => localStorage.removeItem(PENDING));
  if (id && link.stack) location.hash = `#/remix/${id}`;
}

/**
 * The title and content of the view.
 * @param {string} id
 * @param {() => void} changed
 */
export function remix(id, changed) {
  /** @type {import("./poll.js").Polled<{owner: string}>} */
  const { value, error } = poll(`/api/sources/share?service=${encodeURIComponent(id)}`, changed, 30_000);
  if (state.image) return [`Remix of ${value?.owner}`, outcome()];
  if (!value) return ["Remix", error ? h("p", { class: "why", role: "alert" }, error) : h("p", { class: "soft" }, "Loading …")];
  if (swarm.service.has(id)) return ["Remix", h("p", null, "This is your own project. Other visitors can copy it from here.")];
  /** @type {{id: string, name: string}[]} */
  const own = sorted("service").filter((service) => service.sources);
  return [`Remix the project of ${value.owner}`, [
    h("p", null, "Your app gets a copy of its files. Your variables, secrets and data stay, and theirs are not copied."),
    h("p", null, "Your saved versions stay in the editor's history. Unsaved changes are discarded."),
    h("p", { class: "soft" }, "The copy runs as your app, so it can read your data. Remix only code whose author you trust."),
    state.error !== "" && h("p", { key: "error", class: "why", role: "alert" }, state.error),
    own.length === 0 && h("p", { key: "none", class: "why" }, "You have no app that the editor can open."),
    h("p", { key: "actions", class: "actions" }, own.map((service) =>
      h("button", { key: service.id, type: "button", "aria-disabled": state.step !== "", onclick: () => copy(id, service.id, changed) },
        state.step || `Copy into ${service.name}`))),
  ]];
}

/** @param {string} remix @param {string} service @param {() => void} changed */
async function copy(remix, service, changed) {
  if (state.step) return;
  Object.assign(state, { step: "Copying …", error: "", service, before: swarm.service.get(service).update?.at });
  changed();
  try {
    const base = (await get(`/api/sources?service=${service}`)).image;
    Object.assign(state, await post("/api/sources", { service, base, files: {}, remix }));
    const key = draftKey(link.stack, service);
    removeDrafts([key]);
    window.dispatchEvent(new StorageEvent("storage", { key }));
  } catch (/** @type {any} */ error) {
    state.error = error.message;
  }
  state.step = "";
  changed();
}

function outcome() {
  const { image, update } = swarm.service.get(state.service) ?? {};
  const hasFailed = image !== state.image && update?.at !== state.before && /^rollback/.test(update?.state);
  const isLive = image === state.image && !["updating", "paused"].includes(update?.state);
  const text = hasFailed ? "The copy did not start, so your earlier version still runs. The editor's history has the copy."
    : isLive ? "Your app now runs the copy." : "The copy is starting …";
  return [
    h("p", { role: "status", class: hasFailed && "why" }, text),
    state.warnings.map((warning) => h("p", { class: "soft" }, warning)),
    h("p", { key: "next", class: "actions" }, h("a", { class: "button", href: `#/code/${state.service}` }, "Edit the code")),
  ];
}
