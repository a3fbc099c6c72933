// What a command line shows. A task's output is only ever text.

/** @typedef {{key: number, kind: "line" | "output" | "note" | "error", parts: Part[]}} Entry */
/** @typedef {{key: number, text: string}} Part A part never grows, so that a selection in it stays, and a screen reader says it once. */

/* eslint-disable no-control-regex -- These patterns find escape sequences. */

/** A browser shows no more without slowing down. */
const [CHARS_MAX, LINES_MAX] = [100_000, 3000];
/** Colours and cursor movements, titles and links, and character sets. */
const SEQUENCES = /\x1b(?:\[[0-?]{0,64}[ -/]?[@-~]|\][^\x07\x1b\n]{0,512}(?:\x07|\x1b\\)|[()][0-~])/g;
/** An end that the next output may complete. */
const UNFINISHED = /(?:\r{1,2}|\x1b(?:\[[0-?]{0,64}[ -/]?|\][^\x07\x1b\n]{0,512}\x1b?|[()])?)$/;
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
    this.#unfinished = UNFINISHED.exec(text.slice(-520))?.[0] ?? "";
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
    this.entries.push({ key: this.#count++, kind, parts: [{ key: 0, text: visible(text) }] });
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
    const part = { key: this.#count++, text };
    if (last?.kind === "output") last.parts.push(part);
    else this.entries.push({ key: part.key, kind: "output", parts: [part] });
    this.#trim();
  }

  /** Each part counts as at least one line. */
  #trim() {
    let [chars, lines] = [CHARS_MAX, LINES_MAX];
    for (let entry = this.entries.length - 1; entry >= 0; entry--) {
      const { parts } = this.entries[entry];
      for (let index = parts.length - 1; index >= 0; index--) {
        const { text } = parts[index];
        const all = text.slice(Math.max(0, text.length - chars)).split("\n");
        const kept = all.slice(Math.max(0, all.length - lines)).join("\n");
        [chars, lines] = [chars - kept.length, lines - Math.max(1, all.length - 1)];
        if (kept.length === text.length) continue;
        parts[index].text = kept;
        parts.splice(0, kept === "" ? index + 1 : index);
        this.entries.splice(0, parts.length === 0 ? entry + 1 : entry);
        this.isCut = true;
        return;
      }
    }
  }
}
