// The methods that depend on a locale or a time zone. The engine ignores both. These give Node's
// results for American English in UTC, and refuse the rest.

import { refuse } from "../host/unsupported.js";

const HINT = "only en-US and UTC are provided, with few options";
const UTC = /^:?((Etc\/)?(UTC|GMT|UCT|Zulu|Universal)0?)?$/i;

/**
 * @param {string} method @param {unknown} locales @param {Record<string, any>} options
 * @param {Record<string, RegExp>} known the values that each option may have
 */
function check(method, locales, options, known) {
  const [locale = "en"] = [locales].flat();
  if (!/^(en|en-US|default)$/i.test(`${locale}`))
    refuse(`${method} with the locale ${locale}`, HINT);
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined && !known[name]?.test(value))
      refuse(`${method} with the option ${name}: ${value}`, HINT);
  }
}

/** @param {object} target @param {Record<string, Function>} methods */
function replace(target, methods) {
  for (const [name, value] of Object.entries(methods))
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
}

const DIGITS = /^1?\d$|^20$/;
const NUMBER_OPTIONS = {
  minimumFractionDigits: DIGITS,
  maximumFractionDigits: DIGITS,
  useGrouping: /^(true|false)$/,
  style: /^decimal$/,
};

/** @this {number | bigint} @param {unknown} [locales] @param {Record<string, any>} options */
function formatNumber(locales, options = {}) {
  check("toLocaleString", locales, options, NUMBER_OPTIONS);
  const least = Number(options.minimumFractionDigits ?? 0);
  const most = Number(options.maximumFractionDigits ?? Math.max(least, 3));
  if (least > most) throw new RangeError("maximumFractionDigits value is out of range.");
  const value = this.valueOf();
  const parts = /(\d+)\.?(\d*)(?:e(.*))?/.exec(`${value}`);
  if (!parts) return `${value}`.replace("Infinity", "∞");
  // The shortest decimal form is rounded, so 1.005 becomes 1.01.
  const shift = BigInt(Number(parts[3] ?? 0) - parts[2].length + most + 1);
  const digits = BigInt(parts[1] + parts[2]);
  const tenths = shift < 0n ? digits / 10n ** -shift : digits * 10n ** shift;
  const text = `${(tenths + 5n) / 10n}`.padStart(most + 1, "0");
  let whole = text.slice(0, text.length - most);
  const fraction = text.slice(whole.length).replace(/0+$/, "").padEnd(least, "0");
  if (options.useGrouping !== false) whole = whole.replace(/\B(?=(\d{3})+$)/g, ",");
  return `${value < 0 || Object.is(value, -0) ? "-" : ""}${whole}${fraction && "."}${fraction}`;
}
replace(Number.prototype, { toLocaleString: formatNumber });
replace(BigInt.prototype, { toLocaleString: formatNumber });

/** @param {Date} date */
const dayOf = (date) => `${date.getUTCMonth() + 1}/${date.getUTCDate()}/${date.getUTCFullYear()}`;
/** @param {Date} date */
const timeOf = (date) =>
  `${date.getUTCHours() % 12 || 12}${date.toISOString().slice(-11, -5)} ${date.getUTCHours() < 12 ? "AM" : "PM"}`;

/** @type {string | undefined} The value of `TZ`, unless it means UTC. */
let zone;
/** @param {string} name */
function checkZone(name) {
  if (zone) refuse(`${name} with TZ=${zone}`, "remove that variable, and local time is UTC");
}

for (const [name, parts] of Object.entries({
  toLocaleString: [dayOf, timeOf],
  toLocaleDateString: [dayOf],
  toLocaleTimeString: [timeOf],
})) {
  replace(Date.prototype, {
    /** @this {Date} @param {unknown} [locales] @param {Record<string, any>} options */
    [name](locales, options = {}) {
      if (Number.isNaN(this.getTime())) return "Invalid Date";
      check(name, locales, options, { timeZone: UTC, hour12: /^true$/ });
      if (!options.timeZone) checkZone(name);
      return parts.map((part) => part(this)).join(", ");
    },
  });
}

const LOCAL_METHODS =
  /^([gs]et(FullYear|Year|Month|Date|Day|Hours|Minutes)|getTimezoneOffset|to(Date|Time|)String)$/;
/** A day in ISO 8601, which is in UTC, or a time with its offset. */
const ABSOLUTE_TIME = /^\d{4}(-\d\d){0,2}$|\dZ$|GMT|UTC|:\d\d(\.\d+)? ?[+-]\d\d/i;
let isGuarded = false;

