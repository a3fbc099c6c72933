// The list of stacks, and one stack with its services, history and expiry.

import { when } from "../account.js";
import { h } from "../dom.js";
import { badge, command, notFound, section, time } from "../parts.js";
import { poll } from "../poll.js";
import { removeButton } from "../removal.js";
import { may, sorted, stackNames } from "../swarm.js";
import { table } from "../table.js";
import { plural, quoted } from "../words.js";
import { revisions } from "./revisions.js";
import { serviceTable, servicesWithHealth, severity, stackLink } from "./services.js";

/** `#/stacks` @param {() => void} changed */
export function stacks(changed) {
  const rows = summaries(changed);
  return ["Stacks", [
    table({
      id: "stacks", label: "Stacks", rows, key: (row) => row.name, sort: "Name",
      empty: ["No stacks yet. ", may("operator") && h("a", { href: "#/deploy" }, "Deploy a stack")],
      columns: [
        { title: "Name", value: (row) => row.name, cell: (row) => stackLink(row.name) },
        { title: "State", value: severity, text: (row) => row.word, cell: (row) => badge(row.is, row.word) },
        { title: "Services", kind: "number", value: (row) => row.services, cell: (row) => row.services },
        { title: "Tasks", kind: "number", wide: true, value: (row) => row.done, cell: (row) => `${row.done}/${row.wanted}` },
        { title: "Changed", kind: "time", wide: true, value: (row) => row.updated, cell: (row) => row.updated > 0 && time(row.updated) },
        rows.some((row) => row.expires) && { title: "Expires", wide: true, value: (row) => row.expires, cell: (row) => row.expires && when(row.expires) },
      ],
    }, changed),
    command("skep stack ls"),
  ]];
}

/**
 * `#/stack/NAME`
 * @param {string} encoded
 * @param {() => void} changed
 */
export function stack(encoded, changed) {
  const found = summaries(changed).find(({ name }) => encodeURIComponent(name) === encoded);
  if (!found) return notFound("stack");
  const { name, is, word, expires } = found;
  const networks = sorted("network").filter((network) => network.stack === name).map((network) => network.name);
  return [`Stack ${name}`, [
    section("Services", serviceTable(name, changed)),
    networks.length > 0 && h("p", { key: "networks", class: "soft" }, `Networks: ${networks.join(", ")}`),
    revisions(name, changed),
    command(`skep stack services ${quoted(name)}`),
  ], {
    parent: ["Stacks", "#/stacks"],
    status: [badge(is, word), expires && ` It is removed automatically ${when(expires)}.`],
    actions: removeButton("stack", name, { next: "#/" }),
  }];
}

/** @param {() => void} changed */
function summaries(changed) {
  /** @type {{name: string, expires: number}[]} */
  const dates = poll("/api/stacks", changed, 10000).value ?? [];
  const expiries = new Map(dates.map(({ name, expires }) => [name, expires]));
  /** @type {Map<string, any[]>} */
  const members = new Map(stackNames().map((name) => [name, []]));
  for (const service of servicesWithHealth()) members.get(service.stack)?.push(service);
  return [...members].map(([name, services]) => {
    const [bad, busy] = ["bad", "busy"].map((is) => services.filter((service) => service.health.is === is).length);
    const [is, word] = bad > 0 ? ["bad", `${plural(bad, "service")} failing`] : busy > 0 ? ["busy", "changing"] : services.length > 0 ? ["good", "running"] : ["", "empty"];
    return {
      name, is, word, services: services.length, expires: expiries.get(name),
      done: services.reduce((sum, service) => sum + service.done + service.finished, 0),
      wanted: services.reduce((sum, service) => sum + service.wanted, 0),
      updated: Math.max(0, ...services.map((service) => service.updated)),
    };
  });
}
