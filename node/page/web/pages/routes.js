// Routes, their certificates, and why one is failing.

import { h } from "../dom.js";
import { alert, badge, command } from "../parts.js";
import { poll } from "../poll.js";
import { external } from "../routes.js";
import { table } from "../table.js";

/** @typedef {import("../routes.js").Route} Route */

/** @type {Record<string, string>} */
const SOURCES = { acme: "ACME certificate", secret: "Certificate from a secret", local: "Local CA certificate" };

/** `#/routes`. Failing routes come first. @param {() => void} changed */
export function routes(changed) {
  /** @type {import("../poll.js").Polled<Route[]>} */
  const { value, error } = poll("/api/routes", changed);
  return ["Routes", [
    alert(error),
    table({
      id: "routes", label: "Routes", rows: value, key: ({ name, service }) => `${name} ${service}`, sort: "State",
      empty: ["No routes yet. Add ", h("code", null, "x-skep: {routes: [shop.example.com]}"), " to a service."],
      columns: [
        { title: "Route", value: (row) => row.name, cell: ({ name, url }) => (url ? external(url, name) : name) },
        {
          title: "State", value: state,
          cell: (row) => [badge(row.errors.length > 0 ? "bad" : "good", state(row)), row.errors.map((text) => h("small", { class: "bad" }, text))],
        },
        {
          title: "Service", wide: true, value: (row) => row.serviceName,
          cell: ({ service, serviceName, weight }) => [service ? h("a", { href: `#/service/${service}` }, serviceName) : serviceName, weight !== null && h("small", null, `weight ${weight}`)],
        },
        { title: "Tasks", kind: "number", wide: true, value: (row) => row.tasks, cell: (row) => row.tasks },
        {
          title: "Certificate", wide: true, value: (row) => row.expires, text: source,
          cell: (row) => [source(row), row.expires !== null && h("small", null, `valid until ${new Date(row.expires).toLocaleString()}`)],
        },
      ],
    }, changed),
    command("skep route ls"),
  ]];
}

/** @param {Route} route */
const state = ({ errors, asleep }) => (errors.length > 0 ? "failing" : asleep ? "scaled to zero" : "serving");

/** @param {Route} route */
const source = ({ certificate }) => SOURCES[certificate] ?? "No certificate";
