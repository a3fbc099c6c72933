// The swarm at a glance: is all well, why not, where is what, and what happened.

import { h } from "./dom.js";
import { byName, isFresh, link, may, sorted, stackNames, swarm, tasksBy } from "./swarm.js";
import { visitorWelcome } from "./visitor.js";
import { ago, bytes, count, health, hue, image, isOld, isThere, plural, taskIs, taskName, told, verdict } from "./words.js";

/** With more tasks on one node, a service is named once, and each task is a square with its number. */
const NAMED_REPLICAS_MAX = 3;
/** A longer list of services scrolls, and has a filter. */
const SHORT_LIST_MAX = 12;
const EVENTS_SHOWN = 40;

let filter = "";

export function home(changed) {
  const ofService = tasksBy((task) => task.service);
  const services = sorted("service").map((service) => {
    const tasks = ofService.get(service.id) ?? [];
    return { ...service, health: health(service, tasks) };
  });
  const nodes = sorted("node");
  const [is, sentence] = isFresh() ? verdict(services, nodes) : ["", "The swarm's state is unknown"];
  if (link.knownAt === 0) return h("div", { class: "top" }, h("header", { class: "verdict", "data-is": is }, h("h1", { id: "title", tabindex: -1 }, sentence)));
  const running = [...swarm.task.values()].filter((task) => taskIs(task) === "running").length;
  const visitor = visitorWelcome(services, changed);
  const counts = [...(visitor ? [] : [plural(nodes.length, "node")]), plural(services.length, "service"), plural(running, "running task")];
  const isLong = services.length > SHORT_LIST_MAX;
  if (!isLong) filter = "";
  const shown = services.filter(({ name }) => matches(name));
  return [
    h("div", { class: visitor ? "top own" : "top" },
      visitor,
      h("header", { class: "verdict", "data-is": is },
        h("h1", { id: "title", tabindex: -1 }, sentence),
        h("p", null, !isFresh() && "Last known: ", counts.join(" · "))),
      !visitor && isFresh() && services.length === 0 && may("operator") && welcome(),
      isLong && filterField(changed),
      reasons(shown)),
    services.length + stackNames().length > 0 && h("section", { class: isLong ? "services long" : "services", "aria-labelledby": "services" },
      h("h2", { id: "services" }, filter ? `Services (${shown.length} of ${services.length})` : "Services"), stacks(shown)),
    !visitor && hives(nodes),
    events(),
  ];
}

/** @param {string} name */
const matches = (name) => name.toLowerCase().includes(filter);

/** @param {() => void} changed */
function filterField(changed) {
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    filter = target.value.trim().toLowerCase();
    changed();
  };
  const label = "Find a service or stack";
  return h("input", { type: "search", class: "filter", "aria-label": label, placeholder: label, defaultValue: filter, oninput });
}

function welcome() {
  return h("section", { class: "card welcome" },
    h("h2", null, "No services yet"),
    h("p", null, "Drop a compose file anywhere on this page, or deploy it from a terminal:"),
    h("pre", { tabindex: 0 }, `skep stack deploy -c compose.yml ${link.stack ?? "hello"}`),
    h("a", { class: "button", href: "#/deploy" }, "Deploy your first stack"),
    h("p", { class: "links" }, "Have a .wasm file? ", h("a", { href: "#/upload" }, "Upload a component")));
}

function reasons(services) {
  const stuck = services.filter(({ health, update }) => health.why.length > 0 && (health.is === "bad" || update?.state === "updating"));
  return stuck.length > 0 && h("section", { class: "reasons", "aria-label": "Why services are not running" },
    stuck.map((service) => h("a", { key: service.id, class: "card reason", "data-is": service.health.is, href: `#/service/${service.id}` },
      h("strong", null, `${service.name} `),
      h("span", { class: "soft" }, count(service)),
      service.health.why.slice(0, 3).map((line) => h("span", { class: "line" }, line)))));
}

function stacks(services) {
  const groups = Map.groupBy ? Map.groupBy(services, (service) => service.stack ?? "") : group(services);
  for (const name of stackNames()) if (!groups.has(name) && matches(name)) groups.set(name, []);
  return [...groups].sort(([a], [b]) => a.localeCompare(b)).map(([stack, members]) =>
    h("div", { key: stack, class: "stack" },
      stack && h("h3", null, h("a", { href: `#/stack/${encodeURIComponent(stack)}` }, stack, h("span", { class: "more" }, " Manage"))),
      h("ul", null, members.map((service) => h("li", { key: service.id }, serviceRow(service))))));
}

function group(services) {
  const groups = new Map();
  for (const service of services) {
    const stack = service.stack ?? "";
    groups.set(stack, [...(groups.get(stack) ?? []), service]);
  }
  return groups;
}

