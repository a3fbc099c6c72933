// A service's sources, their draft, and what became of the last save.

import { post, say } from "../ask.js";
import { base64Of } from "../base64.js";
import { confirmed } from "../confirm.js";
import { download } from "../download.js";
import { get, poll } from "../poll.js";
import { attempt } from "../session.js";
import { swarm } from "../swarm.js";
import { bytes } from "../words.js";
import { Draft, textsOfSave } from "./draft.js";
import { Faults } from "./faults.js";
import { movedLine, placesOf } from "./places.js";

/**
 * @import { Fault, Line, Place } from "./faults.js"
 * @typedef {object} Sources
 * @property {string} image
 * @property {string} kind
 * @property {string} entry
 * @property {string} readOnly
 * @property {import("./draft.js").SourceFile[]} files
 * @property {string} failedImage That of the last save, if it did not start.
 * @property {number} resetAt When the app was last reset to its starter, or 0.
 * @property {boolean} isReset Whether nothing has changed since.
 */

const RETRY_MS = 1500;
const WRITTEN_REFRESH_MS = 5000;
/** Most apps load much sooner, but a node waits for minutes. */
const SLOW_START_MS = 10_000;
/** The manager's limits for one editable file, and for all files. */
const [TEXT_BYTES_MAX, TOTAL_BYTES_MAX] = [1 << 20, 8 << 20];
/** More errors than this would hide the code. */
const FAULTS_MAX = 3;

export class Project {
  /** @type {Sources | undefined} */
  sources;
  loadError = "";
  /** Why the last request was refused, and the version of the draft at that time. */
  #refusal = { text: "", version: 0 };
  isSaving = false;
  #faults = new Faults();
  /** The time of the last error that the user has dismissed. */
  #dismissed = 0;
  /** @type {Map<string, Place[]>} The places of the errors that are shown, because finding them reads every file. */
  #places = new Map();
  /** The service's image when its sources were last requested. */
  #requested = "";
  /** When the last rollback began. A reset is one, and may keep the image. */
  #rollbackAt = 0;
  /** The image of the failed save that takes the place of an empty draft. */
  #offered = "";
  /** Most warnings would come again with every save. */
  #warned = "";
  #loading = Promise.resolve();
  /** The task that is loading its app, and when this page first saw that. */
  #starting = { id: "", since: 0 };

  /** @param {string} id @param {() => void} changed */
  constructor(id, changed) {
    this.id = id;
    this.changed = changed;
    this.draft = new Draft(id, changed);
  }

  get service() {
    return swarm.service.get(this.id);
  }

  /** A refusal is about the draft as it was, so any change ends it. */
  get refusal() {
    return this.#refusal.version === this.draft.version ? this.#refusal.text : "";
  }

  set refusal(text) {
    this.#refusal = { text, version: this.draft.version };
  }

  get tasks() {
    return [...swarm.task.values()].filter((task) => task.service === this.id);
  }

  /** Whether requests reach only the version whose sources are shown. */
  get isLive() {
    const running = this.tasks.filter((task) => task.state === "running");
    return this.service.image === this.sources?.image && (this.service.asleep || (running.length > 0 && !running.some((task) => task.old)));
  }

  get isStartingSlowly() {
    return this.#starting.id !== "" && performance.now() - this.#starting.since > SLOW_START_MS;
  }

