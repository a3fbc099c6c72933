// Asks before an action. What a change will do, and what it has done, is always in the words of the manager.

import { post, say } from "./ask.js";
import { h, render } from "./dom.js";

/** A response of `node/page/src/actions/review.rs`. @typedef {{changes: string[], losses: string[], warnings: string[], digest: string | null}} Outcome */
/** `notes` are effects in this browser, which the manager cannot know. @typedef {{title: string, action: string, notes?: string[], instead?: {label: string, run: () => void}}} Question */

/** @type {Question} */
const ABOUT_LOSSES = { title: "Make this change?", action: "Continue" };

/** Only the last request opens a dialog. */
let requests = 0;

/**
 * Shows a modal question. Cancel has the focus, so Enter alone destroys nothing.
 * @param {{title: string, text: string, action?: string, items?: string[], instead?: {label: string, run: () => void}}} question
 *   `items` are listed below the text. `instead` is a milder action, which counts as a refusal of this one.
 *   Without `action`, the user can only cancel.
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
      action !== undefined && h("button", { type: "button", class: "danger", onclick: () => dialog.close("yes") }, action)));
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
 * Makes a change, and reports what it has changed. The user first confirms its dry run: with a `question` always, and
 * otherwise if it gives anything up. If the swarm has changed meanwhile, the user confirms again.
 * @param {string} path
 * @param {object} body
 * @param {{question?: Question, failed?: (message: string) => void, done?: (response: any) => void}} [options] `failed` shows an error in
 *   another place, and `done` the warnings of the last response.
 * @returns {Promise<boolean>} Whether the request is now fulfilled.
 */
export async function change(path, body, { question, done, failed = (message) => say(message, "bad") } = {}) {
  const [request, { hash }] = [++requests, location];
  const isWanted = () => request === requests && location.hash === hash;
  let text = "Nothing has changed yet.";
  let query = `ask=${question ? "always" : "losses"}`;
  for (;;) {
    /** @type {Outcome} */
    let outcome;
    try {
      outcome = await post(`${path}?${query}`, body);
    } catch (/** @type {any} */ error) {
      const { message = error.message, hint } = error.refusal ?? {};
      if (query !== "ask=always" || !question || !isWanted()) failed(error.message);
      else await confirmed({ title: question.title, text: "This is not possible now.", items: [message, hint].filter(Boolean).map(capitalised) });
      return false;
    }
    const { changes, losses, warnings, digest } = outcome;
    if (!digest) {
      say([changes.length > 0 ? "Accepted." : "Nothing changed.", ...changes, ...(done ? [] : warnings)].map(capitalised).join("\n"));
      done?.(outcome);
      return true;
    }
    if (query.startsWith("confirmed")) text = "The swarm has changed meanwhile, so nothing was done. The request now has these effects.";
    if (!isWanted()) return say("Nothing changed: the request was not confirmed."), false;
    if (!(await confirmed({ ...(question ?? ABOUT_LOSSES), text, items: [...changes, ...losses, ...warnings, ...(question?.notes ?? [])].map(capitalised) }))) return false;
    query = `confirmed=${digest}`;
  }
}

/** The manager's lines begin with a noun or a verb. @param {string} line */
const capitalised = (line) => line.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase());

/**
 * A button for a change of `/api/act` or its like.
 * @param {string} label
 * @param {object} body
 * @param {{title?: string, action?: string, path?: string, name?: string}} [options] With a `title`, it always asks. `name` is for screen readers.
 */
export function changeButton(label, body, { title, action = label, path = "/api/act", name } = {}) {
  const onclick = () => change(path, body, { question: title === undefined ? undefined : { title, action } });
  return h("button", { key: label, type: "button", class: "quiet", "aria-label": name, onclick }, label);
}
