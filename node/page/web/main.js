// Signs in, follows the swarm, and shows what the address asks for.

import { signedInAs } from "./account.js";
import { post, say } from "./ask.js";
import { confirmed } from "./confirm.js";
import { deploy } from "./deploy.js";
import { h, render } from "./dom.js";
import { home } from "./home.js";
import { invitation, isInvitation } from "./invite.js";
import { menuButton, navigation } from "./navigation.js";
import { notFound, staleNotice } from "./parts.js";
import { problems } from "./problems.js";
import { postponeRemix, remix, resumeRemix } from "./remix.js";
import { closing, hasSession, restart } from "./session.js";
import { signOutButton } from "./signout.js";
import { connect, isFresh, isSignedIn, link, may } from "./swarm.js";
import { things } from "./things.js";
import { upload } from "./upload.js";
import { editorAddress, endedVisit, keepTypedVisit, keepVisit, resumeVisit, visit } from "./visitor.js";

const app = document.getElementById("app");
let refusal = null;

const place = () => location.hash.split("/").slice(1);
const codeInAddress = () => /^#([a-z0-9]{10})$/.exec(location.hash)?.[1];

/**
 * The pages, by the first part of `#/KIND/ID/TAB`. Each returns `[title, content, { parent, status, actions }]`.
 * `parent` is the text and address of a link upwards, and the last element is optional.
 */
const PAGES = new Map(Object.entries({
  deploy: () => deploy(soon),
  upload: () => upload(soon),
  remix: (id) => remix(id, soon),
  problems: () => problems(soon),
  services: () => load("./pages/services.js")?.services(soon),
  service: (id, tab) => load("./pages/service.js")?.service(id, tab, soon),
  edit: (id) => load("./pages/edit.js")?.edit(id, soon),
  stacks: () => load("./pages/stacks.js")?.stacks(soon),
  stack: (id) => load("./pages/stacks.js")?.stack(id, soon),
  tasks: () => load("./pages/tasks.js")?.tasks(soon),
  task: (id, tab) => load("./pages/tasks.js")?.task(id, tab, soon),
  nodes: () => load("./pages/nodes.js")?.nodes(soon),
  node: (id) => load("./pages/nodes.js")?.node(id, soon),
  routes: () => load("./pages/routes.js")?.routes(soon),
  networks: () => load("./pages/graph.js")?.graph(soon),
  stores: (id) => load("./pages/stores.js")?.stores(id, soon),
  class: () => load("./class/view.js")?.list(soon),
  tenants: (id) => load("./pages/tenants.js")?.tenants(id, soon),
  configs: () => things("configs", soon),
  secrets: () => things("secrets", soon),
  images: () => things("images", soon),
  volumes: () => load("./records/pages.js")?.volumes(soon),
  backups: () => load("./records/pages.js")?.backups(soon),
  tokens: () => load("./records/pages.js")?.tokens(soon),
  audit: () => load("./records/pages.js")?.audit(soon),
}));

/** The modules of the views that take the whole window. Their addresses have an ID. */
const WINDOWS = new Map([["code", "./editor/view.js"], ["class", "./class/view.js"]]);
const modules = new Map();

/** A module that loads on first use, or null until it has. */
function load(path) {
  if (!modules.has(path)) {
    modules.set(path, null);
    import(path).then((loaded) => modules.set(path, loaded), () => say("This view did not load. Reload the page.", "bad")).then(soon);
  }
  return modules.get(path);
}

function show() {
  if (isInvitation()) return closing() || render(app, invitation(soon, start));
  if (link.state === "refused" && hasSession()) restart();
  if (closing()) return;
  if (link.state === "refused") return render(app, door());
  const [kind, id, tab] = place();
  const isOpen = link.state !== "opening";
  const isWindow = id && WINDOWS.has(kind);
  document.documentElement.toggleAttribute("data-stale", !isFresh());
  const whole = isWindow && load(WINDOWS.get(kind));
  if (whole && isOpen && link.knownAt > 0) return render(app, whole.view(id, soon));
  const found = isOpen && kind && !isWindow && (PAGES.get(kind) ?? (() => notFound("page")))(id, tab);
  const isHome = isOpen && !kind;
  document.title = found ? `${found[0]} · Skep` : "Skep";
  render(app,
    h("a", { class: "skip", href: "#main", onclick: skip }, "Skip to main content"),
    bar(isOpen),
    h("div", { class: "stage" },
      navigation(kind, soon),
      h("main", { key: `${kind}/${id}`, id: "main", class: isHome ? "home" : "page", tabindex: -1 },
        staleNotice(),
        isHome ? home(soon) : page(found || ["Loading …"]))));
}

