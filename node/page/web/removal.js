// Buttons that remove an object, and the restart of a service.

import { change, changeButton } from "./confirm.js";
import { h } from "./dom.js";
import { may } from "./swarm.js";

/** The role that the removal of each kind needs. */
const ROLES = {
  config: "config", image: "operator", network: "operator", node: "admin", secret: "config", service: "operator", stack: "operator",
  store: "operator", tenant: "admin", token: "admin", volume: "operator",
};

/** A dependent, or the reason why some may be missing. @typedef {{text?: string, blocks?: boolean, unknown?: string}} Need */

/** @param {string} kind @param {string} name */
export const needsPath = (kind, name) => `/api/needs?kind=${kind}&name=${encodeURIComponent(name)}`;

/**
 * The manager's answer, as sentences.
 * @param {Need[]} needs
 */
export function needsText(needs) {
  if (needs.length === 0) return ["The manager knows of nothing that needs it."];
  const lead = needs.some((need) => need.text) ? "This list may be incomplete" : "The manager cannot tell who needs it";
  return needs.map(({ text, blocks, unknown }) => (text ? `Needed by ${text}${blocks ? ", which prevents the removal" : ""}` : `${lead}: ${unknown}`));
}

/**
 * A button that asks, and then removes an object. A user without the role gets none.
 * @param {keyof typeof ROLES} kind
 * @param {string} name
 * @param {{ids?: string[], whole?: string, next?: string, node?: string}} [options] What to remove if not `name`, the digest of an image
 *   whose tags these are, the address to go to, and the ID of another node that has it.
 */
export function removeButton(kind, name, { ids = [name], whole, next, node } = {}) {
  const verb = kind === "token" ? "Revoke" : "Remove";
  const onclick = async () => {
    const { hash } = location;
    const request = { act: "remove", kind, name: whole ?? ids[0], tags: whole ? ids : [], node };
    const isRemoved = await change("/api/act", request, { question: { title: `${verb} ${kind} ${name}?`, action: `${verb} ${kind}` } });
    // The user may have gone to another view meanwhile.
    if (!isRemoved || location.hash !== hash) return;
    if (next) location.hash = next;
    else document.getElementById("title")?.focus();
  };
  return may(ROLES[kind]) && h("button", { type: "button", class: "quiet danger", "aria-label": `${verb} ${name}`, onclick }, verb);
}

/** @param {{id: string, name: string, mode: string, finished: number, sources: boolean}} service */
export function serviceButtons({ id, name, mode, finished, sources }) {
  const isOver = finished > 0 || mode.endsWith("job");
  return may("operator") && h("p", { key: "buttons", class: "actions" },
    sources && h("a", { class: "button quiet", href: `#/code/${id}` }, "Edit code"),
    h("a", { class: "button quiet", href: `#/edit/${id}` }, "Edit settings"),
    changeButton(isOver ? "Run again" : "Restart", { act: "restart", service: id }, { title: isOver ? `Run ${name} again?` : `Restart ${name}?` }),
    removeButton("service", name, { ids: [id], next: "#/" }));
}
