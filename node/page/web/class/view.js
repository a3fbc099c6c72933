// `#/class/INVITATION`: all visitors of an invitation on one screen. `#/class` lists the invitations.

import { say } from "../ask.js";
import { change } from "../confirm.js";
import { download } from "../download.js";
import { h } from "../dom.js";
import { KINDS } from "../editor/faults.js";
import { nowOf, timeLeft } from "../expiry.js";
import { forbidden, staleNotice } from "../parts.js";
import { poll } from "../poll.js";
import { portUrls } from "../routes.js";
import { signOutButton } from "../signout.js";
import { byName, isFresh, may, swarm, tasksBy } from "../swarm.js";
import { ago, cause, health, plural } from "../words.js";
import { causeOf, faultOf, followLogs } from "./failures.js";
import { invitations } from "./invitations.js";
import { update } from "./link.js";
import { settings } from "./settings.js";
import { classUse, visitorUse } from "./upstreams.js";

/** @import { Visitor, Visitors } from "../expiry.js" */

const REFRESH_MS = 2000;
/** A visitor who only undoes a mistake does not save again, so an old failure needs no attention. */
const RECENT_MS = 10 * 60_000;
/** @type {Record<string, {text: string, minutes: number}>} */
const EXTENSIONS = { "15m": { text: "15 min", minutes: 15 }, "1h": { text: "1 hour", minutes: 60 }, "1d": { text: "1 day", minutes: 1440 } };

let extension = "1h";

await new Promise((onload, onerror) =>
  document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href: "/class/style.css", onload, onerror })));

/** `#/class`, which is an ordinary page. @param {() => void} changed */
export const list = (changed) => ["Invitations", may("admin") ? invitations(changed) : forbidden()];

/** @param {string} name @param {() => void} changed */
export function view(name, changed) {
  const [title, actions, content] = location.hash.split("/")[3] === "settings" ? linkAndKeys(name, changed) : classroom(name, changed);
  document.title = `${title} · Skep`;
  return h("main", { key: `class ${name}`, class: "class" },
    h("header", null,
      h("a", { class: "brand", href: "#/class", "aria-label": "Back to the invitations" },
        "‹", h("img", { src: "/skep.svg", alt: "", width: 26, height: 26 })),
      h("h1", { id: "title", tabindex: -1 }, title),
      actions,
      signOutButton()),
    staleNotice(),
    content);
}

/** @param {string} name @param {() => void} changed */
const linkAndKeys = (name, changed) => [
  `Link and keys of ${name}`,
  h("a", { key: "other", class: "button quiet", href: `#/class/${name}` }, "Follow the class"),
  may("admin") ? settings(name, (all) => timeControls(name, all, changed), changed) : forbidden()];

/** @param {string} name @param {Visitors} all @param {() => void} changed */
function timeControls(name, all, changed) {
  /** @param {{target: HTMLSelectElement}} event */
  const onchange = ({ target }) => {
    extension = target.value;
    changed();
  };
  const extendAll = () => update(name, { extend: extension });
  return may("admin") && all.visitors.length > 0 && [
    h("label", { key: "by" }, "Extend by ", h("select", { onchange, value: extension }, Object.entries(EXTENSIONS).map(([value, { text }]) => h("option", { value }, text)))),
    all.visitors.some((it) => !it.isInvitationRemoved) && h("button", { key: "extend", type: "button", class: "quiet", onclick: extendAll }, "Extend all"),
  ];
}

/** @param {import("../expiry.js").VisitorService} service @param {number} now */
const needsHelp = ({ failed, error, saved }, now) => (failed ? now - Number(saved) < RECENT_MS : error !== "");

