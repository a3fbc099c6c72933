// The edits of one service. They stay in local storage until a version with them has run, because a
// failed update takes the service back to its earlier sources. The tabs of one user share them.
//
// Each edit lists the contents that it descends from. If the service has any other content in that
// file, another user changed it, and the edit is a conflict. A reset of the app sets all edits aside.

import { checksum, claimDrafts, draftKey, inheritDraft, stamp } from "../drafts.js";
import { attempt } from "../session.js";
import { link, swarm } from "../swarm.js";
import { visit } from "../visitor.js";

/**
 * @typedef {{path: string, text: string | null, size: number, digest: string | null}} SourceFile A binary or large one has a digest and no text.
 * @typedef {{text: string | null, bases: number[]}} Edit Without a text, it removes the file.
 */

/** More saves than this are never in doubt at once. */
const BASES_MAX = 50;
const [ABSENT, BINARY] = [-1, -2];

/** @param {string | null} text */
const hash = (text) => (text === null ? ABSENT : checksum(text));

export class Draft {
  /** @type {Map<string, SourceFile>} The files of the service's image. */
  deployed = new Map();
  /** The image of those files. */
  image = "";
  /** The image on which the edits were made, and that of the edits that were set aside. */
  #images = { edits: "", aside: "" };
  /** @type {Map<string, Edit>} */
  #edits = new Map();
  /** @type {Map<string, Edit>} Those of another user's failed save. They are shown while there are no others, and stored with the first change. */
  #offered = new Map();
  /** @type {[string, Edit][]} The edits from before a reset. */
  #aside = [];
  /** The time of the last reset that the edits follow. */
  #resetAt = 0;
  /** @type {string[] | null} */
  #earlierTasks = null;
  /** Grows with each change. */
  version = 0;
  /** Whether the browser accepted the last write. */
  isStored = true;

  /** @param {string} service @param {() => void} changed */
  constructor(service, changed) {
    this.key = draftKey(link.stack, service);
    this.name = swarm.service.get(service)?.name ?? "";
    claimDrafts(link.stack, visit(), [service]);
    inheritDraft(link.stack, visit(), { id: service, name: this.name }, (id) => swarm.service.has(id));
    this.#read();
    window.addEventListener("storage", ({ key }) => {
      if (key !== this.key) return;
      this.#read();
      changed();
    });
    window.addEventListener("beforeunload", (event) => this.isStored || event.preventDefault());
  }

