// What a command line shows. A task's output is only ever text.

/** @typedef {{key: number, kind: "line" | "output" | "note" | "error", text: string}} Entry */

/* eslint-disable no-control-regex -- These patterns find escape sequences. */

/** A browser shows no more without slowing down. */
const [CHARS_MAX, LINES_MAX] = [200_000, 3000];
/** Colours and cursor movements. */
const SEQUENCES = /\x1b\[[0-?]{0,64}[ -/]?[@-~]/g;
/** An end that the next output may complete. */
const UNFINISHED = /(?:\r{1,2}|\x1b(?:\[[0-?]{0,64}[ -/]?)?)$/;
/** Controls, and the characters that reorder or break the text around them. */
const INVISIBLE = /[^\P{Cc}\n\t]|[\p{Bidi_Control}\u2028\u2029]/gu;

/** @param {string} text */
export const visible = (text) => text.replace(INVISIBLE, (letter) => {
  const code = letter.charCodeAt(0);
  return code < 32 ? String.fromCharCode(0x2400 + code) : `<U+${code.toString(16).toUpperCase().padStart(4, "0")}>`;
});

export class Transcript {
  /** @type {Entry[]} */
  entries = [];
  isCut = false;
  #unfinished = "";
  #count = 0;

  /** @param {string} output */
  write(output) {
    const text = this.#unfinished + output;
    this.#unfinished = UNFINISHED.exec(text.slice(-80))?.[0] ?? "";
    this.#append(text.slice(0, text.length - this.#unfinished.length));
  }

  /** Ends the output so far. */
  flush() {
    this.#append(this.#unfinished);
    this.#unfinished = "";
  }

  /** @param {Entry["kind"]} kind @param {string} text */
  add(kind, text) {
    this.flush();
    this.entries.push({ key: this.#count++, kind, text: visible(text) });
    this.#trim();
  }

  clear() {
    [this.entries, this.isCut] = [[], false];
  }

  /** A carriage return starts a new line, so that no output can hide earlier output. @param {string} output */
  #append(output) {
    const text = visible(output.replace(SEQUENCES, "").replace(/\r+\n?/g, "\n"));
    if (text === "") return;
    const last = this.entries.at(-1);
    if (last?.kind === "output") last.text += text;
    else this.entries.push({ key: this.#count++, kind: "output", text });
    this.#trim();
  }

  #trim() {
    let [chars, lines] = [CHARS_MAX, LINES_MAX];
    for (let index = this.entries.length - 1; index >= 0; index--) {
      const entry = this.entries[index];
      const all = entry.text.slice(Math.max(0, entry.text.length - chars)).split("\n");
      const kept = all.slice(Math.max(0, all.length - lines)).join("\n");
      if (kept.length < entry.text.length) {
        entry.text = kept;
        this.entries.splice(0, kept === "" ? index + 1 : index);
        this.isCut = true;
        return;
      }
      [chars, lines] = [chars - kept.length, lines - all.length];
    }
  }
}
