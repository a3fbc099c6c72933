// `#/service/ID/TAB`: a service's tasks, logs, shell, usage, settings and history.

import { imageAct, scaleAct } from "../acts.js";
import { changeButton } from "../confirm.js";
import { h } from "../dom.js";
import { budget, lentTo } from "../lent.js";
import { logs } from "../logs.js";
import { alert, badge, command, facts, imageName, notFound, panel, summary, tabs, time, why } from "../parts.js";
import { poll } from "../poll.js";
import { serviceButtons } from "../removal.js";
import { links } from "../routes.js";
import { may, swarm } from "../swarm.js";
import { table } from "../table.js";
import { bytes, count, health, image } from "../words.js";
import { passwordForm } from "./password.js";
import { rollout } from "./rollout.js";
import { stackLink } from "./services.js";
import { shell, taskTable } from "./tasks.js";
import { lastHour } from "./usage.js";

/**
 * @typedef {{version: number, since: number | null, image: string, replicas: number | null, changed: string[] | null}} Version
 * @typedef {object} Details
 * @property {string} egress
 * @property {{name: string, url: string, secret: string, allow: string[]}[]} upstreams
 * @property {[string, string][]} options
 * @property {{kind: string, source: string | null, target: string, readOnly: boolean}[]} mounts
 * @property {string[]} command
 * @property {string[]} constraints
 * @property {Version[]} history
 */

/** The fields of a spec that users know by another name. @type {Record<string, string>} */
const FIELDS = {
  args: "arguments", command: "entrypoint", dir: "working directory", endpoint: "ports", env: "environment", force_update: "restart",
  mode: "replicas", restart: "restart policy", rollback: "rollback config", update: "update config",
};

/**
 * @param {string} id Or the service's name.
 * @param {string | undefined} tab
 * @param {() => void} changed
 */
export function service(id, tab, changed) {
  const row = swarm.service.get(id) ?? [...swarm.service.values()].find(({ name }) => name === id);
  if (!row) return notFound("service");
  const state = health(row, [...swarm.task.values()].filter((task) => task.service === row.id));
  return [row.name, [
    links(row, changed),
    row.setback?.undone && h("p", { key: "setback", class: "why", role: "status" }, `Version ${row.setback.version}: ${row.setback.cause}`),
    tabs(`#/service/${id}`, tab, {
      Tasks: () => tasks(row, state, changed),
      Logs: () => logs(`service=${row.id}`, `skep service logs --follow ${row.name}`),
      Shell: may("operator") && !row.external && (() => shell(row.id, changed)),
      Usage: () => usage(row),
      Settings: () => settings(row, changed),
      History: () => history(row, changed),
    }),
  ], { parent: ["Services", "#/services"], status: [badge(state.is, state.word), ` ${count(row)}`], actions: serviceButtons(row) }];
}

/**
 * @param {{id: string}} service
 * @param {() => void} changed
 * @returns {import("../poll.js").Polled<Details>}
 */
const details = ({ id }, changed) => poll(`/api/service?service=${id}`, changed);

/** @param {{cpus: number, memory: number}} service */
const limits = ({ cpus, memory }) => [cpus && `${cpus} CPU`, memory && bytes(memory)].filter(Boolean).join(", ");

/** @param {{ports: {published: number, target: number, protocol: string}[]}} service */
const ports = ({ ports }) => ports.map(({ published, target, protocol }) => `${published} → ${target}/${protocol}`).join(", ");

/** @param {unknown[]} items */
const lines = (items) => items.map((item) => h("p", null, item));

/**
 * @param {any} service
 * @param {{is: string, why: string[], note?: string | null}} state
 * @param {() => void} changed
 */
function tasks(service, state, changed) {
  const { update } = service;
  return [
    why(state.why, state.is),
    state.note && h("p", { key: "note", class: "soft" }, state.note),
    summary({
      Image: !service.external && imageName(image(service.image)),
      "External server": service.external,
      Stack: service.stack && stackLink(service.stack),
      Mode: service.mode,
      Published: ports(service),
      Update: update && [`${update.message || update.state}, `, time(update.at)],
      Changed: time(service.updated),
    }),
    rollout(service, changed),
    scaleAct(service, changed),
    taskTable({ service: service.id }, changed),
    command(`skep service ps ${service.name}`),
  ];
}

/** @param {any} service */
function usage(service) {
  return [
    lastHour(service.id) ?? h("p", { key: "unused", class: "card empty" }, "No usage in the last hour. Nodes report it once a minute."),
    h("p", { key: "limits", class: "soft" }, "The sum of all tasks. ", limits(service) && `Each task is limited to ${limits(service)}.`),
  ];
}

