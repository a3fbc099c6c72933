// `#/code/SERVICE`: the editor, which takes the whole window and loads on first use. `#/code/SERVICE/failed`
// shows the last save instead of the running code if it did not start, as the browser that made it does.

import { when } from "../account.js";
import { say } from "../ask.js";
import { visible } from "../console/transcript.js";
import { h } from "../dom.js";
import { ownVisitor, timeLeft, WARNING_MS } from "../expiry.js";
import { lentTo, mainFile } from "../lent.js";
import { logs } from "../logs.js";
import { staleNotice } from "../parts.js";
import { attempt } from "../session.js";
import { signOutButton } from "../signout.js";
import { isFresh, link, swarm } from "../swarm.js";
import { bytes, health } from "../words.js";
import { Area } from "./area.js";
import { framesIn, KINDS } from "./faults.js";
import { button, fileActions, fileList } from "./files.js";
import { History } from "./history.js";
import { lentList } from "./lent.js";
import { picture } from "./picture.js";
import { Preview } from "./preview.js";
import { Project } from "./project.js";
import { share } from "./share.js";
import { Undo } from "./undo.js";

/** @import { Line, Place } from "./faults.js" */
/** @import { Sources } from "./project.js" */

/** A phone shows one at a time. */
const PANES = ["Code", "App", "Log", "Shell"];
/** A node reports one more written file than this, which shows that there are others. */
const FILES_MAX = 3;
/** @type {Map<string, Editor>} */
const editors = new Map();
/** The names of the services that were open, by their IDs. @type {Map<string, string>} */
const names = new Map();

await new Promise((onload, onerror) =>
  document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href: "/editor/style.css", onload, onerror })));

window.addEventListener("keydown", (event) => {
  const project = editors.get(location.hash.split("/")[2])?.project;
  if (!project || !location.hash.startsWith("#/code/") || !(event.ctrlKey || event.metaKey) || event.altKey || event.key !== "s") return;
  event.preventDefault();
  project.save();
});

/** @param {string} id @param {() => void} changed */
export function view(id, changed) {
  const service = swarm.service.get(id);
  if (service) names.set(id, service.name);
  // A reset creates a removed service again, with another ID.
  const successor = !service && [...swarm.service.values()].find(({ name }) => name === names.get(id));
  if (successor) location.replace(`#/code/${successor.id}`);
  if (!service) return placeholder(isFresh() ? "This service no longer exists." : "Only a leader can tell whether this service exists.");
  const found = editors.get(id) ?? new Editor(new Project(id, changed));
  editors.set(id, found);
  return found.view();
}

/** @param {string} text */
const placeholder = (text) => h("main", { key: "placeholder", class: "door" },
  h("h1", null, "Editor"), staleNotice(), h("p", { role: "status" }, text), h("p", { class: "actions" }, h("a", { class: "button quiet", href: "#/" }, "Back"), signOutButton()));

/** @param {string} key @param {string} is @param {unknown[]} content */
const notice = (key, is, ...content) => h("div", { key, class: "notice", "data-is": is, role: "alert" }, content);

/** @param {() => unknown} onclick */
const dismissal = (onclick) => h("button", { key: "dismiss", type: "button", class: "link", onclick }, "Dismiss");

/** Its text does not change, so that screen readers say it once. @param {import("../expiry.js").Visitor} visitor */
function endNotice({ invitation, expires, deleted }) {
  const hasGrace = invitation !== "" && (!deleted || deleted - Number(expires) >= 60_000);
  const after = !hasGrace ? "Download your code now, because you cannot do that afterwards." : `You can still download your code afterwards${deleted ? `, until it is deleted ${when(deleted)}` : ""}.`;
  return notice("end", hasGrace ? "busy" : "bad", h("p", null, h("strong", null, "Your time ends soon."), ` The app then stops. ${after}`));
}

