// The forms that change a running class.

import { say } from "../ask.js";
import { h } from "../dom.js";

export const TEXT = { autocomplete: "off", autocapitalize: "none", spellcheck: "false" };

/** @type {Map<string, {isSending: boolean, error: string, warnings: string[]}>} */
const states = new Map();

window.addEventListener("hashchange", () => states.clear());

/** @param {string} text @param {object} input */
export const field = (text, input) => h("label", { key: text }, text, h("input", { ...TEXT, ...input }));

/**
 * A form whose error or warnings stay until it is sent again.
 * @param {string} id Names its state.
 * @param {string} action
 * @param {(value: (key: string) => string) => Promise<string[]>} send Returns the outcome, and then any warnings.
 * @param {() => void} changed
 * @param {...unknown} fields
 */
export function form(id, action, send, changed, ...fields) {
  const state = states.get(id) ?? { isSending: false, error: "", warnings: [] };
  states.set(id, state);
  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (state.isSending) return;
    const { target } = event;
    const data = new FormData(target);
    Object.assign(state, { isSending: true, error: "", warnings: [] });
    changed();
    try {
      const [outcome, ...warnings] = await send((key) => String(data.get(key) ?? "").trim());
      state.warnings = warnings;
      target.reset();
      say(outcome);
    } catch (/** @type {any} */ error) {
      state.error = error.message;
    }
    state.isSending = false;
    changed();
  };
  return h("form", { key: id, class: "deploy", onsubmit },
    h("div", { class: "fields" }, fields),
    state.error !== "" && h("p", { key: "error", class: "why", role: "alert" }, state.error),
    state.warnings.map((warning) => h("p", { key: warning, class: "why", role: "alert" }, `Warning: ${warning}`)),
    h("button", { "aria-disabled": state.isSending }, action));
}