/**
 * @param {any} service
 * @param {() => void} changed
 */
function settings(service, changed) {
  const { value, error } = details(service, changed);
  /** @type {string[] | undefined} */
  const env = poll(`/api/settings?service=${service.id}`, changed).value?.env;
  return [
    alert(error),
    imageAct(service, changed),
    value && h("div", { key: "settings", class: "panels" },
      panel("Grants", h("p", { class: "soft" }, "Its tasks can access only what is granted."), facts({
        Egress: value.egress || "any destination",
        Networks: service.networks.map((/** @type {string} */ id) => swarm.network.get(id)?.name ?? id).join(", ") || "none",
        Published: ports(service),
        Mounts: lines(value.mounts.map(({ kind, source, target, readOnly }) => `${target}: ${kind}${source ? ` ${source}` : ""}${readOnly ? ", read-only" : ""}`)),
        Configs: service.configs.join(", "),
        Secrets: service.secrets.join(", "),
        Limits: limits(service),
      })),
      panel("Configuration", facts({
        Image: !service.external && imageName(service.image),
        Kind: service.kind,
        Command: value.command.length > 0 && h("code", null, value.command.join(" ")),
        Constraints: lines(value.constraints),
        ...Object.fromEntries(value.options.map(([name, text]) => [name, h("code", null, text || "(empty)")])),
      })),
      panel("Environment", env?.length ? h("pre", { tabindex: 0 }, env.join("\n")) : h("p", { class: "soft" }, env ? "No variables." : "Loading …")),
      panel("Upstreams", upstreams(value, lentTo(service.stack, changed)))),
    passwordForm(service, changed),
    command(`skep service inspect --pretty ${service.name}`),
  ];
}

/**
 * @param {Details} details
 * @param {import("../lent.js").Lent[]} lent
 */
function upstreams({ upstreams }, lent) {
  /** @param {string[]} allow */
  const rules = (allow, otherwise = "every request") => h("p", { class: "soft" }, `Allows ${allow.join(", ") || otherwise}.`);
  const all = [
    ...upstreams.map(({ name, url, secret, allow }) => [name, [`${url}, with the key in secret ${secret}`, rules(allow)]]),
    ...lent.map((each) => [each.name, ["Lent by the invitation. ", budget(each), rules(each.allow, "no request")]])];
  return all.length > 0 ? facts(Object.fromEntries(all)) : h("p", { class: "soft" }, "None. An upstream lets tasks call an API without seeing its key.");
}

/**
 * @param {any} service
 * @param {() => void} changed
 */
function history(service, changed) {
  const { value, error } = details(service, changed);
  const rows = value?.history;
  /** @param {Version} row */
  const failure = (row) => service.setback?.version === row.version && service.setback.cause;
  return [
    alert(error),
    table({
      id: `history ${service.id}`, label: "Versions", rows, key: (row) => String(row.version), empty: null,
      columns: [
        { title: "Version", kind: "number", value: (row) => row.version, cell: (row) => row.version },
        { title: "Image", value: (row) => row.image, cell: (row) => [h("span", { title: row.image }, imageName(image(row.image))), h("small", { class: "narrow" }, changes(row)), failure(row) && h("small", { class: "bad" }, failure(row))] },
        service.replicas !== null && { title: "Replicas", kind: "number", wide: true, value: (row) => row.replicas, cell: (row) => row.replicas },
        { title: "Changed", wide: true, text: changes, cell: changes },
        { title: "Since", kind: "time", wide: true, value: (row) => row.since, cell: (row) => row.since !== null && time(row.since) },
        { title: "Actions", kind: "actions", cell: (row) => (failure(row) ? badge("bad", "failed") : row === rows?.[0] ? badge("good", "current") : may("operator") && rollBack(service, row)) },
      ],
    }, changed),
    service.stack && h("p", { key: "stack", class: "soft links" }, "To roll back all its services together, open the stack ", stackLink(service.stack), "."),
    command(`skep service history ${service.name}`),
  ];
}

/** @param {Version} version */
function changes({ version, changed }) {
  if (!changed) return version === 0 ? "created" : "";
  const names = changed.map((key) => (key === "com.docker.stack.image" ? "image" : (FIELDS[key] ?? key.replace(/^skep\./, ""))));
  return [...new Set(names)].join(", ") || "nothing";
}

/**
 * @param {{id: string, name: string}} service
 * @param {Version} version
 */
function rollBack({ id, name }, { version }) {
  const request = { act: "rollback", service: id, to: version };
  return changeButton("Roll back", request, { title: `Roll ${name} back to version ${version}?`, name: `Roll back to version ${version}` });
}
