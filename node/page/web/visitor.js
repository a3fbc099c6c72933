// What a browser remembers of an accepted invitation, and the welcome on the visitor's home view.
//
// A visitor has no other way back, so the token stays in local storage until sign-out. It opens a new
// session after a restart of the browser or a change of leader.

import { copyable } from "./account.js";
import { post } from "./ask.js";
import { h } from "./dom.js";
import { removeAbandonedDrafts } from "./drafts.js";
import { endedCard, ownVisitor, saveWork, timeLeft, visitorOf } from "./expiry.js";
import { budget, lentTo, mainFile, usage } from "./lent.js";
import { poll } from "./poll.js";
import { portUrls } from "./routes.js";
import { attempt } from "./session.js";
import { isSignedIn, link, sorted } from "./swarm.js";
import { ownTenant } from "./tenants.js";

/**
 * @typedef {{tenant: string, token: string, urls: string[], setup: string}} Visit
 * @typedef {{id: string, done: number, asleep: boolean, routed: boolean, sources: boolean, ports: {published: number, protocol: string}[], health: {is: string, word: string}}} Service
 * @typedef {import("./routes.js").Route} Route
 */

const URLS_MAX = 6;
/** Only the language matters here, and that rarely changes. */
const SOURCES_REFRESH_MS = 300_000;

/** @type {Visit | null} */
let kept = attempt(() => JSON.parse(localStorage.getItem("visit") ?? "null"));
/** Whether every route served at the last render, so that they can be polled rarely. */
let isSettled = false;

export const visit = () => kept;

/** @param {Visit | null} next `null` forgets the visit. */
export function keepVisit(next) {
  kept = next;
  if (next) removeAbandonedDrafts(next);
  attempt(() => (next ? localStorage.setItem("visit", JSON.stringify(next)) : localStorage.removeItem("visit")));
}

/**
 * Signs in with the visitor's token.
 * @returns {Promise<boolean | undefined>} Whether that succeeded; `undefined` if no manager responded.
 */
export async function resumeVisit() {
  if (!kept) return false;
  return post("/api/session", { code: kept.token }).then(() => true, ({ status }) => (status === 403 ? false : undefined));
}

/** Explains the sign-in form to a visitor whose token no longer works. @param {() => void} changed */
export const endedVisit = (changed) => kept && endedCard(kept, changed, async () => (await resumeVisit()) && isSignedIn());

/** Keeps what was typed into the sign-in form if it is a visitor's token, even an expired one. @param {string} token */
export async function keepTypedVisit(token) {
  const visitor = token.startsWith("skep_") && isSecureContext ? await visitorOf(token) : null;
  if (visitor?.invitation && token !== kept?.token) keepVisit({ tenant: visitor.name, token, urls: [], setup: "" });
  return Boolean(visitor?.invitation);
}

/** Whether the signed-in user came with an invitation. @param {() => void} changed */
export const isVisitor = (changed) => link.stack !== null && (link.stack === kept?.tenant || Boolean(ownVisitor(changed)?.invitation));

/** The address of the editor, for a visitor who has an app that it can open. @param {() => void} changed */
export function editorAddress(changed) {
  const app = isVisitor(changed) && sorted("service").find((service) => service.sources);
  return app ? `#/code/${app.id}` : "";
}

/**
 * The visitor's URLs and next steps. Other users get nothing.
 * @param {Service[]} services
 * @param {() => void} changed
 */