class Editor {
  #path = attempt(() => sessionStorage.getItem("file")) ?? "";
  #pane = PANES[0];
  /** Whether the command line takes the log's place in a wide window. */
  #showsShell = false;
  /** @type {typeof import("../console/view.js") | undefined} */
  #console;
  #preview;
  #history;
  /** @type {Map<string, Undo>} By path. */
  #undos = new Map();
  /** @type {Area | undefined} */
  #area;
  /** @type {Map<string, number>} How far each file was scrolled. */
  #scrolled = new Map();
  /** The line that gets the caret after the next render. */
  #wantedLine = 0;
  /** Of the lines of an error, the one that was opened last is marked. */
  #openedLine = 0;
  /** Whether the user has typed since the last save. A failure then neither moves the caret nor marks a line. */
  #hasTyped = false;
  /** The failure's place that was last opened. */
  #revealed = "";
  /** @type {ReturnType<Project["faults"]>} Those of this render. */
  #faults = [];
  /** @type {Set<string>} The written files whose notice was dismissed. */
  #knownFiles = new Set();
  /** The time of the reset whose notice was dismissed. */
  #knownReset = 0;

  /** @param {Project} project */
  constructor(project) {
    this.project = project;
    this.#preview = new Preview(project.id);
    this.#history = new History(project);
  }

