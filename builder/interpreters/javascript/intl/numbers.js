// `Intl.NumberFormat`: FormatJS's. It computes with big decimals and parses a pattern in every call,
// so `format` asks it once for each sign and count of digits, and then only fills in the digits.

import { NumberFormat } from "@formatjs/intl-numberformat";

/** @typedef {(string | [number, number])[]} Layout texts, and ranges of the digits */

/** The options with which the text around the digits does not depend on their values. */
const USUAL = Object.entries({
  numberingSystem: "latn",
  notation: "standard",
  roundingMode: "halfExpand",
  roundingPriority: "auto",
  roundingIncrement: 1,
  trailingZeroDisplay: "auto",
  maximumSignificantDigits: undefined,
  unit: undefined,
});
/** Every integer with this many digits is exact. */
const DIGITS_MAX = 15;

const { prototype } = NumberFormat;
const { formatToParts, resolvedOptions } = prototype;
const original = /** @type {any} */ (Object.getOwnPropertyDescriptor(prototype, "format"));
/** @type {WeakMap<object, (value: unknown) => string>} */
const shortcuts = new WeakMap();

/**
 * Rounds the shortest decimal form of a number, as ICU does.
 * @param {number} value @param {number} places
 * @returns {number | undefined} its magnitude in units of the last place, if that is exact
 */
function scaled(value, places) {
  const text = `${Math.abs(value)}`;
  const point = text.indexOf(".");
  const whole = point < 0 ? text : text.slice(0, point);
  if (text.includes("e") || whole.length + places > DIGITS_MAX) return undefined;
  const fraction = point < 0 ? "" : text.slice(point + 1);
  const kept = Number(whole + fraction.slice(0, places).padEnd(places, "0"));
  return fraction[places] >= "5" ? kept + 1 : kept;
}

/** @param {{type: string, value: string}[]} parts @returns {Layout} */
function layoutOf(parts) {
  let at = 0;
  return parts.map(({ type, value }) =>
    type === "integer" || type === "fraction" ? [at, (at += value.length)] : value,
  );
}

/** @param {object} formatter @param {(value: unknown) => string} general */
function shortcutFor(formatter, general) {
  const options = resolvedOptions.call(formatter);
  if (options.currencyDisplay === "name" || USUAL.some(([key, value]) => options[key] !== value))
    return general;
  const { minimumIntegerDigits, minimumFractionDigits, maximumFractionDigits } = options;
  const places = maximumFractionDigits + (options.style === "percent" ? 2 : 0);
  /** @type {Map<number, Layout>} */
  const layouts = new Map();
  return (/** @type {unknown} */ value) => {
    if (typeof value !== "number" || !Number.isFinite(value)) return general(value);
    const units = scaled(value, places);
    if (units === undefined) return general(value);
    const digits = `${units}`.padStart(minimumIntegerDigits + maximumFractionDigits, "0");
    let shown = maximumFractionDigits;
    for (let at = digits.length - 1; shown > minimumFractionDigits && digits[at] === "0"; at--)
      shown--;
    // Some options show no sign for a number that is rounded to zero.
    const sign = (value < 0 || Object.is(value, -0) ? 2 : 0) + (units === 0 ? 1 : 0);
    const key = (digits.length * (DIGITS_MAX + 1) + shown) * 4 + sign;
    let layout = layouts.get(key);
    if (!layout) layouts.set(key, (layout = layoutOf(formatToParts.call(formatter, value))));
    let text = "";
    for (const part of layout)
      text += typeof part === "string" ? part : digits.slice(part[0], part[1]);
    return text;
  };
}

Object.defineProperty(prototype, "format", {
  get() {
    let format = shortcuts.get(this);
    if (!format) shortcuts.set(this, (format = shortcutFor(this, original.get.call(this))));
    return format;
  },
});

export { NumberFormat };