export function visitorWelcome(services, changed) {
  if (!isVisitor(changed)) return null;
  const tenant = link.stack;
  const { token = "", setup = "", urls = [] } = kept?.tenant === tenant ? kept : {};
  /** @type {Route[] | null} */
  const routes = poll("/api/routes", changed, isSettled ? 15000 : 1000).value;
  const unrouted = services.filter((service) => !service.routed);
  const published = unrouted.flatMap((service) => portUrls(service).map((url) => ({ url, service: service.id, errors: [] })));
  /** @type {{url: string | null, service?: string, errors?: string[]}[]} */
  const known = routes ? [...routes.filter((route) => services.some((service) => service.id === route.service)), ...published] : urls.map((url) => ({ url }));
  const apps = known.filter(({ url }) => url).slice(0, URLS_MAX).map(({ url, service: id, errors }) => {
    const service = services.find((service) => service.id === id);
    return { url, service, isLive: Boolean(errors?.length === 0 && service && (service.done > 0 || service.asleep)) };
  });
  const isListed = (/** @type {Service} */ service) => !service.routed || routes?.some((route) => route.service === service.id);
  isSettled = services.every(isListed) && apps.every(({ isLive, service }) => isLive || service?.health.is === "bad");
  const left = ownVisitor(changed)?.left ?? Math.max(0, (ownTenant(changed)?.expires ?? Infinity) - Date.now());
  const unused = ownVisitor(changed)?.unusedSaves.map(({ service }) => service) ?? [];
  const first = apps[0]?.service ?? services[0];
  const editable = [first, ...services].find((service) => service?.sources);
  return h("section", { key: "visitor", class: "card visitor", "aria-labelledby": "welcome" },
    h("h2", { id: "welcome" }, `Welcome, ${tenant}`),
    apps.length > 0 && h("ul", { class: "apps", "aria-label": "Your apps" }, apps.map(({ url, service, isLive }) =>
      h("li", { key: url },
        h("a", { href: url, target: "_blank", rel: "noreferrer" }, url, h("span", { "aria-hidden": true }, " ↗")),
        h("span", { class: "state", role: "status", "data-is": isLive ? "good" : service?.health.is === "bad" ? "bad" : "busy" },
          isLive ? "live" : service && service.done === 0 ? service.health.word : "starting")))),
    editable && h("p", { key: "edit", class: "actions" }, h("a", { class: "button", href: `#/code/${editable.id}` }, "Edit the code")),
    unused.length > 0 && h("p", { key: "unused", class: "soft" }, `Your last save of ${unused.join(", ")} does not run, but is kept. `,
      h("button", { type: "button", class: "link", onclick: () => saveWork(tenant ?? "", token) }, "Download your code")),
    left < Infinity && h("p", { key: "expires", class: "soft" }, `This demo stops in ${timeLeft(left)}.`),
    lentTo(tenant, changed).map((lent) => lentApi(lent, editable, changed)),
    h("div", { class: "steps" },
      first && step(`#/edit/${first.id}`, "Change a variable", "Edit the environment, and see the app restart with it."),
      first && step(`#/service/${first.id}/logs`, "Follow the logs", "See what the app writes, and what it uses."),
      step("#/upload", "Upload a component", "Run your own .wasm file, at an address of its own."),
      editable && step("#/deploy", "Deploy a compose file", "Run several services together.")),
    token !== "" && h("details", { key: "cli" },
      h("summary", null, setup ? "Connect the command line" : "Show your access token"),
      h("p", { class: "soft" }, setup ? "Paste this into a terminal that has skep. " : "", "The token also signs you in from any browser, so keep it to yourself."),
      setup ? copyable(`${setup.trimEnd()}\nexport SKEP_TOKEN=${token}\nskep service ls`, "commands") : copyable(token, "token")));
}

/**
 * @param {import("./lent.js").Lent} lent
 * @param {Service | undefined} app
 * @param {() => void} changed
 */
function lentApi(lent, app, changed) {
  /** @type {import("./editor/project.js").Sources | null} */
  const sources = app ? poll(`/api/sources?service=${app.id}`, changed, SOURCES_REFRESH_MS).value : null;
  const file = sources ? mainFile(sources, sources.files.map(({ path }) => path)) : "";
  const text = sources?.files.find(({ path }) => path === file)?.text ?? "";
  return h("div", { key: `lent ${lent.name}`, class: "lent" },
    h("p", null, "Your host lends you an API at ", h("code", null, `http://${lent.name}/`), " ", budget(lent)),
    sources && h("details", null, h("summary", null, `How to call ${lent.name}`), usage(lent, { kind: sources.kind, file, text })));
}

/**
 * @param {string} href
 * @param {string} title
 * @param {string} text
 */
const step = (href, title, text) => h("a", { key: title, href }, h("strong", null, title), h("span", { class: "soft" }, text));
