// Signs in, follows the swarm, and shows what the address asks for.

import { signedInAs } from "./account.js";
import { post, say } from "./ask.js";
import { confirmed } from "./confirm.js";
import { deploy } from "./deploy.js";
import { detail } from "./detail.js";
import { h, render } from "./dom.js";
import { edit } from "./edit.js";
import { home } from "./home.js";
import { graph } from "./graph.js";
import { invitation, isInvitation } from "./invite.js";
import { navigation } from "./navigation.js";
import { problems } from "./problems.js";
import { postponeRemix, remix, resumeRemix } from "./remix.js";
import { routes } from "./routes.js";
import { closing, hasSession, restart } from "./session.js";
import { signOutButton } from "./signout.js";
import { stack } from "./stacks.js";
import { stores } from "./stores.js";
import { connect, isSignedIn, link, may } from "./swarm.js";
import { tenants } from "./tenants.js";
import { things } from "./things.js";
import { upload } from "./upload.js";
import { editorAddress, endedVisit, keepTypedVisit, keepVisit, resumeVisit, visit } from "./visitor.js";

const app = document.getElementById("app");
let refusal = null;

/** `#/service/ID` */
const place = () => location.hash.split("/").slice(1);
const codeInAddress = () => /^#([a-z0-9]{10})$/.exec(location.hash)?.[1];

/** What the address can ask for besides an object. */
const sheets = {
  deploy: () => deploy(soon),
  upload: () => upload(soon),
  problems: () => problems(soon),
  routes: () => routes(soon),
  networks: graph,
  configs: () => things("configs", soon),
  secrets: () => things("secrets", soon),
  images: () => things("images", soon),
  volumes: () => things("volumes", soon),
  backups: () => things("backups", soon),
  tokens: () => things("tokens", soon),
  audit: () => things("audit", soon),
};

const sheetsWithId = new Map(Object.entries({ edit, remix, stack, stores, tenants }));

/** The modules of the views that take the whole window, which load on first use. */
const WINDOWS = new Map([["code", "./editor/view.js"], ["class", "./class/view.js"]]);
const windows = new Map();

function loadWindow(kind) {
  windows.set(kind, null);
  import(WINDOWS.get(kind)).then((loaded) => windows.set(kind, loaded.view), () => say("This view did not load. Reload the page.", "bad")).then(soon);
}

function show() {
  if (isInvitation()) return closing() || render(app, invitation(soon, start));
  if (link.state === "refused" && hasSession()) restart();
  if (closing()) return;
  if (link.state === "refused") return render(app, door());
  const [kind, id] = place();
  if (WINDOWS.has(kind) && !windows.has(kind)) loadWindow(kind);
  if (windows.get(kind) && link.state !== "opening") return render(app, windows.get(kind)(id, soon));
  const code = link.state !== "opening" && editorAddress(soon);
  const sheet = link.state === "opening" || WINDOWS.has(kind) ? null : sheetsWithId.has(kind) ? sheetsWithId.get(kind)(id, soon) : id ? detail(kind, id, soon) : kind ? sheets[kind]?.() : null;
  document.title = sheet ? `${sheet[0]} · Skep` : "Skep";
  render(app,
    h("a", { class: "skip", href: "#main", onclick: skip }, "Skip to main content"),
    h("header", { class: "bar" },
      h("a", { class: "brand", href: "#/" }, h("img", { src: "/skep.svg", alt: "", width: 28, height: 28 }), "Skep"),
      navigation(kind, soon),
      h("span", { class: "live", "data-is": link.state === "live" && !link.trouble ? "good" : "bad" },
        { opening: "connecting", live: link.trouble ? "no response" : "live", lost: "reconnecting" }[link.state]),
      code ? h("a", { class: "button", href: code }, "Edit") : may("operator") && [
        h("a", { class: "button", href: "#/upload" }, "Upload"),
        h("a", { class: "button", href: "#/deploy" }, "Deploy")],
      link.state !== "opening" && signedInAs(soon),
      signOutButton()),
    link.trouble && h("p", { class: "trouble", role: "alert" }, link.trouble.message,
      link.trouble.hint && h("span", null, ` ${link.trouble.hint}`)),
    h("div", { class: sheet ? "stage beside" : "stage" },
      h("main", { id: "main", tabindex: -1 }, link.state === "opening" ? h("h1", { class: "soft" }, "Loading …") : home(soon)),
      sheet && h("aside", { key: `${kind}/${id}`, class: "sheet", "aria-labelledby": "title" },
        h("header", null,
          h("h2", { id: "title", tabindex: -1 }, sheet[0]),
          h("a", { class: "close", href: "#/", "aria-label": "Close" }, "×")),
        sheet[1])));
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
  enter(new FormData(event.target).get("code"));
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

let before = null;

window.addEventListener("hashchange", () => {
  if (codeInAddress() || isInvitation()) return location.reload();
  const isOpen = Boolean(place()[0]);
  if (isOpen && !before) before = document.activeElement;
  show();
  if (isOpen) document.getElementById("title")?.focus();
  else {
    before?.focus();
    before = null;
  }
});
window.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && place()[0] && !WINDOWS.has(place()[0])) location.hash = "#/";
});
window.addEventListener("posted", soon);
// Times are told from now.
setInterval(() => document.hidden || soon(), 10000);

const code = codeInAddress();
if (isInvitation()) {
  show();
} else if (code) {
  history.replaceState(null, "", "#/");
  enterFromLink(code);
} else {
  start();
}
