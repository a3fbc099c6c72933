// Who may talk to whom, and how much they do: services, and the networks that they share.

import { h } from "../dom.js";
import { command, panel, serviceLinks } from "../parts.js";
import { removeButton } from "../removal.js";
import { may, sorted, swarm } from "../swarm.js";
import { table } from "../table.js";
import { hue, plural } from "../words.js";
import { calls } from "./usage.js";

const WIDTH = 560;
const ROW = 34;
const BETWEEN = 190;
const TALK_SHOWN = 20;
/** A diagram of more services would push the list far down. */
const UNFOLDED_MAX = 24;

/** The title and content of `#/networks`: services on one side, networks on the other, a line for each that
 * a service is on. Whoever a line leads to the same network may reach each other by name. The more a service
 * talked there in the last hour, the wider is its line. */
export function graph(changed) {
  const networks = sorted("network").map((network) => ({ ...network, of: [], talk: [] }));
  const byId = new Map(networks.map((network) => [network.id, network]));
  const services = sorted("service").filter((service) => service.networks.length > 0);
  for (const service of services) for (const id of service.networks) byId.get(id)?.of.push(service);
  for (const [from, to, count] of calls()) talkOn(byId, from, to)?.talk.push([from, to, count]);
  const used = networks.filter((network) => network.of.length > 0);
  const height = Math.max(services.length, used.length, 1) * ROW + 10;
  const y = (at, count) => ((at + 0.5) * height) / count;
  const places = new Map(services.map((service, at) => [service.id, y(at, services.length)]));
  return ["Networks", [
    services.length > 0 && folded(services.length, h("svg", { class: "graph", viewBox: `0 0 ${WIDTH} ${height}`, role: "img", "aria-label": "Services and their networks; also listed below" },
      used.flatMap((network, at) => network.of.map((service) => line(service, width(network, service), places.get(service.id), y(at, used.length)))),
      services.map((service) => h("text", { x: BETWEEN - 12, y: places.get(service.id) + 5, "text-anchor": "end" }, short(service.name))),
      used.map((network, at) => h("text", { x: WIDTH - BETWEEN + 12, y: y(at, used.length) + 5, class: "net" }, short(network.name))))),
    table({
      id: "networks", label: "Networks", rows: networks, key: (row) => row.id, sort: "Name", empty: "No networks yet.",
      columns: [
        { title: "Name", value: (row) => row.name, cell: (row) => [row.name, row.internal && h("small", null, "internal")] },
        { title: "Subnet", wide: true, value: (row) => row.subnet, cell: (row) => row.subnet },
        { title: "Services", value: (row) => row.of.length, text: (row) => row.of.map(({ name }) => name).join(" "), cell: (row) => serviceLinks(row.of) },
        {
          title: "Calls in the last hour", wide: true,
          cell: ({ talk }) => talk.slice(0, TALK_SHOWN).map(([from, to, count]) => h("p", null, `${swarm.service.get(from).name} → ${swarm.service.get(to).name}: ${plural(count, "call")}`)),
        },
        may("operator") && { title: "Actions", kind: "actions", cell: ({ id, name }) => name !== "ingress" && removeButton("network", name, { ids: [id] }) },
      ],
    }, changed),
    command("skep network ls"),
  ]];
}

/**
 * @param {number} count
 * @param {object} diagram
 */
const folded = (count, diagram) =>
  count <= UNFOLDED_MAX ? panel("Which services can reach each other", diagram) : h("details", { key: "diagram", class: "create" }, h("summary", null, `Diagram of ${count} services`), diagram);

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