  /** Why the last save, or a version that does not run, did not start. @returns {Fault | undefined} */
  get #failure() {
    const { earlierTasks } = this.draft;
    const isRolledBack = earlierTasks && /^rollback/.test(this.service.update?.state);
    const failed = this.tasks.filter(({ id, state, old }) =>
      ["failed", "rejected"].includes(state) && !earlierTasks?.includes(id) && (isRolledBack ? old : !(old || this.isLive)));
    const [task] = failed.sort((a, b) => b.at - a.at);
    const fault = task && this.#faults.endOf(task);
    return fault && (isRolledBack || fault.kind === "start") ? { ...fault, kind: "start" } : undefined;
  }

  /** That failure, or else the errors of the running version, with their places in the draft. */
  faults() {
    const { draft, service, sources } = this;
    const [failure, known] = [this.#failure, this.#places];
    const running = service.image === sources?.image && !this.isSaving ? this.#faults.of(this.tasks, this.#dismissed) : [];
    // An update first decides whether to try again or to roll back.
    const faults = failure ? [failure] : running.filter(({ kind }) => kind !== "crash" || service.update?.state !== "updating");
    const ran = (/** @type {string} */ path) => (failure ? draft.text(path) : draft.deployed.get(path)?.text) ?? "";
    this.#places = new Map();
    return faults.slice(0, FAULTS_MAX).map((fault) => {
      const key = JSON.stringify([sources?.image, failure?.at, fault.message, fault.frames, fault.source?.size]);
      const places = known.get(key) ?? placesOf(fault, new Map(draft.paths().filter(ran).map((path) => [path, ran(path).split("\n")])));
      this.#places.set(key, places);
      return { ...fault, places: places.map(({ path, line }) => ({ path, line: movedLine(line, ran(path), draft.text(path) ?? "") })) };
    });
  }

  /** Some of the files that the running version has written outside its volumes. */
  writtenFiles() {
    /** @type {{task: string, paths: string[]}[]} */
    const reported = poll(`/api/sources/written?service=${this.id}`, this.changed, WRITTEN_REFRESH_MS).value ?? [];
    const running = reported.filter(({ task }) => swarm.task.get(task)?.want === "running");
    return [...new Set(running.flatMap(({ paths }) => paths))];
  }

  /** Hides the errors until one occurs again. */
  dismiss() {
    this.#dismissed = Math.max(this.#dismissed, ...this.#faults.of(this.tasks, 0).map(({ at }) => at));
    this.changed();
  }

  /** @param {Line[]} lines */
  readLog(lines) {
    if (lines.filter((line) => this.#faults.read(line)).length > 0) this.changed();
  }

  /** Follows the service's image. Called for each render. @param {boolean} showsFailedSave */
  follow(showsFailedSave) {
    const { image, update } = this.service;
    const id = this.tasks.find(({ state, old, compiling }) => state === "starting" && !old && !compiling)?.id ?? "";
    if (id !== this.#starting.id) this.#starting = { id, since: performance.now() };
    const rollbackAt = /^rollback/.test(update?.state) ? update.at : this.#rollbackAt;
    if (image !== this.#requested || rollbackAt !== this.#rollbackAt) {
      if (image !== this.sources?.image || rollbackAt !== this.#rollbackAt || this.loadError) this.#load();
      [this.#requested, this.#rollbackAt] = [image, rollbackAt];
    }
    const failed = (showsFailedSave && this.sources?.failedImage) || "";
    if (failed !== this.#offered) this.#offer(failed);
    if (!this.isSaving && image === this.sources?.image && /completed$/.test(update?.state)) this.draft.settle();
  }

  async save() {
    if (this.isSaving || this.sources?.readOnly) return;
    [this.isSaving, this.refusal] = [true, ""];
    this.changed();
    // Another user's change to other files is no conflict, so the save is repeated on top of it.
    await this.#submit().catch((error) => (error.status === 409 ? this.#submit() : Promise.reject(error)))
      .catch((error) => (this.refusal = `Not saved: ${error.message}`));
    this.isSaving = false;
    this.changed();
  }

  async download() {
    try {
      await download(this.service.name, "/api/sources/download", this.#body());
      say("Unpack the archive, and run `skep up` in its directory.");
    } catch (/** @type {any} */ error) {
      this.refusal = `Not downloaded: ${error.message}`;
      this.changed();
    }
  }

  /** Adds texts to the draft. Other files would not fit there, and are saved at once. @param {File[]} files */
  async upload(files) {
    const { draft } = this;
    const taken = files.map((file) => file.name).filter((name) => draft.paths().includes(name));
    const question = { title: `Replace ${taken.join(", ")}?`, text: "The project already has that name.", action: "Replace" };
    if (files.length === 0 || (taken.length > 0 && !(await confirmed(question)))) return;
    [this.isSaving, this.refusal] = [true, ""];
    this.changed();
    try {
      const size = files.reduce((sum, file) => sum + file.size, 0);
      if (size > TOTAL_BYTES_MAX) throw new Error(`these files have ${bytes(size)}, and a project at most ${bytes(TOTAL_BYTES_MAX)} – choose smaller ones`);
      const read = await Promise.all(files.map(async (file) => ({ file, text: await textOf(file) })));
      const others = read.filter(({ text }) => text === null).map(({ file }) => file);
      const uploads = Object.fromEntries(await Promise.all(others.map(async (file) => [file.name, await base64Of(file)])));
      if (others.length > 0) await this.#saveAtOnce({}, uploads);
      for (const { file, text } of read) text === null ? draft.discard(file.name) : draft.write(file.name, text);
      say(read.map(({ file, text }) => `${file.name} is ${text === null ? "uploaded and saved" : "one of your unsaved changes"}.`).join("\n"));
    } catch (/** @type {any} */ error) {
      this.refusal = `Not uploaded: ${error.message}`;
    }
    this.isSaving = false;
    this.changed();
  }

  /** A file that is not text is renamed at once, like its upload. @param {string} path @param {string} next */
  async rename(path, next) {
    const { draft } = this;
    if (draft.text(path) !== null) {
      draft.write(next, draft.text(path));
      draft.write(path, null);
      return true;
    }
    [this.isSaving, this.refusal] = [true, ""];
    this.changed();
    try {
      await this.#saveAtOnce({ [path]: null }, { [next]: await this.contentOf(path) });
      draft.discard(next);
      say(`${path} is now ${next}, and saved.`);
    } catch (/** @type {any} */ error) {
      this.refusal = `Not renamed: ${error.message}`;
    }
    this.isSaving = false;
    this.changed();
    return this.refusal === "";
  }

  /** Returns to the project as it was before a reset. Asks first if that replaces later changes. */
  async bringBack() {
    const { draft } = this;
    try {
      const saved = await this.#filesOf(draft.asideImage).catch((error) => {
        if (error.status !== 404) throw error;
        say("The saves from before the reset are no longer kept, so only your unsaved changes come back.");
        return draft.deployed;
      });
      const texts = draft.textsBeforeReset(saved);
      const replaced = [...draft.changes()].filter(([path, text]) => texts.has(path) && texts.get(path) !== text).map(([path]) => path);
      const question = { title: `Replace your new changes to ${replaced.join(", ")}?`, text: "You made them after the reset, and they are not saved.", action: "Replace" };
      if (replaced.length > 0 && !(await confirmed(question))) return false;
      draft.resolveAside(texts);
      return true;
    } catch (/** @type {any} */ error) {
      this.refusal = `Not brought back: ${error.message}`;
      return false;
    }
  }

  /** The files of one version, or else the present ones. @param {string} image */
  async #filesOf(image) {
    if (image === "") return this.draft.deployed;
    /** @type {Sources} */
    const { files } = await get(`/api/sources?${new URLSearchParams({ service: this.id, image })}`);
    return new Map(files.map((file) => [file.path, file]));
  }

  /** A saved file in Base64. @param {string} path @returns {Promise<string>} */
  async contentOf(path) {
    return (await get(`/api/sources/file?${new URLSearchParams({ service: this.id, path })}`)).data;
  }

  /** @param {string} image Empty to show no failed save. */
  async #offer(image) {
    this.#offered = image;
    this.draft.offer([]);
    if (image === "") return;
    try {
      const files = await this.#filesOf(image);
      if (image === this.#offered) this.draft.offer(textsOfSave(files, this.draft.deployed));
    } catch (/** @type {any} */ error) {
      this.refusal = `The failed save did not load: ${error.message}`;
    }
    this.changed();
  }

  /** Saves without the draft. @param {Record<string, null>} files @param {Record<string, string>} uploads */
  async #saveAtOnce(files, uploads) {
    // They would be rolled back with a version that fails.
    if (this.service.update?.state === "updating") throw new Error("the last save is still starting – try again when it is live");
    await post("/api/sources", { service: this.id, base: this.sources?.image, files, uploads }).finally(() => this.#load());
  }

  #body() {
    return { service: this.id, base: this.sources?.image, files: Object.fromEntries(this.draft.changes()) };
  }

  async #submit() {
    if (this.draft.conflicts().length > 0 || this.draft.changes().size === 0) return;
    this.#faults.retain((task) => swarm.task.has(task));
    this.draft.submit(this.tasks.map((task) => task.id));
    const { warnings } = await post("/api/sources", this.#body()).finally(() => this.#load());
    const text = warnings.join("\n");
    if (text && text !== this.#warned) say((this.#warned = text));
  }

  /** One request at a time, so that an older response cannot replace a newer one. */
  #load() {
    return (this.#loading = this.#loading.then(async () => {
      try {
        /** @type {Sources} */
        const sources = await get(`/api/sources?service=${this.id}`);
        // A request that failed during the same outage can now be repeated.
        if (this.loadError) this.refusal = "";
        [this.sources, this.loadError] = [sources, ""];
        this.draft.deployed = new Map(sources.files.map((file) => [file.path, file]));
        this.draft.image = sources.image;
        this.draft.followReset(sources.resetAt);
      } catch (/** @type {any} */ error) {
        this.loadError = error.message;
      }
      // The live stream may skip a version that was rolled back at once.
      if (this.loadError || this.sources?.image !== this.service?.image) setTimeout(() => this.#compareAgain(), RETRY_MS);
      this.changed();
    }));
  }

  #compareAgain() {
    this.#requested = "";
    this.changed();
  }
}

/** The content of a file that can be edited. @param {File} file */
async function textOf(file) {
  const data = await file.arrayBuffer();
  const text = attempt(() => new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data));
  return file.size > TEXT_BYTES_MAX || text?.includes("\0") ? null : text;
}
