// The signed-in user, and the parts of views that hand out a token or name a date.

import { say } from "./ask.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";
import { link } from "./swarm.js";

/** A credential's name does not change. */
const NAME_INTERVAL_MS = 3600000;

/** @param {() => void} changed */
export function signedInAs(changed) {
  /** @type {import("./poll.js").Polled<{name: string, tenant: string}>} */
  const { value } = poll("/api/me", changed, NAME_INTERVAL_MS);
  const scope = value?.tenant ? `tenant ${value.tenant}` : link.stack && `stack ${link.stack}`;
  const rights = [link.role, scope].filter(Boolean).join(" of ");
  const detail = value?.tenant && value.tenant === value.name ? "tenant" : rights;
  return h("p", { class: "user", title: rights },
    h("span", { class: "unseen" }, "Signed in as "),
    h("strong", null, value?.name ?? ""), " ",
    value && detail !== value.name && h("span", { class: "soft" }, detail));
}

/**
 * A block of text with a button that copies it. Browsers offer the clipboard only over HTTPS.
 * @param {string} text
 * @param {string} what
 */
export function copyable(text, what) {
  const onclick = () => navigator.clipboard.writeText(text).then(
    () => say(`Copied the ${what}`),
    () => say("The browser refused to copy. Select the text instead.", "bad"));
  return h("div", { class: "copyable" },
    h("pre", { tabindex: 0 }, text),
    isSecureContext && h("button", { type: "button", class: "quiet", "aria-label": `Copy the ${what}`, onclick }, "Copy"));
}

/**
 * A date in the near future, such as `in 2 hours (Jun 30, 18:00)`.
 * @param {number} at
 */
export function when(at) {
  const date = new Date(at).toLocaleString("en", { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
  const minutes = (at - Date.now()) / 60000;
  if (minutes < 1) return `on ${date}`;
  /** @type {[number, Intl.RelativeTimeFormatUnit]} */
  const [count, unit] = minutes < 90 ? [minutes, "minute"] : minutes < 2160 ? [minutes / 60, "hour"] : [minutes / 1440, "day"];
  return `${new Intl.RelativeTimeFormat("en").format(Math.round(count), unit)} (${date})`;
}