/** From now on, local time throws if `name` is not UTC. @param {string} name */
function setZone(name) {
  zone = UTC.test(name) ? undefined : name;
  if (!zone || isGuarded) return;
  isGuarded = true;
  /** @param {any} target @param {string} method @param {(args: any[]) => boolean} isLocal */
  function guard(target, method, isLocal) {
    /** @param {any[]} args */
    const checked = (args) => (isLocal(args) && checkZone(`local time in ${method}`), args);
    target[method] = new Proxy(target[method], {
      apply: (call, self, args) => Reflect.apply(call, self, checked(args)),
      construct: (type, args, subtype) => Reflect.construct(type, checked(args), subtype),
    });
  }
  /** @param {any[]} args */
  const isLocalText = ([text]) => typeof text === "string" && !ABSOLUTE_TIME.test(text);
  for (const method of Object.getOwnPropertyNames(Date.prototype))
    if (LOCAL_METHODS.test(method)) guard(Date.prototype, method, () => true);
  guard(Date, "parse", isLocalText);
  guard(globalThis, "Date", (args) => args.length > 1 || isLocalText(args));
  Date.prototype.constructor = Date;
}

/** Follows `TZ`, which an app may also set itself. @param {Record<string, string | undefined>} env */
export function watchZone(env) {
  const value = env.TZ;
  setZone(value ?? "");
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

/** The order of Unicode's collation, for ASCII and for the accents of Latin letters. */
const BASES = "\t\n\v\f\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";
const ACCENTS = "\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0327\u0328\u0304";
/** Which of base, accent and case count. */
const LEVELS = { base: [0], accent: [0, 1], case: [0, 2], variant: [0, 1, 2] };
const COMPARE_OPTIONS = { numeric: /^(true|false)$/, sensitivity: /^(base|accent|case|variant)$/ };

/** The weights of a text at each level. @param {string} text @param {boolean} isNumeric */
function weightsOf(text, isNumeric) {
  /** @type {number[][]} */
  const [bases, accents, cases] = [[], [], []];
  for (const unit of text.normalize("NFD").match(isNumeric ? /\d+|[^]/gu : /[^]/gu) ?? []) {
    if (ACCENTS.includes(unit)) {
      accents.push(1 + ACCENTS.indexOf(unit));
      continue;
    }
    const lower = unit.toLowerCase();
    if (isNumeric && /\d/.test(unit)) {
      const digits = unit.replace(/^0+/, "");
      bases.push(BASES.indexOf("0"), digits.length, ...Array.from(digits, Number));
    } else if (BASES.includes(lower)) bases.push(BASES.indexOf(lower));
    else refuse(`localeCompare with "${unit}"`, "it orders only ASCII and accented Latin letters");
    accents.push(0);
    cases.push(Number(lower !== unit));
  }
  return [bases, accents, cases];
}

/** These languages have their own rules for upper and lower case. */
const SPECIAL_CASING = /^(az|el|hy|lt|tr)\b/i;

/** @param {string} method @param {"toUpperCase" | "toLowerCase"} plain */
const casing = (method, plain) =>
  /** @this {string} @param {unknown} [locales] */
  function (locales) {
    const [locale] = [locales].flat();
    if (SPECIAL_CASING.test(`${locale}`)) refuse(`${method} with the locale ${locale}`, HINT);
    return `${this}`[plain]();
  };

replace(String.prototype, {
  toLocaleUpperCase: casing("toLocaleUpperCase", "toUpperCase"),
  toLocaleLowerCase: casing("toLocaleLowerCase", "toLowerCase"),
  /** @this {string} @param {unknown} other @param {unknown} [locales] @param {Record<string, any>} [options] */
  localeCompare(other, locales, options) {
    if (locales || options) check("localeCompare", locales, options ?? {}, COMPARE_OPTIONS);
    if (`${this}` === `${other}`) return 0;
    const [left, right] = [this, other].map((text) => weightsOf(`${text}`, options?.numeric));
    for (const level of LEVELS[/** @type {keyof LEVELS} */ (options?.sensitivity ?? "variant")]) {
      const [ours, theirs] = [left[level], right[level]];
      const at = ours.findIndex((weight, index) => weight !== theirs[index]);
      const order = at < 0 ? ours.length - theirs.length : ours[at] - (theirs[at] ?? -1);
      if (order) return Math.sign(order);
    }
    return 0;
  },
});

for (const { prototype } of [Array, Object.getPrototypeOf(Uint8Array)]) {
  replace(prototype, {
    /** The engine does not pass the arguments on. @this {any[]} @param {unknown[]} args */
    toLocaleString(...args) {
      return Array.from(this, (item) => item?.toLocaleString(...args)).join();
    },
  });
}
