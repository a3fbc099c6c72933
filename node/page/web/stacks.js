// One stack: its services, its history, its expiry and its removal.

import { when } from "./account.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";
import { removeButton } from "./removal.js";
import { revisions } from "./revisions.js";
import { sorted } from "./swarm.js";
import { count } from "./words.js";

/** The names of all stacks. One whose services were removed may still have networks. */
export const stackNames = () => [...new Set([...sorted("service"), ...sorted("network")].map((row) => row.stack).filter(Boolean))];

/** @param {string} name */
export const stackLink = (name) => h("a", { href: `#/stack/${encodeURIComponent(name)}` }, name, h("span", { class: "more" }, " Manage"));

/**
 * The title and content of `#/stack/NAME`.
 * @param {string} encoded
 * @param {() => void} changed
 */
export function stack(encoded, changed) {
  const name = stackNames().find((name) => encodeURIComponent(name) === encoded);
  if (!name) return ["Not found", h("p", { class: "soft" }, "This stack no longer exists.")];
  /** @type {import("./poll.js").Polled<{name: string, expires: number}[]>} */
  const { value } = poll("/api/stacks", changed, 10000);
  const expires = value?.find((row) => row.name === name)?.expires;
  const services = sorted("service").filter((service) => service.stack === name);
  const networks = sorted("network").filter((network) => network.stack === name);
  return [`Stack ${name}`, [
    expires && h("p", { key: "expires" }, `It is removed automatically ${when(expires)}.`),
    h("ul", { class: "things" },
      services.map((service) => h("li", { key: service.id },
        h("a", { href: `#/service/${service.id}` }, service.name), h("span", { class: "soft" }, count(service)))),
      networks.map((network) => h("li", { key: network.id }, network.name, h("span", { class: "soft" }, "network")))),
    revisions(name, changed),
    h("p", { class: "actions" }, removeButton("stack", name, { next: "#/" })),
    h("p", { class: "command" }, h("code", null, `skep stack services ${name}`)),
  ]];
}