  get #shown() {
    return this.#edits.size > 0 ? this.#edits : this.#offered;
  }

  /** The tasks from before the last save, whose failures are not its own. */
  get earlierTasks() {
    return this.#edits.size === 0 && this.#offered.size > 0 ? [] : this.#earlierTasks;
  }

  get hasAside() {
    return this.#aside.length > 0;
  }

  /** The version that the edits from before a reset belong to, if it is known. */
  get asideImage() {
    return this.#images.aside;
  }

  /** Includes the removed files, which can be restored. */
  paths() {
    return [...new Set([...this.deployed.keys(), ...this.changes().keys()])].sort();
  }

  /** @param {string} path */
  text(path) {
    return (this.#shown.get(path) ?? this.deployed.get(path))?.text ?? null;
  }

  /** The edits that the service does not have. */
  changes() {
    return new Map([...this.#shown].filter(([path, { text }]) => !this.#isDeployed(path, text)).map(([path, { text }]) => [path, text]));
  }

  conflicts() {
    return [...this.changes().keys()].filter((path) => !this.#shown.get(path)?.bases.includes(this.#base(path)));
  }

  /** @param {string} path @param {string | null} text */
  write(path, text) {
    this.#change(() => {
      const bases = this.#edits.get(path)?.bases ?? [this.#base(path)];
      if (bases.length === 1 && this.#isDeployed(path, text)) this.#edits.delete(path);
      else this.#edits.set(path, { text, bases });
    });
  }

  /** @param {string} path */
  discard(path) {
    this.#change(() => this.#edits.delete(path));
  }

  clear() {
    this.#change(() => this.#edits.clear());
  }

  /** Resolves a conflict in favour of the edit. @param {string} path */
  overwrite(path) {
    this.#change(() => this.#edits.get(path)?.bases.push(this.#base(path)));
  }

  /** Called before a save, which may take effect even if its response is lost. @param {string[]} tasks */
  submit(tasks) {
    this.#change(() => {
      this.#earlierTasks = tasks;
      for (const [path, edit] of this.#edits) edit.bases = [...edit.bases, this.#base(path), hash(edit.text)].slice(-BASES_MAX);
    });
  }

  /** Forgets the edits that the service has, once its version has run. */
  settle() {
    if (this.#edits.size === 0 || this.changes().size === this.#edits.size) return;
    this.#change(() => this.#edits.forEach(({ text }, path) => this.#isDeployed(path, text) && this.#edits.delete(path)));
  }

  /** @param {[string, string | null][]} texts */
  offer(texts) {
    this.#offered = new Map(texts.filter(([path, text]) => !this.#isDeployed(path, text)).map(([path, text]) => [path, { text, bases: [this.#base(path)] }]));
  }

  /** Sets the edits aside if they are older than the app's last reset. @param {number} at */
  followReset(at) {
    this.#read();
    if (at <= this.#resetAt) return;
    this.#resetAt = at;
    if (this.#edits.size === 0) return;
    this.#change(() => {
      const replaced = this.#aside.filter(([path, { text }]) => this.#edits.has(path) && text !== null);
      /** @type {[string, Edit][]} */
      const copies = replaced.map(([path, edit]) => [`${path}.before-reset`, edit]);
      if (!this.hasAside) this.#images.aside = this.#images.edits;
      this.#aside = [...new Map([...this.#aside, ...copies, ...this.#edits])];
      this.#edits.clear();
    });
  }

  /**
   * The texts that bring the project back to how it was before the reset.
   * @param {Map<string, SourceFile>} saved The files of `asideImage`.
   */
  textsBeforeReset(saved) {
    /** @type {[string, string | null][]} */
    const unsaved = this.#aside.map(([path, { text }]) => [path, text]);
    return new Map([...textsOfSave(saved, this.deployed).filter(([path, text]) => !this.#isDeployed(path, text)), ...unsaved]);
  }

  /** Deletes the edits that were set aside, and writes `texts`. @param {Map<string, string | null>} texts */
  resolveAside(texts) {
    this.#change(() => {
      for (const [path, text] of texts) this.#edits.set(path, { text, bases: [this.#base(path)] });
      this.#aside = [];
    });
  }

  /** @param {string} path @param {string | null} text */
  #isDeployed(path, text) {
    return text === null ? !this.deployed.has(path) : this.deployed.get(path)?.text === text;
  }

  /** @param {string} path */
  #base(path) {
    const text = this.deployed.get(path)?.text;
    return text === null ? BINARY : hash(text ?? null);
  }

  #read() {
    if (!this.isStored) return;
    attempt(() => {
      const { edits = [], earlierTasks = null, aside = [], resetAt = 0, images = { edits: "", aside: "" } } = JSON.parse(localStorage.getItem(this.key) ?? "{}");
      [this.#edits, this.#earlierTasks, this.#aside, this.#images] = [new Map(edits), earlierTasks, aside, images];
      this.#resetAt = Math.max(this.#resetAt, resetAt);
    });
  }

  /** @param {() => unknown} apply */
  #change(apply) {
    this.#read();
    [this.#edits, this.#earlierTasks, this.#offered] = [new Map(this.#shown), this.earlierTasks, new Map()];
    apply();
    this.version++;
    if (this.#edits.size === 0) this.#earlierTasks = null;
    this.#images.edits = this.image;
    const stored = JSON.stringify({
      edits: [...this.#edits], earlierTasks: this.#earlierTasks, aside: this.#aside, resetAt: this.#resetAt,
      images: this.#images, name: this.name, ...stamp(link.stack, visit()),
    });
    const isEmpty = this.#edits.size === 0 && !this.hasAside;
    this.isStored = attempt(() => (isEmpty ? localStorage.removeItem(this.key) : localStorage.setItem(this.key, stored))) !== null;
  }
}

/**
 * The texts that turn any version into a failed save. Only the files that this save deleted are deleted.
 * @param {Map<string, SourceFile>} files The save's.
 * @param {Map<string, SourceFile>} before Those of the version that it replaced.
 * @returns {[string, string | null][]}
 */
export function textsOfSave(files, before) {
  const paths = [...new Set([...files.keys(), ...before.keys()])];
  return paths.filter((path) => files.get(path)?.text !== null).map((path) => [path, files.get(path)?.text ?? null]);
}
