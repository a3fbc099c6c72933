// Routes, their certificates, and why one is failing.

import { h } from "./dom.js";
import { poll } from "./poll.js";
import { plural } from "./words.js";

/**
 * @typedef {object} Route
 * @property {string} name
 * @property {string | null} url
 * @property {string} service
 * @property {string} serviceName
 * @property {number | null} weight
 * @property {number} tasks
 * @property {boolean} asleep
 * @property {string} certificate
 * @property {number | null} expires
 * @property {string[]} errors
 */

/** More rows would slow every render. The filter finds the others. */
const SHOWN_MAX = 200;
/** A service's details link to its first few routes. */
const LINKS_MAX = 10;
/** @type {Record<string, string>} */
const SOURCES = { acme: "ACME certificate", secret: "Certificate from a secret", local: "Local CA certificate" };

let filter = "";

/**
 * The title and content of `#/routes`. Failing routes come first.
 * @param {() => void} changed
 */
export function routes(changed) {
  /** @type {import("./poll.js").Polled<Route[]>} */
  const { value, error } = poll("/api/routes", changed);
  const rows = (value ?? []).filter((route) => `${route.name} ${route.serviceName}`.toLowerCase().includes(filter.toLowerCase()));
  rows.sort((a, b) => b.errors.length - a.errors.length);
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    filter = target.value;
    changed();
  };
  return ["Routes", [
    h("input", { type: "search", "aria-label": "Filter routes", placeholder: "Filter by host or service", value: filter, oninput }),
    error && h("p", { class: "why", role: "alert" }, error),
    value?.length === 0 && h("p", { class: "soft" }, "No routes yet. Add ", h("code", null, "x-skep: {routes: [shop.example.com]}"), " to a service."),
    h("ul", { class: "things rows" }, rows.slice(0, SHOWN_MAX).map(row)),
    rows.length > SHOWN_MAX && h("p", { class: "soft" }, `Showing ${SHOWN_MAX} of ${rows.length} routes.`),
    h("p", { class: "command" }, h("code", null, "skep route ls")),
  ]];
}

/**
 * Links to a service's routes and published ports.
 * @param {{id: string, routed: boolean, ports: {published: number, protocol: string}[]}} service
 * @param {() => void} changed
 */
export function links(service, changed) {
  /** @type {Route[]} */
  const all = (service.routed && poll("/api/routes", changed).value) || [];
  const own = all.filter((route) => route.service === service.id);
  const urls = [...own.flatMap((route) => route.url ?? []), ...portUrls(service)];
  return urls.length > 0 && h("ul", { key: "links", class: "links", "aria-label": "URLs" },
    urls.slice(0, LINKS_MAX).map((url) => h("li", null, external(url, url))),
    own.some((route) => route.errors.length > 0) && h("li", null, h("a", { href: "#/routes" }, "A route is failing")));
}

/** @param {{ports: {published: number, protocol: string}[]}} service */
export const portUrls = ({ ports }) =>
  ports.filter((port) => port.protocol === "tcp" && port.published > 0).map((port) => `http://${location.hostname}:${port.published}`);

/**
 * @param {string} href
 * @param {string} text
 */
const external = (href, text) => h("a", { href, target: "_blank", rel: "noreferrer" }, text);

/** @param {Route} route */
function row({ name, url, service, serviceName, weight, tasks, asleep, certificate, expires, errors }) {
  const [is, state] = errors.length > 0 ? ["bad", "failing"] : ["good", asleep ? "scaled to zero" : "serving"];
  return h("li", { key: `${name} ${service}` },
    h("p", { class: "heading" }, h("strong", null, url ? external(url, name) : name), h("span", { class: "state", "data-is": is }, state)),
    h("p", { class: "soft" }, service ? h("a", { href: `#/service/${service}` }, serviceName) : serviceName, ` · ${plural(tasks, "task")}`, weight !== null && ` · weight ${weight}`),
    h("p", { class: "soft" }, SOURCES[certificate] ?? "No certificate", expires !== null && `, valid until ${new Date(expires).toLocaleString()}`),
    errors.map((error) => h("p", { class: "why" }, error)));
}