/** @param {string} name @param {() => void} changed */
function classroom(name, changed) {
  const query = `?invitation=${encodeURIComponent(name)}`;
  /** @type {import("../poll.js").Polled<Visitors>} */
  const { value, error } = poll(`/api/visitors${query}`, changed, REFRESH_MS);
  /** @type {import("../routes.js").Route[]} */
  const routes = poll("/api/routes", changed, 5 * REFRESH_MS).value ?? [];
  const lent = poll(`/api/invitations/usage${query}`, changed, REFRESH_MS).value ?? [];
  const visitors = [...(value?.visitors ?? [])].sort(byName);
  const now = value ? nowOf(value) : 0;
  const tasks = tasksBy((/** @type {{service: string}} */ task) => task.service);
  followLogs(visitors.flatMap((visitor) => visitor.services.map(({ id }) => tasks.get(id) ?? [])), changed);
  /** @param {Visitor} visitor */
  const recentFault = (visitor) => visitor.services.map(({ id }) => faultOf(tasks.get(id) ?? [], now - RECENT_MS)).find(Boolean);
  const troubled = visitors.filter((visitor) => recentFault(visitor) || visitor.services.some((service) => needsHelp(service, now))).length;
  const collect = () => download(name, `/api/visitors/download${query}`).then(
    () => say("Downloaded. Running a project trusts its author; see its README.txt. If a project could not be read, MISSING.txt in the archive says why."),
    (error) => say(`Not downloaded: ${error.message}`, "bad"));
  const actions = [
    value && visitors.length > 0 && [
      h("p", { class: "soft", role: "status" }, !isFresh() && "Last known: ", plural(visitors.length, "visitor"), troubled > 0 && `, ${troubled} with an error`),
      timeControls(name, value, changed),
      h("button", { type: "button", onclick: collect }, "Download all")],
    may("admin") && h("a", { key: "other", class: "button quiet", href: `#/class/${name}/settings` }, "Link and keys"),
  ];
  const apart = visitors.filter((it) => it.isInvitationRemoved);
  /** @param {Visitor[]} some */
  const cards = (some) => h("ul", { key: "seats", class: "seats", "aria-label": "Visitors" }, some.map((visitor) => card(visitor, now, routes, tasks, lent, recentFault(visitor))));
  return [`Visitors of ${name}`, actions, [
    error && h("p", { key: "error", class: "why", role: "alert" }, error),
    value && !error && isFresh() && visitors.length === 0 && h("p", { key: "none", class: "soft" }, "This invitation has no visitors. They appear here when they join, and stay until they are deleted."),
    classUse(lent),
    cards(visitors.filter((it) => !it.isInvitationRemoved)),
    apart.length > 0 && h("section", { key: "apart", class: "apart", "aria-labelledby": "apart" },
      h("h2", { id: "apart" }, "Visitors of a removed invitation"),
      h("p", { class: "soft" }, "They came with an invitation of this name that no longer exists. They get no lent key, and Extend all leaves them out. ",
        may("admin") && h("button", { type: "button", class: "link", onclick: () => extend(apart, now) }, "Extend these")),
      cards(apart)),
  ]];
}

/**
 * @param {Visitor} visitor
 * @param {number} now
 * @param {import("../routes.js").Route[]} routes
 * @param {Map<string, never[]>} tasks
 * @param {import("./upstreams.js").Lent[]} lent
 * @param {import("../editor/faults.js").Fault} [fault] A recent error of the running version.
 */
function card(visitor, now, routes, tasks, lent, fault) {
  const { name, state, expires, starter, services, unusedSaves } = visitor;
  const troubled = services.find(({ failed, error }) => failed || error);
  const app = troubled ?? services.find((service) => service.editable) ?? services[0];
  const row = app && swarm.service.get(app.id);
  const url = row && (routes.find((route) => route.service === row.id && route.url)?.url ?? portUrls(row)[0]);
  const showsFault = fault !== undefined && !(troubled?.failed && needsHelp(troubled, now));
  const error = showsFault ? fault.message : troubled && causeOf(tasks.get(troubled.id) ?? [], troubled.error);
  const { is, word } = troubled?.failed && needsHelp(troubled, now) ? { is: "bad", word: "save failed" } : state !== "active" ? { is: "busy", word: state }
    : showsFault ? { is: "bad", word: KINDS[fault.kind][0] } : row ? health(row, tasks.get(row.id)) : { is: "busy", word: "no app" };
  const saved = Math.max(0, ...[...services, ...unusedSaves].map(({ saved }) => saved ?? 0));
  const time = state !== "active" ? word !== state && state : expires && `${timeLeft(Math.max(0, expires - now))} left`;
  /** @type {(text: string, onclick: () => unknown) => unknown} */
  const action = (text, onclick) => h("button", { key: text, type: "button", class: "link", "aria-label": `${text} ${name}`, onclick }, text);
  return h("li", { key: name, class: "card", "data-is": is },
    h("p", { class: "heading" },
      h("strong", null, url ? h("a", { href: url, target: "_blank", rel: "noreferrer", title: url }, name, h("span", { "aria-hidden": true }, " ↗")) : name),
      h("span", { class: "state", "data-is": is }, word)),
    h("p", { class: "soft" }, [saved ? `${troubled?.failed ? "Failed" : "Saved"} ${ago(saved + Date.now() - now)}` : "Not saved yet", time].filter(Boolean).join(" · "), visitorUse(lent, name)),
    h("p", { class: "error" }, cause(error ?? "")),
    h("p", { class: "actions" },
      app?.editable && h("a", { href: `#/code/${app.id}${word === "save failed" ? "/failed" : ""}`, "aria-label": `Code of ${name}` }, "Code"),
      starter !== "" && action("Reset", () => change("/api/visitors/reset", { name }, { question: { title: `Reset ${name} to the starter?`, action: "Reset" } })),
      starter !== "" && action("Clear data", () => change("/api/visitors/reset", { name, clearsStores: true }, { question: { title: `Delete the data of ${name}, and reset it?`, action: "Delete" } })),
      expires && may("admin") && action("Extend", () => extend([visitor], now))));
}

/** Adds the chosen time. An expired visitor is resumed, but a suspended one is not. @param {Visitor[]} visitors @param {number} now */
function extend(visitors, now) {
  const added = EXTENSIONS[extension].minutes * 60_000;
  const tenants = visitors.filter((visitor) => visitor.expires).map(({ name, state, expires }) =>
    ({ name, expires: new Date(Math.max(Number(expires), now) + added).toISOString(), resume: state === "expired" }));
  return change("/api/act", { act: "expire", tenants });
}
