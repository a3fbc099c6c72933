// The engine's own ways through built-in functions: patterns.c and builtins.h.

const { createHash } = require("node:crypto");

const MEGABYTE = 2 ** 20;
const ATOMS = String.raw`a K s . \s \S \w [^a] [A-z] [^] é ſ \n 😀 [b😀]`.split(" ");
const FORMS = String.raw`X X* X+b X*?b (X*)X$ ^X|b (?:^|b)X+ X?b| (?=X*b). (?!X+b)\w (?<=X+)b \bX+\b
  (X+)*\1 (?:X*|b){2}k`.split(/\s+/);
const TEXTS = ["", "aab", "b aaKkb\nsS_b", "xéÉ\u00a0ab", "ſ\u212aaa\u2028b😀😀b\ud83d"];

/** @param {unknown} value */
const digest = (value) => createHash("sha1").update(JSON.stringify(value)).digest("hex").slice(0, 6);

/** @param {RegExp} pattern @param {string} text */
const uses = (pattern, text) => [
  [pattern.test(text), pattern.lastIndex, pattern.exec(text), pattern.lastIndex],
  [text.split(pattern), text.search(pattern), text.replace(pattern, "<$&>")],
];

/** @param {() => unknown} work whose result stays alive */
function needsLittleMemory(work) {
  const before = process.memoryUsage().heapUsed;
  const result = work();
  return result !== undefined && process.memoryUsage().heapUsed - before < MEGABYTE;
}

/** @param {(array: unknown[]) => unknown} change */
function changes(change) {
  const fixed = (array) => Object.defineProperty(array, "length", { writable: false });
  const longer = (array) => Object.assign(array, { length: 5 });
  const inheriting = (array) =>
    Object.setPrototypeOf(array, Object.create(Array.prototype, { 3: { set() {} } }));
  const backwards = (array) => array.reduceRight((all, it, at) => ((all[at] = it), all), []);
  const named = (array) => Object.assign(backwards(array), { name: 1 });
  const hidden = (array) => Object.defineProperty(array, 1, { enumerable: false });
  const all = [(it) => it, longer, Object.seal, inheriting, fixed, backwards, named, hidden];
  return all.map((prepare) => {
    const array = prepare(["a", { b: 1 }, 3]);
    try {
      return JSON.stringify([change(array), array, Object.keys(array)]);
    } catch (error) {
      return error.name;
    }
  });
}

module.exports = {
  "patterns on each kind of text": () =>
    ["", "gi", "ms", "y", "gu", "iu"].map((flags) =>
      FORMS.map((form) => {
        const patterns = ATOMS.map((atom) => new RegExp(form.replaceAll("X", atom), flags));
        return digest(patterns.map((pattern) => TEXTS.map((text) => uses(pattern, text))));
      }).join(" "),
    ),
  "a repetition needs no memory for each character"() {
    const text = "a".repeat(16 * MEGABYTE);
    const before = process.memoryUsage().rss;
    return [/^[a-z]+$/.test(text), process.memoryUsage().rss - before < 64 * MEGABYTE];
  },
  "patterns with their own members"() {
    const calls = [];
    class Logged extends RegExp {
      exec(text) {
        calls.push(this.lastIndex);
        return super.exec(text);
      }
    }
    const own = Object.defineProperty(/a/g, "global", { value: false });
    const standard = Object.getOwnPropertyDescriptor(RegExp.prototype, "sticky");
    Object.defineProperty(RegExp.prototype, "sticky", { get: () => true });
    const { flags } = /a/dgimsu;
    Object.defineProperty(RegExp.prototype, "sticky", standard);
    return ["ab,c".split(new Logged(",")), new Logged("b").test("ab"), calls, own.flags, flags];
  },
  "strings of one character"() {
    const all = Array.from({ length: 300 }, (_, code) => `${String.fromCharCode(code)}€`);
    const keys = Object.fromEntries(all.map((it) => [it[0], it.slice(0, 1) + it.charAt(0)]));
    return [digest(keys), ["x", "y"]["10"[0]], "a1"[0] === "a", "a1"[1] === "1", all[97][0]];
  },
  "splice, shift and unshift": () =>
    [[1, 1], [0, 2, "x"], [1, 0, "x", "y"], [3, 0, "x"], [1], []]
      .map((args) => changes((array) => array.splice(...args)))
      .concat([(it) => it.unshift("x", "y"), (it) => it.shift()].map(changes)),
  "an array that shrinks during splice": () =>
    changes((array) => array.splice({ valueOf: () => array.pop() - 2 }, 1, "x"))[0],
  "an array stays dense after splice and unshift"() {
    const array = Array.from({ length: 200_000 }, (_, index) => index);
    return needsLittleMemory(() => [array.splice(5, 3), array.unshift(1, 2)]);
  },
  "a queue that was filled backwards"() {
    const queue = new Array(100_000);
    for (let at = queue.length - 1; at >= 0; at--) queue[at] = at;
    const before = process.memoryUsage().heapUsed;
    const first = queue.shift();
    // V8 has no hash table to free.
    const isDense = "v8" in process.versions || process.memoryUsage().heapUsed < before - MEGABYTE / 2;
    return [isDense, first, queue.length, queue[0], queue.at(-1)];
  },
  "appending leaves a long text as it is"() {
    const piece = "a".repeat(600);
    let text = piece;
    for (let round = 0; round < 18; round++) text += text;
    return needsLittleMemory(() => {
      for (let round = 0; round < 200; round++) text += piece;
      return text;
    });
  },
  "the texts of functions": () => [`${digest}`, `${changes}`.length, `${class É {}}`],
  "a text of many pieces"() {
    let text = "";
    for (let at = 0; at < 2000; at++) {
      const piece = `${at}é`.repeat(at % 200);
      text = at % 3 ? text + piece : piece + text;
    }
    return [text.length, text[70_000], text.charAt(5), digest(text)];
  },
};
