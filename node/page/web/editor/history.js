// The versions of a service's code: the list, the files of one, and what differs from another.

import { say } from "../ask.js";
import { change, confirmed } from "../confirm.js";
import { h } from "../dom.js";
import { get, poll } from "../poll.js";
import { ago, bytes } from "../words.js";
import { diff } from "./diff.js";
import { textsOfSave } from "./draft.js";
import { button } from "./files.js";

/**
 * @import { SourceFile } from "./draft.js"
 * @typedef {{image: string, at: number, author: string, message: string, failed: boolean}} Version
 */

/** The value of the choice that shows whole files. */
const NOTHING = "nothing";
/** More lines would make the page slow. */
const LINES_MAX = 5000;
const CACHED_MAX = 8;

/** @param {Version} version */
const keyOf = ({ at, image }) => `${at} ${image}`;
/** @param {Version} version */
const clock = ({ at }) => new Date(at).toLocaleTimeString("en", { hourCycle: "h23" });

export class History {
  isOpen = false;
  #selected = "";
  /** The version to compare with; empty for the one before. */
  #other = "";
  /** @type {Map<string, {files?: Map<string, SourceFile>, error?: string}>} By image. */
  #loaded = new Map();
  /** The comparison that is shown, and what it was made from. */
  #shown = { key: "", node: /** @type {unknown} */ (null) };

  /** @param {import("./project.js").Project} project */
  constructor(project) {
    this.project = project;
  }

