// Writes the fields of a date pattern, as in the "Date Field Symbol Table" of Unicode's TR35.

import { refuse } from "../host/unsupported.js";
import { dataOf } from "./locales.js";
import { fieldOf, fill, isNumeric } from "./patterns.js";
import { periodAt } from "./zones.js";

/** @import { Zone } from "./zones.js" */
/** @typedef {{tag: string, calendar: any, zone: Zone, digits?: string[], pattern: string}} Format */
/** @typedef {ReturnType<typeof momentOf>} Moment */

const DAY = 86_400_000;
/** ICU looks this far for daylight saving time. */
const SEASON = 184 * DAY;

/** The names that `formatToParts` and the options use. @type {Record<string, string>} */
export const TYPES = {
  ...{ E: "weekday", G: "era", y: "year", M: "month", d: "day", a: "dayPeriod", H: "hour" },
  ...{ m: "minute", s: "second", S: "fractionalSecond", v: "timeZoneName" },
};

/** The arithmetic calendar with a cycle of 33 years. @param {number} days since 1970 */
function persian(days) {
  const elapsed = days + 492_268;
  const y = 1 + Math.floor((33 * elapsed + 3) / 12_053);
  const day = elapsed - 365 * (y - 1) - Math.floor((8 * y + 21) / 33);
  const M = Math.floor(day < 216 ? day / 31 : (day - 6) / 30);
  return { G: 0, y, M, d: day - 30 * M - Math.min(M, 6) + 1 };
}

/** @param {Format} format @param {number} time */
export function momentOf({ zone, calendar }, time) {
  const offset = zone.offsets[periodAt(zone, time)];
  const date = new Date(time + offset * 1000);
  const [year, H] = [date.getUTCFullYear(), date.getUTCHours()];
  // prettier-ignore
  const moment = {
    time, offset, G: Number(year > 0), y: year > 0 ? year : 1 - year,
    M: date.getUTCMonth(), d: date.getUTCDate(), E: date.getUTCDay(), a: Number(H > 11), H,
    m: date.getUTCMinutes(), s: date.getUTCSeconds(), S: date.getUTCMilliseconds(),
  };
  if (calendar.name === "buddhist") return { ...moment, G: 0, y: year + 543 };
  if (calendar.name !== "persian") return moment;
  return { ...moment, ...persian(Math.floor(date.getTime() / DAY)) };
}

/** @param {Pick<Format, "digits">} format @param {number} value @param {number} width */
function number({ digits }, value, width) {
  const text = `${value}`.padStart(width, "0");
  return digits ? text.replace(/\d/g, (digit) => digits[+digit]) : text;
}

/** @param {Format} format @param {Moment} moment @param {string} token @returns {string} */
export function write(format, moment, token) {
  const { calendar } = format;
  const [letter, { length }] = [token[0], token];
  const width = Math.min(Math.max(length - 3, 0), 2);
  const name = /** @type {keyof Moment | "v"} */ (fieldOf(token));
  if (name === "v") return zoneName(format, moment.time, token);
  const value = moment[name];
  if (name === "a") return dayPeriod(format, moment, letter, width);
  if (!isNumeric(token) || name === "E") return calendar.names[letter][width][value];
  if (name === "S") return number(format, Math.floor(value / 10 ** (3 - length)), length);
  const shown = { h: value % 12 || 12, K: value % 12, k: value || 24 }[letter];
  if (name === "y" && length === 2) return number(format, value % 100, 2);
  return number(format, shown ?? (name === "M" ? value + 1 : value), length);
}

/** @param {Format} format @param {Moment} moment @param {string} letter @param {number} width */
function dayPeriod({ calendar, pattern }, { a, H, m, s }, letter, width) {
  const names = calendar.names.a[width];
  const isNoon = H === 12 && !(m && pattern.includes("m")) && !(s && pattern.includes("s"));
  const noon = letter !== "a" && isNoon && calendar.hasNoon && names.noon;
  return noon || (letter === "B" && names[calendar.periods[H]]) || names[a ? "pm" : "am"];
}

/** @param {Pick<Format, "tag" | "zone" | "digits">} format @param {number} time @param {string} token */
export function zoneName(format, time, token) {
  const { zone, tag } = format;
  const isLong = token.length === 4;
  const all = dataOf(tag, "zoneNames");
  const period = periodAt(zone, time);
  const [metazone = ""] =
    zone.metazones.find(([, from, to]) => time >= (from ?? 0) && time < (to ?? Infinity)) ?? [];
  const width = isLong ? "long" : "short";
  const names = { ...all.metazones[metazone]?.[width], ...all.zones[zone.name]?.[width] };
  const specific = names[zone.daylight[period] ? "daylight" : "standard"];
  if (token[0] === "z" && specific) return specific;
  if (token[0] === "v" && zone.ends.length > 0) {
    const near = zone.daylight.slice(
      periodAt(zone, time - SEASON),
      periodAt(zone, time + SEASON) + 1,
    );
    const generic = near.includes(1) ? names.generic : (specific ?? names.generic);
    const hint = `${tag} has no such name for it; use \`${width}\` or \`${width}Offset\``;
    return generic ?? refuse(`the timeZoneName ${width}Generic for ${zone.name}`, hint);
  }
  const offset = zone.offsets[period];
  const seconds = Math.abs(offset);
  const hourFormat = all.hourFormat.split(";")[Number(offset < 0)];
  const isWhole = !isLong && seconds % 3600 === 0;
  const clock = hourFormat
    .replace(/(?<=mm).*/, isWhole ? "" : "$&")
    .replace(/H+(.*?)mm/, (/** @type {string} */ _, separator = "") => {
      const values = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60, seconds % 60];
      while (values.length > (isLong ? 2 : 1) && values.at(-1) === 0) values.pop();
      return values.map((it, at) => number(format, it, at || isLong ? 2 : 1)).join(separator);
    });
  return fill(all.gmtFormat, clock);
}

/** @param {string} pattern @returns {{token?: string, text: string}[]} */
export function parse(pattern) {
  /** @type {{token?: string, text: string}[]} */
  const items = [];
  for (const [text, letter] of pattern.matchAll(/'(?:[^']|'')*'|([a-zA-Z])\1*|[^a-zA-Z']+/g)) {
    const literal = text === "''" ? "'" : text.replace(/'('?)/g, "$1");
    const last = items.at(-1);
    if (letter) items.push({ token: text, text });
    else if (last && !last.token) last.text += literal;
    else items.push({ text: literal });
  }
  return items;
}