  view() {
    const { project } = this;
    project.follow(location.hash.endsWith("/failed"));
    const { sources, service, draft } = project;
    document.title = `${service.name} · Editor · Skep`;
    if (!sources) return placeholder(project.loadError || "Loading …");
    if (project.isSaving) this.#hasTyped = false;
    this.#faults = project.faults();
    // Other errors arrive while the user is in the preview, and must not take the focus.
    const failure = this.#faults.find(({ kind, places }) => kind === "start" && places.length > 0);
    if (failure && !this.#hasTyped && this.#revealed !== JSON.stringify(failure)) {
      this.#revealed = JSON.stringify(failure);
      this.#open(failure.places[0]);
    }
    if (!draft.paths().includes(this.#path)) this.#path = mainFile(sources, draft.paths());
    const open = (/** @type {string} */ path) => this.#open({ path, line: draft.text(path) === "" ? 1 : 0 });
    const files = { draft, path: this.#path, mayEdit: !sources.readOnly, open };
    queueMicrotask(() => this.#fillArea());
    const visitor = ownVisitor(project.changed);
    const canUndo = !sources.readOnly && draft.text(this.#path) !== null && this.#undos.get(this.#path)?.canUndo;
    return h("main", { key: project.id, class: "editor", "data-pane": this.#pane, "data-history": this.#history.isOpen, "data-shell": this.#showsShell },
      this.#header(sources, visitor),
      h("div", { class: "notices" }, staleNotice(), visitor && visitor.left < WARNING_MS && endNotice(visitor), this.#notices(sources)),
      this.#history.isOpen ? this.#history.view() : [
        fileList(files, (chosen) => project.upload(chosen)),
        h("section", { key: "source", class: "source", "aria-label": "Code" },
          h("div", { class: "strip" }, h("h2", null, this.#path), canUndo && button("Undo", () => this.#area?.undo()),
            fileActions(files, (next) => project.rename(files.path, next))),
          picture(project, this.#path),
          this.#content(),
          this.#lent(sources),
          h("p", { key: "keys", id: "keys", class: "hint" }, "Ctrl+S or ⌘S saves. Tab indents. Esc, then Tab, leaves the text.")),
      ],
      this.#preview.view(project),
      logs(`service=${project.id}`, "", {
        decorate: (/** @type {string} */ text) => this.#linked(text),
        read: (/** @type {Line[]} */ lines) => project.readLog(lines),
      }),
      this.#console?.commandLine(project.id, project.changed));
  }

  /** @param {boolean} isShown */
  async #showShell(isShown) {
    if (isShown) this.#console ??= await import("../console/view.js").catch(() => void say("The shell did not load. Reload the page.", "bad"));
    this.#showsShell = isShown && this.#console !== undefined;
    this.project.changed();
    if (isShown) requestAnimationFrame(() => document.getElementById("console-input")?.focus());
  }

  /** @param {Place} place */
  #open({ path, line }) {
    [this.#path, this.#wantedLine, this.#openedLine, this.#pane] = [path, line, line, PANES[0]];
    this.#history.isOpen = false;
    attempt(() => sessionStorage.setItem("file", path));
    this.project.changed();
  }

  /** @param {Sources} sources */
  #lent(sources) {
    const { service, draft, changed } = this.project;
    const main = () => {
      const file = mainFile(sources, draft.paths());
      return { kind: sources.kind, file, text: draft.text(file) ?? "" };
    };
    /** @type {import("./lent.js").Add} */
    const add = (code, page) => {
      const { file, text } = main();
      const before = text.trimEnd() + (sources.kind === "python" ? "\n\n\n" : "\n\n");
      draft.write(file, before + code);
      this.#open({ path: file, line: before.split("\n").length });
      this.#preview.nextPath = page;
      say(`The example is at the end of ${file}.${page && ` Save, and the preview opens ${page}.`}`);
    };
    return lentList(lentTo(service.stack ?? link.stack, changed), main, sources.readOnly ? null : add);
  }

  #status() {
    const { service, tasks, draft, isSaving, isLive, sources } = this.project;
    if (!isFresh()) return ["bad", "reconnecting"];
    if (isSaving) return ["busy", "saving"];
    const [fault] = this.#faults;
    if (fault && (fault.kind === "start" ? !this.#hasTyped : draft.changes().size === 0)) return ["bad", KINDS[fault.kind][0]];
    if (draft.changes().size > 0) return ["busy", "unsaved"];
    const isUpdating = service.image !== sources?.image || service.update?.state === "updating";
    if (isUpdating || (isLive && !service.failing)) return isUpdating ? ["busy", "deploying"] : ["good", "live"];
    const { is, word } = health(service, tasks);
    return [is, word];
  }

  /** @param {Sources} sources @param {ReturnType<typeof ownVisitor>} visitor */
  #header({ readOnly }, visitor) {
    const { project } = this;
    const { service, draft } = project;
    const [is, word] = this.#status();
    const isIdle = project.isSaving || draft.changes().size === 0 || draft.conflicts().length > 0;
    const select = (/** @type {string} */ pane) => () => {
      this.#pane = pane;
      this.#showShell(pane === "Shell");
    };
    const isShared = Boolean(visitor?.services.find(({ id }) => id === project.id)?.shared);
    const toggleHistory = () => {
      this.#pane = PANES[0];
      this.#history.toggle();
    };
    return h("header", null,
      h("a", { class: "brand", href: "#/", "aria-label": "Back to the overview" }, "‹", h("img", { src: "/skep.svg", alt: "", width: 26, height: 26 })),
      h("h1", null, h("a", { href: `#/service/${project.id}` }, service.name)),
      h("span", { class: "state", role: "status", "data-is": is }, word),
      visitor && visitor.left < Infinity && h("span", { key: "left", class: "left soft", role: "timer" }, `Ends in ${timeLeft(visitor.left)}`),
      h("div", { class: "tools" },
        h("div", { class: "panes" }, PANES.map((pane) => h("button", { type: "button", "aria-pressed": String(pane === this.#pane), onclick: select(pane) }, pane))),
        h("button", { key: "shell", type: "button", class: "quiet shell", "aria-pressed": String(this.#showsShell), onclick: () => this.#showShell(!this.#showsShell) }, "Shell"),
        h("button", { key: "history", type: "button", class: "quiet", "aria-pressed": String(this.#history.isOpen), onclick: toggleHistory }, "History"),
        Boolean(visitor?.invitation) && button(isShared ? "Shared" : "Share", () => share(project.id, isShared)),
        button("Download", () => project.download()),
        signOutButton()),
      !readOnly && h("button", { type: "button", "aria-disabled": isIdle, onclick: () => project.save() }, "Save and deploy"));
  }

  /** @param {Sources} sources */
  #notices(sources) {
    const [{ readOnly }, { draft, refusal, loadError, changed }] = [sources, this.project];
    return [
      readOnly && notice("read-only", "busy", `Read-only: ${readOnly}. Download the project to change it.`),
      !draft.isStored && notice("storage", "bad", "This browser cannot store your draft. Save or download it before you leave."),
      (refusal || loadError) && notice("refusal", "bad", h("p", null, refusal || loadError), refusal !== "" && dismissal(() => ((this.project.refusal = ""), changed()))),
      this.#resetNotice(sources),
      this.project.isStartingSlowly && notice("slow", "busy", "This version is still starting. Look for an endless loop or a wait outside its request handlers. You can save again now."),
      this.#faultNotices(),
      !readOnly && this.#writtenNotice(),
      draft.conflicts().map((path) => notice(`conflict ${path}`, "busy",
        h("details", null, h("summary", null, h("strong", null, path), " was changed elsewhere while you edited it."),
          h("pre", { tabindex: 0 }, draft.deployed.get(path)?.text ?? "It was deleted, or is no longer text.")),
        button("Keep mine", () => (draft.overwrite(path), changed())),
        button("Discard mine", () => (draft.discard(path), changed())))),
    ];
  }

  /** @param {Sources} sources */
  #resetNotice({ isReset, resetAt }) {
    const { draft, changed } = this.project;
    if (!draft.hasAside && !(isReset && resetAt !== this.#knownReset)) return null;
    /** @param {boolean} wantsChanges */
    const close = (wantsChanges) => async () => {
      if (!wantsChanges) draft.resolveAside(new Map());
      if (!wantsChanges || (await this.project.bringBack())) this.#knownReset = resetAt;
      changed();
    };
    return notice("reset", "busy",
      h("p", null, h("strong", null, "The host has reset this app to the starter."), " History has its saves. If the starter fails on your data, ask the host to clear that.",
        draft.hasAside && " Your changes from before were set aside."),
      draft.hasAside ? [button("Bring them back", close(true)), button("Discard them", close(false))] : dismissal(close(false)));
  }

  #writtenNotice() {
    const { project } = this;
    const paths = project.writtenFiles();
    if (paths.every((path) => this.#knownFiles.has(path))) return null;
    const dismiss = () => {
      paths.forEach((path) => this.#knownFiles.add(path));
      project.changed();
    };
    const store = project.sources?.kind === "python" ? 'skep.db.connect("default")' : 'database() from "skep"';
    return notice("written", "busy",
      h("p", null, h("strong", null, "The next save deletes the files that your app wrote:"),
        h("code", null, paths.slice(0, FILES_MAX).map(visible).join(", "), paths.length > FILES_MAX && " and others"),
        `To keep data, put it in the app's store with ${store}, or write it to a volume.`),
      dismissal(dismiss));
  }

  #faultNotices() {
    const { service } = this.project;
    const isServing = isFresh() && (service.done > 0 || service.asleep);
    return this.#faults.map(({ kind, message, request, places }, index) => notice(`fault ${index}`, "bad",
      h("p", null, h("strong", null, KINDS[kind][1]), request && ` ${request}`,
        kind === "start" && isServing && " The last good one is still serving.", h("code", null, message)),
      places.map((place) => button(`${place.path}, line ${place.line}`, () => this.#open(place))),
      !["start", "stuck"].includes(kind) && index === 0 && dismissal(() => this.project.dismiss())));
  }

  #content() {
    const [path, { draft, changed }] = [this.#path, this.project];
    if (draft.text(path) === null) {
      const size = bytes(draft.deployed.get(path)?.size ?? 0);
      const text = draft.changes().has(path) ? "The next save deletes this file." : `This file (${size}) is not text, or is too large to edit. Your code can use it as ${path}.`;
      return h("p", { class: "empty" }, path ? text : "There are no files.");
    }
    /** @param {HTMLElement} parent */
    const start = (parent) => {
      const undo = this.#undos.get(path) ?? new Undo();
      this.#undos.set(path, undo);
      this.#area = new Area(parent, path, undo, (text) => {
        this.#hasTyped = true;
        draft.write(path, text);
        changed();
      });
      queueMicrotask(() => document.querySelector(".files [aria-current]")?.scrollIntoView({ block: "nearest" }));
      const top = this.#wantedLine ? 0 : this.#scrolled.get(path);
      if (top) queueMicrotask(() => parent.parentElement?.scrollTo(0, top));
    };
    const onscroll = (/** @type {{target: HTMLElement}} */ { target }) => this.#scrolled.set(path, target.scrollTop);
    return h("div", { key: `file ${path}`, class: "scroller", onscroll }, h("div", { class: "area", start }));
  }

  #fillArea() {
    const { draft, sources } = this.project;
    if (this.#area?.path !== this.#path) return;
    const places = this.#hasTyped ? [] : this.#faults.flatMap(({ places }) => places).filter(({ path }) => path === this.#path);
    const place = places.find(({ line }) => line === this.#openedLine) ?? places[0];
    this.#area.input.readOnly = Boolean(sources?.readOnly);
    this.#area.show(draft.text(this.#path) ?? "", place?.line);
    if (this.#wantedLine) this.#area.reveal(this.#wantedLine);
    this.#wantedLine = 0;
  }

  /** A line of the log, as a link if it names a place in the sources. @param {string} text */
  #linked(text) {
    const [place] = framesIn(text);
    if (!place || this.project.draft.text(place.path) === null) return text;
    return Object.assign(document.createElement("button"), { className: "link", textContent: text, onclick: () => this.#open(place) });
  }
}
