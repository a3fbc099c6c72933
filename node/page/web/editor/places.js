// Finds the lines of a project that an error is about.

/** @import { Fault, Place } from "./faults.js" */
/** @typedef {Map<string, string[]>} Lines The lines of each text file. */

/** The faulty line, and its callers: the mistake is often in an argument. */
const PLACES_MAX = 3;
/** Lines that begin alike for this long are the same but for the values of a template. */
const PREFIX_MIN = 12;
/** These errors have no line, but name something that one line asks for. */
const MISSING = /(?:Cannot find (?:module|package)|export named|Could not find export|cannot load) ['"]([^'"]+)/;

/** @param {Fault} fault @param {Lines} files @returns {Place[]} */
export function placesOf({ message, frames, source }, files) {
  const own = source ? inPage(frames[0], source, files) : frames.filter(({ path }) => files.has(path));
  const distinct = new Map((own.length > 0 ? own : importsOf(message, files)).map((place) => [JSON.stringify(place), place]));
  return [...distinct.values()].slice(0, PLACES_MAX);
}

/** Where a line is after edits, which are taken to be one block. @param {number} line @param {string} before @param {string} after */
export function movedLine(line, before, after) {
  const [old, now] = [before.split("\n"), after.split("\n")];
  const moved = line + now.length - old.length;
  return now[line - 1] !== old[line - 1] && now[moved - 1] === old[line - 1] ? moved : line;
}

/** @param {string} message @param {Lines} files */
function importsOf(message, files) {
  const name = MISSING.exec(message)?.[1];
  const asks = (/** @type {string} */ text) => /\b(import|from|require|src)\b|^\s*\w+,?$/.test(text) && text.split(/[\s"'`{},=<>]/).includes(name ?? "");
  return name ? [...files].flatMap(([path, lines]) => lines.flatMap((text, index) => (asks(text) ? [{ path, line: index + 1 }] : []))) : [];
}

/** Strings and templates escape these characters. */
const plain = (text = "") => text.replace(/[\s{}\\]/g, "");

/** @param {string} served @param {string} written */
function likeness(served, written) {
  return written.includes(served) ? served.length : written.includes(served.slice(0, PREFIX_MIN)) ? PREFIX_MIN : 0;
}

/**
 * A page can come from a template or a string, so its line is the one whose surroundings match best.
 * @param {Place} place @param {Map<number, string>} source @param {Lines} files
 */
function inPage({ path: url, line }, source, files) {
  const served = [...source].map(([number, text]) => ({ offset: number - line, text: plain(text) }));
  let best = { score: 0, places: /** @type {Place[]} */ ([]) };
  for (const [path, lines] of files) {
    const written = lines.map(plain);
    const isNamed = `/${encodeURI(path)}`.endsWith(url);
    for (let index = 0; index < lines.length; index++) {
      const alike = served.map(({ offset, text }) => ({ offset, score: likeness(text, written[index + offset] ?? "") })).filter(({ score }) => score > 0);
      const isSame = isNamed && index + 1 === line;
      if (alike.length < 2 && alike[0]?.offset !== 0 && !(isSame && url.endsWith("js"))) continue;
      const score = alike.reduce((sum, { offset, score }) => sum + score * (offset === 0 ? 4 : 1), Number(isSame));
      if (score > best.score) best = { score, places: [] };
      if (score === best.score) best.places.push({ path, line: index + 1 });
    }
  }
  return best.places;
}