  toggle() {
    [this.isOpen, this.#selected, this.#other] = [!this.isOpen, "", ""];
    this.#loaded.clear();
    this.project.changed();
  }

  /** Takes the places of the list of files and of the code. */
  view() {
    const { id, changed, service } = this.project;
    /** @type {import("../poll.js").Polled<{versions: Version[], retention: string}>} */
    const { value, error } = poll(`/api/sources/versions?service=${id}`, changed);
    const versions = value?.versions ?? [];
    const selected = versions.find((version) => keyOf(version) === this.#selected) ?? versions[0];
    const running = versions.find(({ image, failed }) => image === service.image && !failed);
    /** @param {Version} version */
    const select = (version) => () => {
      [this.#selected, this.#other] = [keyOf(version), ""];
      changed();
    };
    return [
      h("section", { key: "versions", class: "files versions", "aria-label": "Versions" },
        h("ul", null, versions.map((version) => h("li", { key: keyOf(version) },
          h("button", { type: "button", "aria-current": version === selected, onclick: select(version) },
            h("span", null, version.message || "Deployed"),
            h("small", null, `${clock(version)}, ${ago(version.at)} `,
              version.failed && h("span", { class: "state", "data-is": "bad" }, "did not start"),
              version === running && h("span", { class: "state", "data-is": "good" }, "current"))))))),
      h("section", { key: "version", class: "source", "aria-label": "Version" },
        h("h2", { class: "unseen" }, "History"),
        selected ? this.#details(selected, versions) : h("p", { class: "empty" }, error ?? (value ? "There are no versions." : "Loading …")),
        value?.retention && h("p", { key: "rule", class: "hint" }, value.retention)),
    ];
  }

  /** @param {Version} version @param {Version[]} versions */
  #details(version, versions) {
    const { draft, sources, changed } = this.project;
    const before = versions.slice(versions.indexOf(version) + 1).find(({ failed }) => !failed);
    const other = this.#other === NOTHING ? undefined : (versions.find((it) => keyOf(it) === this.#other) ?? before);
    const [own, theirs] = [this.#files(version.image), other ? this.#files(other.image) : { files: new Map(), error: undefined }];
    const replaced = version.failed && before ? this.#files(before.image).files : new Map();
    const key = `${version.image} ${other?.image}`;
    if (own.files && theirs.files && this.#shown.key !== key) this.#shown = { key, node: comparison(own.files, other && theirs.files) };
    /** @param {{target: HTMLSelectElement}} event */
    const onchange = ({ target }) => {
      this.#other = target.value;
      changed();
    };
    const isCurrent = version.image === sources?.image && draft.changes().size === 0;
    return [
      h("div", { key: "strip", class: "strip" },
        h("select", { key: keyOf(version), "aria-label": "Compare with", onchange, value: other ? keyOf(other) : NOTHING },
          h("option", { value: NOTHING }, "Show all files"),
          versions.filter((it) => it !== version).map((it) => h("option", { key: keyOf(it), value: keyOf(it) }, `Compare with ${clock(it)} ${it.message}`))),
        !sources?.readOnly && !isCurrent && own.files && replaced && h("button", { type: "button", onclick: () => this.#restore(version, own.files, replaced) }, version.failed ? "Edit this version" : "Restore"),
        button("Close", () => this.toggle())),
      this.#shown.key === key ? this.#shown.node : h("p", { key: "wait", class: "empty" }, own.error ?? theirs.error ?? "Loading …"),
    ];
  }

  /** @param {string} image */
  #files(image) {
    const entry = this.#loaded.get(image) ?? {};
    if (!this.#loaded.delete(image)) {
      get(`/api/sources?service=${this.project.id}&image=${encodeURIComponent(image)}`)
        .then((/** @type {{files: SourceFile[]}} */ { files }) => (entry.files = new Map(files.map((file) => [file.path, file]))), ({ message }) => (entry.error = message))
        .then(this.project.changed);
    }
    this.#loaded = new Map([...this.#loaded].slice(1 - CACHED_MAX)).set(image, entry);
    return entry;
  }

  /**
   * A version that failed would fail again, so it becomes the draft.
   * @param {Version} version
   * @param {Map<string, SourceFile>} [files]
   * @param {Map<string, SourceFile>} [replaced] Those of the version before it.
   */
  async #restore({ image, failed }, files = new Map(), replaced = new Map()) {
    const { id, draft, sources } = this.project;
    const notes = draft.changes().size > 0 ? ["Changes that you have never saved are lost."] : [];
    const question = { title: "Restore this version?", action: "Restore", notes };
    let isConfirmed = false;
    if (failed) {
      const text = "Its files become your unsaved changes. Files that you added later stay.";
      isConfirmed = await confirmed({ title: "Edit this version?", text, items: notes, action: "Edit it" });
    } else if (image === sources?.image) {
      isConfirmed = await confirmed({ ...question, text: "The editor returns to this version's files.", items: notes });
    } else {
      /** A request that changes nothing has no dialog, so the draft stays. @param {import("../confirm.js").Outcome} outcome */
      const done = ({ changes, warnings }) => {
        isConfirmed = changes.length > 0;
        if (isConfirmed && warnings.length > 0) say(["Done.", ...warnings].join("\n"));
      };
      await change("/api/sources/versions", { service: id, image }, { question, done });
    }
    if (!isConfirmed) return;
    draft.clear();
    for (const [path, text] of failed ? textsOfSave(files, replaced) : []) draft.write(path, text);
    const lost = [...files.values()].filter(({ path, text, digest }) => failed && text === null && digest !== draft.deployed.get(path)?.digest);
    if (lost.length > 0) say(lost.map(({ path }) => `${path} is not text, so upload it again.`).join("\n"), "bad");
    this.toggle();
  }
}

/** All of `files`, or what differs from `base`. @param {Map<string, SourceFile>} files @param {Map<string, SourceFile>} [base] */
function comparison(files, base) {
  const paths = [...new Set([...files.keys(), ...(base?.keys() ?? [])])].sort();
  const shown = paths.flatMap((path) => {
    const [now, old] = [files.get(path), base?.get(path)];
    if (old && now && old.text === now.text && old.digest === now.digest) return [];
    const verb = base && (!now ? "removed" : old ? "changed" : "added");
    const isText = now?.text !== null && old?.text !== null;
    return h("details", { key: path, open: Boolean(base) || paths.length === 1 },
      h("summary", null, h("strong", null, path), verb && h("span", { class: "soft" }, ` ${verb}`)),
      !isText ? h("p", { class: "soft" }, `Not text (${bytes((now ?? old)?.size ?? 0)}).`)
        : base ? lines(old?.text ?? "", now?.text ?? "") : h("pre", null, now?.text));
  });
  return h("div", { key: "changes", class: "changes", tabindex: 0, role: "group", "aria-label": "Files of this version" },
    shown.length > 0 ? shown : h("p", { class: "empty" }, "The two versions have the same files."));
}

/** @param {string} before @param {string} after */
function lines(before, after) {
  const all = diff(before, after);
  if (!all.some(Boolean)) return h("p", { class: "soft" }, "Only the end of its last line differs, or it is empty.");
  return h("pre", null,
    all.slice(0, LINES_MAX).map((line) => (line ? h({ " ": "span", "+": "ins", "-": "del" }[line.sign], null, `${line.sign} ${line.text}`) : h("span", { class: "soft" }, "⋯"))),
    all.length > LINES_MAX && h("span", { class: "soft" }, `${all.length - LINES_MAX} more lines are not shown.`));
}
