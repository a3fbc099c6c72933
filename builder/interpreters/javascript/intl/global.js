// `Intl`, the methods that depend on a locale, and `TZ`. Their code and data load on first use.

import { setTimeZoneHook } from "skep:engine";

import { script } from "../host/lazy.js";
import { refuse } from "../host/unsupported.js";
import * as data from "./data.js";
import * as locales from "./locales.js";
import * as zones from "./zones.js";

/** FormatJS takes these from `Intl`, but not through a getter. @type {Record<string, string[]>} */
const NEEDED = {
  DurationFormat: ["ListFormat", "NumberFormat"],
  Locale: ["Collator", "DateTimeFormat", "NumberFormat"],
  RelativeTimeFormat: ["NumberFormat", "PluralRules"],
};
/** Formatters kept for `toLocaleString` and its like. An app uses a few sets of options. */
const FORMATTERS_MAX = 64;

/** @type {Map<string, any>} */
const formatters = new Map();

/** @param {object} target @param {Record<string, unknown>} members */
function define(target, members) {
  for (const [name, value] of Object.entries(members))
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
}

const intl = Object.defineProperty({}, Symbol.toStringTag, { value: "Intl", configurable: true });
define(globalThis, { Intl: intl });
define(intl, {
  getCanonicalLocales: locales.getCanonicalLocales,
  /** @param {string} key */
  supportedValuesOf(key) {
    const values = data.load(data.index().values);
    if (Object.hasOwn(values, key)) return [...values[key]];
    throw new RangeError(`Invalid key : ${key}`);
  },
});
for (const name of [
  "Collator",
  "DateTimeFormat",
  "DisplayNames",
  "DurationFormat",
  "ListFormat",
  "Locale",
  "NumberFormat",
  "PluralRules",
  "RelativeTimeFormat",
  "Segmenter",
]) {
  Object.defineProperty(intl, name, {
    get() {
      for (const other of NEEDED[name] ?? []) Reflect.get(intl, other);
      const value = script(name)[name] ?? script(name).default;
      if (value) define(intl, { [name]: value });
      return value;
    },
    set(value) {
      define(intl, { [name]: value });
    },
    configurable: true,
  });
}

/**
 * @param {string} kind @param {unknown} tags @param {unknown} options
 * @param {() => any} create
 */
function formatter(kind, tags, options, create) {
  const isPlain = options === undefined || Object.getPrototypeOf(options) === Object.prototype;
  if (!isPlain || (tags !== undefined && typeof tags !== "string")) return create();
  let key = kind;
  if (options) key += JSON.stringify([tags, options]);
  else if (tags !== undefined) key += ` ${tags}`;
  let found = formatters.get(key);
  if (!found) {
    if (formatters.size === FORMATTERS_MAX) formatters.clear();
    formatters.set(key, (found = create()));
  }
  return found;
}

for (const { prototype } of [Number, BigInt]) {
  const { valueOf } = prototype;
  define(prototype, {
    /** @param {unknown} [tags] @param {unknown} [options] */
    toLocaleString(tags, options) {
      const create = () => new (script("NumberFormat").NumberFormat)(tags, options);
      return formatter("number", tags, options, create).format(Reflect.apply(valueOf, this, []));
    },
  });
}

const { getTime } = Date.prototype;
for (const [name, required, defaults] of [
  ["toLocaleString", "any", "all"],
  ["toLocaleDateString", "date", "date"],
  ["toLocaleTimeString", "time", "time"],
]) {
  define(Date.prototype, {
    /** @param {unknown} [tags] @param {unknown} [options] */
    [name](tags, options) {
      const time = getTime.call(this);
      if (Number.isNaN(time)) return "Invalid Date";
      const create = () => script("DateTimeFormat").create(tags, options, required, defaults);
      return formatter(name, tags, options, create).format(time);
    },
  });
}

for (const name of /** @type {const} */ (["toString", "toTimeString"])) {
  const withoutZone = Date.prototype[name];
  define(Date.prototype, {
    [name]() {
      const [text, time] = [withoutZone.call(this), getTime.call(this)];
      if (Number.isNaN(time)) return text;
      if (zones.localZone() === zones.UTC && !process.env.LANG && !process.env.LC_ALL)
        return `${text} (Coordinated Universal Time)`;
      return `${text} (${script("DateTimeFormat").localZoneName(time)})`;
    },
  });
}

/** @param {string} text @param {unknown} tags @param {"toUpperCase" | "toLowerCase"} method */
function changeCase(text, tags, method) {
  const [language] = (locales.getCanonicalLocales(tags)[0] ?? locales.defaultLocale()).split("-");
  const isUpper = method === "toUpperCase";
  if (language === "tr" || language === "az") {
    if (isUpper) return text.replaceAll("i", "İ").toUpperCase();
    return text.replace(/İ|I\u0307/g, "i").replaceAll("I", "ı").toLowerCase(); // prettier-ignore
  }
  // In these languages, accents come or go with the case.
  const special = isUpper
    ? { el: /\p{sc=Greek}\p{M}/u, lt: /[ij]\p{M}*\u0307/u }
    : { lt: /[IJ]\u0328?[\u0300-\u0314]/ };
  if (/** @type {Record<string, any>} */ (special)[language]?.test(text.normalize("NFD")))
    refuse(`${method.replace("to", "toLocale")} of accented letters in the locale ${language}`);
  return text[method]();
}

define(String.prototype, {
  /** @param {unknown} [tags] */
  toLocaleUpperCase(tags) {
    return changeCase(`${this}`, tags, "toUpperCase");
  },
  /** @param {unknown} [tags] */
  toLocaleLowerCase(tags) {
    return changeCase(`${this}`, tags, "toLowerCase");
  },
  /** @param {unknown} other @param {unknown} [tags] @param {unknown} [options] */
  localeCompare(other, tags, options) {
    const create = () => new (script("Collator").Collator)(tags, options);
    return formatter("text", tags, options, create).compare(this, other);
  },
});

for (const { prototype } of [Array, Object.getPrototypeOf(Uint8Array)]) {
  define(prototype, {
    /** The engine does not pass the arguments on. @this {any[]} @param {unknown[]} args */
    toLocaleString(...args) {
      return Array.from(this, (item) => item?.toLocaleString(...args)).join();
    },
  });
}

/** Follows `TZ`, which an app may also set itself. @param {Record<string, string | undefined>} env */
export function watchZone(env) {
  const value = env.TZ;
  zones.setLocalZone(value ?? "");
  formatters.clear();
  const zone = zones.localZone();
  setTimeZoneHook(zone === zones.UTC ? undefined : (time) => zones.offsetAt(zone, time) / 60);
  Object.defineProperty(env, "TZ", {
    get: () => value,
    set(name) {
      Object.defineProperty(env, "TZ", { value: `${name}` });
      watchZone(env);
    },
    enumerable: value !== undefined,
    configurable: true,
  });
}
