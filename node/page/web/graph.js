// Who may talk to whom, and how much they do: services, and the networks that they share.

import { h } from "./dom.js";
import { sorted, swarm } from "./swarm.js";
import { calls } from "./usage.js";
import { hue, plural } from "./words.js";

const WIDTH = 560;
const ROW = 34;
const BETWEEN = 190;
const TALK_SHOWN = 20;
/** A diagram of more services would push the list far down. */
const UNFOLDED_MAX = 24;

/** What the sheet shows for `#/networks`: services on one side, networks on the other, a line for each that
 * a service is on. Whoever a line leads to the same network may reach each other by name. The more a service
 * talked there in the last hour, the wider is its line. */
export function graph() {
  const networks = sorted("network").map((network) => ({ ...network, of: [], talk: [] }));
  const byId = new Map(networks.map((network) => [network.id, network]));
  const services = sorted("service").filter((service) => service.networks.length > 0);
  for (const service of services) for (const id of service.networks) byId.get(id)?.of.push(service);
  for (const [from, to, count] of calls()) talkOn(byId, from, to)?.talk.push([from, to, count]);
  const used = networks.filter((network) => network.of.length > 0);
  const height = Math.max(services.length, used.length, 1) * ROW + 10;
  const y = (at, count) => ((at + 0.5) * height) / count;
  const places = new Map(services.map((service, at) => [service.id, y(at, services.length)]));
  return ["Service connectivity", [
    services.length === 0 && h("p", { class: "soft" }, "No service is on a network yet."),
    services.length > 0 && folded(services.length, h("svg", { class: "graph", viewBox: `0 0 ${WIDTH} ${height}`, role: "img", "aria-label": "Services and their networks; also listed below" },
      used.flatMap((network, at) => network.of.map((service) => line(service, width(network, service), places.get(service.id), y(at, used.length)))),
      services.map((service) => h("text", { x: BETWEEN - 12, y: places.get(service.id) + 5, "text-anchor": "end" }, short(service.name))),
      used.map((network, at) => h("text", { x: WIDTH - BETWEEN + 12, y: y(at, used.length) + 5, class: "net" }, short(network.name))))),
    h("ul", { class: "things" }, networks.map((network) => h("li", { key: network.id },
      h("strong", null, network.name),
      h("span", { class: "soft" }, [network.subnet, network.internal && "internal"].filter(Boolean).join(" · ")),
      network.of.length > 0 && h("p", null, network.of.map((service, at) => [at > 0 && ", ", h("a", { href: `#/service/${service.id}` }, service.name)])),
      network.talk.length > 0 && h("ul", { class: "talk" }, network.talk.slice(0, TALK_SHOWN).map(([from, to, count]) =>
        h("li", { key: `${from} ${to}` }, `${swarm.service.get(from).name} → ${swarm.service.get(to).name}: ${plural(count, "call")} in the last hour`)))))),
    h("p", { class: "command" }, h("code", null, "skep network ls")),
  ]];
}

/**
 * @param {number} count
 * @param {object} diagram
 */
const folded = (count, diagram) =>
  count <= UNFOLDED_MAX ? diagram : h("details", { class: "create" }, h("summary", null, `Diagram of ${count} services`), diagram);

/** The first network that two services share, which is the one that names lead to. */
function talkOn(networks, from, to) {
  const [caller, called] = [swarm.service.get(from), swarm.service.get(to)];
  return networks.get(caller?.networks.find((id) => called?.networks.includes(id)));
}

function width(network, { id }) {
  const count = network.talk.reduce((sum, [from, to, count]) => sum + (from === id || to === id ? count : 0), 0);
  return 2 + 1.5 * Math.log10(1 + count);
}

function line(service, width, from, to) {
  const [left, right] = [BETWEEN, WIDTH - BETWEEN];
  const middle = (left + right) / 2;
  return h("path", { d: `M${left} ${from}C${middle} ${from} ${middle} ${to} ${right} ${to}`, "stroke-width": width.toFixed(1), "--hue": hue(service.id) });
}

const short = (name) => (name.length > 22 ? `${name.slice(0, 21)}…` : name);
