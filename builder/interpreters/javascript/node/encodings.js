// The encodings of `Buffer`.

import { fromUtf16, toUtf16 } from "skep:bytes";

import { fromLatin1, fromUtf8, toLatin1, toUtf8 } from "../web/bytes.js";
import { coded } from "./errors.js";

/** @typedef {{name: string, toBytes(text: string): Uint8Array, toText(bytes: Uint8Array): string}} Codec */

/** Node accepts both alphabets, and skips other characters. @param {string} text */
function fromBase64(text) {
  try {
    return Uint8Array.fromBase64(text);
  } catch {
    const digits = lowBytes(text).split("=", 1)[0].replace(/[^\w+/-]/g, "");
    const whole = digits.length % 4 === 1 ? digits.slice(0, -1) : digits;
    return Uint8Array.fromBase64(whole.replaceAll("-", "+").replaceAll("_", "/"));
  }
}

/** Node stops at the first invalid pair. @param {string} text */
function fromHex(text) {
  try {
    return Uint8Array.fromHex(text);
  } catch {
    const digits = lowBytes(text);
    return Uint8Array.fromHex(digits.slice(0, digits.search(/[^\da-f]|$/i) & ~1));
  }
}

/** Node ignores a character's high byte, except in Unicode's encodings. @param {string} text */
const lowBytes = (text) =>
  text.replace(/[^\0-\xff]/g, (it) => String.fromCharCode(it.charCodeAt(0) & 255));
/** @param {string} text */
const fromLowBytes = (text) => fromLatin1(lowBytes(text));

/** @type {[string[], Codec["toBytes"], Codec["toText"]][]} */
const ROWS = [
  [["utf8", "utf-8"], fromUtf8, toUtf8],
  [["latin1", "binary"], fromLowBytes, toLatin1],
  [["ascii"], fromLowBytes, (bytes) => toLatin1(bytes).replace(/[^\0-\x7f]/g, lowSevenBits)],
  [["ucs2", "ucs-2", "utf16le", "utf-16le"], fromUtf16, toUtf16],
  [["hex"], fromHex, (bytes) => bytes.toHex()],
  [["base64"], fromBase64, (bytes) => bytes.toBase64()],
  [["base64url"], fromBase64, (it) => it.toBase64({ alphabet: "base64url", omitPadding: true })],
];

/** @param {string} character */
function lowSevenBits(character) {
  return String.fromCharCode(character.charCodeAt(0) & 127);
}

/** @type {Record<string, Codec>} */
export const CODECS = Object.create(null);
for (const [names, toBytes, toText] of ROWS)
  for (const name of names) CODECS[name] = { name: names[0], toBytes, toText };

/** @param {any} encoding @returns {Codec} */
export function codecOf(encoding = "utf8") {
  const codec = CODECS[encoding] ?? CODECS[`${encoding}`.toLowerCase()];
  if (codec) return codec;
  throw coded("ERR_UNKNOWN_ENCODING", `Unknown encoding: ${encoding}`, TypeError);
}
