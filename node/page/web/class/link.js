// An invitation's link: its state, its limits, and the buttons that close, renew and remove it.

import { copyable, when } from "../account.js";
import { post, say } from "../ask.js";
import { confirmed } from "../confirm.js";
import { h } from "../dom.js";
import { get } from "../poll.js";
import { perform } from "../removal.js";
import { plural } from "../words.js";
import { field, form } from "./form.js";

/** @typedef {{name: string, state: string, problem: string, uses: number, used: number, expires: number | null}} Invitation */

/** How long a question waits for its list. */
const LOSSES_WAIT_MS = 3000;

/** @type {{name: string, url: string, warnings: string[], wasOpen?: boolean} | null} The link that was just renewed. */
let renewed = null;

// A link is shown once.
window.addEventListener("hashchange", () => (renewed = null));

/** @param {string} name @param {object} change */
export const update = (name, change) => post("/api/invitations/update", { name, ...change });

/** @param {{origin: string, token: string}} response */
export const linkOf = ({ origin, token }) => `${origin || location.origin}/invite#${token}`;

/** @param {string} state */
export const linkState = (state) => h("span", { class: "state", "data-is": { open: "good", broken: "bad" }[state] ?? "busy" }, state);

/** @param {Invitation} invitation @param {() => void} changed */
export function linkSection(invitation, changed) {
  const { name, state, problem, uses, used, expires } = invitation;
  /** @param {(key: string) => string} value */
  const save = async (value) => {
    const seats = Number(value("uses"));
    if (seats === uses && !value("expires")) throw new Error("Nothing has changed.");
    const { warnings } = await update(name, { uses: seats === uses ? null : seats, expires: value("expires") });
    return [`Changed the link of ${name}.`, ...warnings];
  };
  // Another user can close the new link. Right after a renewal, `state` is still that of the old one.
  if (renewed?.name === name && state !== "closed") renewed.wasOpen = true;
  else if (renewed?.wasOpen) renewed = null;
  const isOver = expires !== null && expires <= Date.now();
  return h("section", { key: "link", class: "card", "aria-labelledby": "link" },
    h("div", { class: "heading" }, h("h2", { id: "link" }, "Link"), linkState(state)),
    h("p", null, `${used} of ${plural(uses, "seat")} taken. `,
      state === "closed" ? "The link no longer works. Renew it to admit more visitors." : expires ? `The link ${isOver ? "expired" : "expires"} ${when(expires)}.` : "The link does not expire."),
    problem !== "" && h("p", { key: "problem", class: "why" }, problem),
    h("p", { key: "buttons", class: "actions" },
      h("button", { type: "button", class: "quiet", onclick: () => renew(name, changed) }, "Renew link"),
      h("button", { type: "button", class: "quiet", "aria-disabled": state === "closed", onclick: () => state === "closed" || askToClose(name, changed) }, "Close link"),
      removeInvitation(invitation, changed)),
    renewed?.name === name && h("section", { key: "new", class: "differences", "aria-label": "New link" },
      h("p", { role: "status" }, h("strong", null, "This is the new link."), " It is shown only now."),
      copyable(renewed.url, "link"),
      renewed.warnings.map((warning) => h("p", { class: "why" }, warning))),
    form(`link ${name}`, "Save limits", save, changed,
      field("Seats, including those taken", { name: "uses", type: "number", min: Math.max(1, used), max: 1_000_000, required: true, defaultValue: String(uses) }),
      field("The link works from now for", { name: "expires", placeholder: "Such as 2h, 7d or never" })));
}

/** A button that says what ends with the invitation, and offers to close its link instead. @param {Invitation} invitation @param {() => void} changed */
export function removeInvitation({ name, state }, changed) {
  const onclick = async () => {
    const { hash } = location;
    /** @type {Promise<never>} */
    const late = new Promise((_, reject) => setTimeout(reject, LOSSES_WAIT_MS, new Error("it has not responded in time")));
    const items = await Promise.race([losses(name), late]).catch((error) => [`Any lent key stops working. The manager cannot tell who uses one: ${error.message}`]);
    // The user may have left, or a second click may have been answered first.
    if (location.hash !== hash || document.querySelector("dialog[open]")) return;
    const isClosed = state === "closed";
    const text = `Its link stops working, and cannot be renewed.${isClosed ? "" : " If you only close the link, its visitors keep everything."}`;
    const instead = isClosed ? undefined : { label: "Close link instead", run: () => close(name, changed) };
    if (!(await confirmed({ title: `Remove invitation ${name}?`, text, action: "Remove invitation", items, instead }))) return;
    const isRemoved = await perform(`Removed invitation ${name}`, () => post("/api/act", { act: "remove", kind: "invitation", name }));
    if (!isRemoved || location.hash !== hash) return;
    location.hash = "#/class";
    document.getElementById("title")?.focus();
    changed();
  };
  return h("button", { key: "remove", type: "button", class: "quiet danger", "aria-label": `Remove ${name}`, onclick }, "Remove");
}

/** @param {string} name */
async function losses(name) {
  const query = `?invitation=${encodeURIComponent(name)}`;
  /** @type {[import("./upstreams.js").Lent[], import("../expiry.js").Visitors]} */
  const [lent, { visitors }] = await Promise.all([get(`/api/invitations/usage${query}`), get(`/api/visitors${query}`)]);
  return [
    ...lent.map((it) => `The key of upstream ${it.name} is no longer lent to ${plural(Object.keys(it.visitors).length, "visitor")}, and its budgets are deleted.`),
    visitors.length > 0 ? `The apps of ${plural(visitors.length, "visitor")} stay, but no key can be lent to them again.` : "It has no visitors.",
  ];
}

/** @param {string} name @param {() => void} changed */
async function askToClose(name, changed) {
  const text = "This link never admits a visitor again. Those who have arrived keep everything, and you can get a new link later.";
  if (await confirmed({ title: `Close the link of ${name}?`, text, action: "Close link" })) await close(name, changed);
}

/** @param {string} name @param {() => void} changed */
async function close(name, changed) {
  if (await perform(`Closed the link of ${name}. Its visitors keep everything.`, () => update(name, { link: "close" }))) renewed = null;
  changed();
}

/** @param {string} name @param {() => void} changed */
async function renew(name, changed) {
  const text = "The old link stops working at once. The visitors who have arrived keep everything, and their seats stay taken.";
  if (!(await confirmed({ title: `Renew the link of ${name}?`, text, action: "Renew link" }))) return;
  // After a lost response, the link on the screen may no longer work.
  renewed = null;
  try {
    const response = await update(name, { link: "renew" });
    renewed = { name, url: linkOf(response), warnings: response.warnings };
    say(`Renewed the link of ${name}.`);
  } catch (/** @type {any} */ error) {
    say(error.message, "bad");
  }
  changed();
}
