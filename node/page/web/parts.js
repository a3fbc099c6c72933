// The pieces that pages are built from.

import { h } from "./dom.js";
import { isFresh, link } from "./swarm.js";
import { ago } from "./words.js";

/** A cell or a fact names no more services than this. */
const LINKS_MAX = 12;
/** A service can have a reason for each of its nodes. The others are folded. */
const REASONS_MAX = 3;
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** @param {string} kind */
export const notFound = (kind) => (isFresh() || kind === "page"
  ? ["Not found", h("p", { class: "links" }, `There is no such ${kind}. `, h("a", { href: "#/" }, "Go to the overview"))]
  : ["Unknown", h("p", { class: "soft" }, `Only a leader can tell whether this ${kind} exists.`)]);

/** Why the page may be outdated, and since when. */
export function staleNotice() {
  const { message, hint } = link.state === "lost" ? { message: "this manager is not responding", hint: "" } : (link.trouble ?? {});
  return message && h("p", { key: "trouble", class: "trouble", role: "alert" },
    h("strong", null, link.knownAt > 0 ? "This page is not current: " : "The swarm's state is unknown: "),
    [message, hint].filter(Boolean).join(" – "),
    link.knownAt > 0 && h("small", null, `Last confirmed at ${new Date(link.knownAt).toLocaleTimeString()}.`));
}

/** An image's name, whose lines break between its parts. @param {string} name */
export const imageName = (name) => h("span", { class: "image-name" }, name.split(/(?<=[/:@_.])/).map((part, at) => [at > 0 && h("wbr"), part]));

export const forbidden = () => h("p", { class: "soft" }, "This page needs the admin role.");

/** @param {string} is `good`, `busy`, `bad` or empty. @param {string} text */
export const badge = (is, text) => h("span", { class: "state", "data-is": is }, text);

/** @param {string | null | undefined} text */
export const alert = (text) => (text ? h("p", { class: "why", role: "alert" }, text) : null);

/** The reasons for a failure, or for a wait if `is` is `busy`. @param {unknown[]} lines @param {string} [is] */
export function why(lines, is) {
  const more = lines.length > REASONS_MAX + 1 ? lines.slice(REASONS_MAX) : [];
  return lines.length > 0 && h("ul", { key: "why", class: "why", "data-is": is },
    lines.slice(0, lines.length - more.length).map((line) => h("li", null, line)),
    more.length > 0 && h("li", { key: "more" }, h("details", null, h("summary", null, `${more.length} more`), more.map((line) => h("p", null, line)))));
}

/** The command that shows or does the same. @param {string} line */
export const command = (line) => h("p", { key: "command", class: "command" }, h("code", null, line));

/** @param {number} at */
export const time = (at) => h("time", { title: DATE.format(at) }, ago(at));

/** A card with a heading. @param {string} title @param {unknown[]} content */
export const panel = (title, ...content) => h("section", { key: `panel ${title}`, class: "card panel", "aria-label": title }, h("h2", null, title), content);

/** A heading above content that has its own frame, such as a table. @param {string} title @param {unknown[]} content */
export const section = (title, ...content) => h("section", { key: `section ${title}`, class: "section", "aria-label": title }, h("h2", null, title), content);

/** Names and values in two columns. Empty values are left out. @param {Record<string, unknown>} known */
export const facts = (known) => h("dl", { class: "facts" }, pairs(known));

/** The same in a row, at the top of a page. @param {Record<string, unknown>} known */
export const summary = (known) => h("dl", { key: "summary", class: "card summary" }, pairs(known));

/** @param {{id: string, name: string}[]} services */
export const serviceLinks = (services) => [
  services.slice(0, LINKS_MAX).map(({ id, name }, at) => [at > 0 && ", ", h("a", { href: `#/service/${id}` }, name)]),
  services.length > LINKS_MAX && ` and ${services.length - LINKS_MAX} more`];

/**
 * The links to the tabs of a page, and the content of the current one. The first tab has the page's own address.
 * @param {string} address
 * @param {string | undefined} current The last part of the address: a title in lower case.
 * @param {Record<string, (() => unknown) | false>} all Each tab's content by its title.
 */
export function tabs(address, current, all) {
  const titles = Object.keys(all).filter((title) => all[title]);
  const open = titles.find((title) => title.toLowerCase() === current) ?? titles[0];
  return [
    h("nav", { key: "tabs", class: "tabs", "aria-label": "Tabs" }, titles.map((title, at) =>
      h("a", { key: title, href: at === 0 ? address : `${address}/${title.toLowerCase()}`, "aria-current": title === open && "page" }, title))),
    /** @type {() => unknown} */ (all[open])()];
}

/** @param {Record<string, unknown>} known */
function pairs(known) {
  const shown = Object.entries(known).filter(([, value]) => value != null && value !== "" && value !== false && !(Array.isArray(value) && value.length === 0));
  return shown.map(([name, value]) => h("div", { key: name }, h("dt", null, name), h("dd", null, value)));
}
