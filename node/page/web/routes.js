// The addresses of a service.

import { h } from "./dom.js";
import { poll } from "./poll.js";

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

/** A service's page links to its first few routes. */
const LINKS_MAX = 10;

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
export const external = (href, text) => h("a", { href, target: "_blank", rel: "noreferrer" }, text);