/** The name without the stack's, which stands above it or is told by the colour. */
const ownName = ({ name, stack }) => (stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);

function serviceRow(service) {
  return h("a", { class: "service", href: `#/service/${service.id}`, "--hue": hue(service.id) },
    h("span", { class: "dot", "aria-hidden": true }),
    h("span", { class: "name" }, ownName(service)),
    h("span", { class: "count" }, `${service.done + service.finished}/${service.wanted}`),
    h("span", { class: "image" }, service.external ? `external (${service.external})` : image(service.image)),
    h("span", { class: "state", "data-is": service.health.is }, service.health.word));
}

function hives(nodes) {
  const onNode = tasksBy((task) => (isThere(task) && matches(taskName(task)) ? (task.node ?? "") : "gone"));
  const waiting = onNode.get("") ?? [];
  const isMixed = [...swarm.task.values()].some((task) => isThere(task) && (isOld(task) || taskIs(task) === "starting"));
  return h("section", { class: "nodes", "aria-labelledby": "nodes" },
    h("h2", { id: "nodes" }, "Nodes"),
    isMixed && h("p", { class: "legend" }, "Striped: previous version. Dashed: starting."),
    h("div", { class: "hives" },
      waiting.length > 0 && h("section", { key: "waiting", class: "hive waiting", "aria-label": "Tasks without a node" },
        h("h3", null, "Waiting for a node"), cells(waiting)),
      nodes.map((node) => hive(node, onNode.get(node.id) ?? []))));
}

function hive(node, tasks) {
  const state = node.state === "ready" ? (node.availability === "active" ? "" : node.availability) : node.state;
  return h("section", { key: node.id, class: "hive", "data-state": state, "aria-label": `Node ${node.name}` },
    h("h3", null,
      h("a", { href: `#/node/${node.id}` }, node.name),
      state && h("span", { class: "state", "data-is": node.state === "down" ? "bad" : "busy" }, state),
      node.conditions.map(({ name, text }) => h("span", { key: name, class: "state", "data-is": "bad", title: text }, name))),
    h("p", { class: "soft" }, [node.leader ? "leader" : node.role, `${node.cpus} CPU`, bytes(node.memory)].join(" · ")),
    tasks.length > 0 ? cells(tasks) : h("p", { class: "none" }, !isFresh() ? "unknown" : filter ? "no matching tasks" : "no tasks"));
}

function cells(tasks) {
  const groups = new Map(tasks.map((task) => [swarm.service.get(task.service), []]));
  for (const task of tasks.sort((a, b) => (a.slot ?? 0) - (b.slot ?? 0))) groups.get(swarm.service.get(task.service)).push(cell(task));
  return h("ul", { class: "cells" }, [...groups].sort(([a], [b]) => byName(a, b)).map(([service, tiles]) =>
    tiles.length <= NAMED_REPLICAS_MAX ? tiles : h("li", { key: service.id, class: "replicas" },
      h("a", { href: `#/service/${service.id}` }, tileName(service)), h("ul", null, tiles))));
}

/** @param {{name: string, stack?: string}} service */
const tileName = (service) => [ownName(service), service.stack && [" ", h("small", null, service.stack)]];

/** What each task looked like last, and what of its service that depended on. */
const drawn = new WeakMap();

function cell(task) {
  const service = swarm.service.get(task.service);
  const known = drawn.get(task);
  if (known?.service === service) return known.node;
  const [is, old, name] = [taskIs(task), isOld(task), taskName(task)];
  const words = [name, is === "running" ? "running" : task.state, old && "older version"].filter(Boolean).join(", ");
  // Voice control finds a link by its visible words, in their order.
  const label = service.stack ? `${ownName(service)} ${service.stack}${words.slice(service.name.length)}` : words;
  const node = h("li", { key: task.id },
    h("a", { class: "cell", "data-is": is, "data-old": old, href: `#/task/${task.id}`, "aria-label": label, title: words, "--hue": hue(task.service) },
      h("span", { class: "name" }, tileName(service)),
      h("span", { class: "slot" }, task.slot ?? "∗")));
  drawn.set(task, { service, node });
  return node;
}

function events() {
  const last = [...swarm.event.values()].sort((a, b) => (a.id < b.id ? 1 : -1)).slice(0, EVENTS_SHOWN);
  return last.length > 0 && h("section", { class: "events", "aria-labelledby": "events" },
    h("h2", { id: "events" }, "Recent events"),
    h("ol", { tabindex: 0, "aria-labelledby": "events" }, last.map((event) => {
      const [what, happened] = told(event);
      return h("li", { key: event.id, "data-is": event.error ? "bad" : null },
        h("strong", null, what), ` ${happened} `, h("time", null, ago(event.at)));
    })));
}