function bar(isOpen) {
  const code = isOpen && editorAddress(soon);
  return h("header", { class: "bar" },
    menuButton(soon),
    h("a", { class: "brand", href: "#/" }, h("img", { src: "/skep.svg", alt: "", width: 26, height: 26 }), "Skep"),
    h("span", { class: "live", "data-is": isFresh() ? "good" : "bad" },
      { opening: "connecting", live: link.trouble ? "no leader" : isFresh() ? "live" : "connecting", lost: "reconnecting" }[link.state]),
    code ? h("a", { class: "button", href: code }, "Edit") : may("operator") && [
      h("a", { class: "button quiet", href: "#/upload" }, "Upload"),
      h("a", { class: "button", href: "#/deploy" }, "Deploy")],
    isOpen && signedInAs(soon),
    signOutButton());
}

function page([title, content, { parent, status, actions } = {}]) {
  return [
    h("header", { key: "header" },
      h("div", null,
        parent && h("a", { key: "parent", class: "parent", href: parent[1] }, parent[0]),
        h("h1", { id: "title", tabindex: -1 }, title),
        status && h("p", { class: "lead" }, status)),
      actions),
    content];
}

function skip(event) {
  event.preventDefault();
  document.getElementById("main").focus();
}

/** What is seen by who is not signed in. */
function door() {
  return h("main", { class: "door" },
    h("img", { src: "/skep.svg", alt: "", width: 72, height: 72 }),
    h("h1", null, "Skep"),
    endedVisit(soon) ?? (place()[0] === "remix" && postponeRemix(place()[1])),
    visit() && signOutButton(),
    h("p", null, "Type the code that ", h("code", null, "skep ui"), " prints on a manager", isSecureContext && ", or your access token", "."),
    h("form", { onsubmit: submit },
      h("label", null, isSecureContext ? "Code or token" : "Code", h("input", { name: "code", autocomplete: "off", autocapitalize: "none", spellcheck: "false", required: true })),
      h("button", null, "Sign in")),
    refusal && h("p", { role: "alert", class: "trouble" }, refusal));
}

function submit(event) {
  event.preventDefault();
  return enter(new FormData(event.target).get("code"));
}

async function enter(code) {
  try {
    if (code.trim().startsWith("skep_") && !isSecureContext) throw new Error("a token is sent only over HTTPS – use the code from `skep ui`");
    await post("/api/session", { code });
    refusal = null;
    if (visit() && (await isSignedIn()) && link.stack !== visit().tenant) keepVisit(null);
  } catch (error) {
    refusal = error.message;
  }
  if (await keepTypedVisit(code.trim())) refusal = null;
  start();
}

/** Any site can link here with a code of its own, and would then see what the user enters. */
async function enterFromLink(code) {
  const text = visit()
    ? `If the link is for another user, this browser forgets the access token of the demo ${visit().tenant}.`
    : "You are already signed in. Continue only if this link is from your own `skep ui`, because it may be for another user.";
  const isTaken = visit() || (await isSignedIn());
  if (isTaken && !(await confirmed({ title: "Sign in with this link?", text, action: "Sign in" }))) return start();
  enter(code);
}

async function start() {
  link.state = "opening";
  show();
  let isKnown = await isSignedIn();
  if (isKnown === false) isKnown = (await resumeVisit()) && (await isSignedIn());
  if (isKnown) return resumeRemix(), connect(soon);
  if (isKnown === undefined && (hasSession() || visit())) return void setTimeout(start, 2000);
  link.state = "refused";
  show();
}

let planned = false;

/** Shows what came, once for all that comes until the next picture. */
function soon() {
  // A hidden tab gets no animation frames.
  if (link.state === "refused") return show();
  if (planned) return;
  planned = true;
  requestAnimationFrame(() => {
    planned = false;
    show();
  });
}

/** The scroll position at each address, for the browser's Back and Forward. */
const positions = new Map();
history.scrollRestoration = "manual";

window.addEventListener("hashchange", ({ oldURL }) => {
  if (codeInAddress() || isInvitation()) return location.reload();
  const from = new URL(oldURL).hash || "#/";
  const isReturn = history.state === "seen";
  history.replaceState("seen", "");
  positions.set(from, scrollY);
  show();
  scrollTo(0, (isReturn && positions.get(location.hash || "#/")) || 0);
  // A tab keeps the focus. After Back, the link that the user followed gets it.
  if (document.activeElement.closest(".tabs")) return;
  const followed = isReturn && document.querySelector(`main a[href="${CSS.escape(from)}"]`);
  (followed || document.getElementById("title"))?.focus({ preventScroll: true });
});
window.addEventListener("posted", soon);
// Times are told from now.
setInterval(() => document.hidden || soon(), 10000);

const code = codeInAddress();
if (isInvitation()) {
  show();
} else if (code) {
  history.replaceState("seen", "", "#/");
  enterFromLink(code);
} else {
  start();
}
