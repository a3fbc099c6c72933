// Only texts that have been the same in every version of CLDR since that of Node.js 20.

const late = new Date("2026-07-01T23:30:05.067Z");
const LOCALES = ["en-US", "en-GB", "de", "fr", "ja", "sv-SE", "ru", "zh-CN", "ko"];
const DATES = [
  {},
  { dateStyle: "full" },
  { timeStyle: "medium", hour12: false },
  { year: "numeric", month: "2-digit", day: "2-digit" },
  { month: "long", day: "numeric" },
  { minute: "2-digit", second: "2-digit", fractionalSecondDigits: 2 },
];
const NUMBERS = [{}, { style: "percent" }, { style: "currency", currency: "EUR" }];
const DIGITS = [
  ...NUMBERS,
  { maximumFractionDigits: 0, signDisplay: "exceptZero" },
  { minimumFractionDigits: 1, maximumFractionDigits: 2, minimumIntegerDigits: 3 },
  { style: "currency", currency: "EUR", currencyDisplay: "name", maximumFractionDigits: 0 },
  { maximumSignificantDigits: 2 },
];
// The second of each pair takes the layout of the first.
const AMOUNTS = [
  ...[0, 0.0004, -0, -0.0004, 1, 2, -0.4, -0.6, 1.005, 7.125, 1000, 999.9996, 12345.5, 98765.1],
  ...[123456789012.345, 999999999999.999, 1e15 + 2, 1.2345e21, 5e-7, NaN, -Infinity, 12n, "3.5"],
];
const LETTERS = "a A ä å z ö o ß ss st ch cz h ı i ł l m ñ nz я α 中 啊 あ 한 a10 a2".split(" ");

const date = (locale, options) => new Intl.DateTimeFormat(locale, { timeZone: "UTC", ...options });

module.exports = {
  dates: () => LOCALES.map((it) => DATES.map((options) => date(it, options).format(late))),
  "usual calendars": () => ["th", "fa"].map((it) => date(it).format(late)),
  "parts of a date": () => date("de", { dateStyle: "long" }).formatToParts(late),
  "range of dates": () => date("de", { dateStyle: "long" }).formatRange(late, +late + 3e9),
  "names of zones": () =>
    ["America/New_York", "Europe/Dublin", "Asia/Kolkata", "Australia/Sydney"].flatMap((timeZone) =>
      ["short", "long", "longOffset"].map((timeZoneName) =>
        date("en", { timeZone, timeZoneName }).format(late),
      ),
    ),
  "an unknown zone": () => date("en", { timeZone: "Europe/Atlantis" }),
  "an invalid locale": () => date("en_US"),
  "choice of a locale": () =>
    ["de-US", "zh-TW", "xx", "iw", "en-u-nu-deva"].map((it) => date(it).resolvedOptions().locale),
  numbers: () =>
    LOCALES.map((it) => NUMBERS.map((options) => (-12345.675).toLocaleString(it, options))),
  "numbers with the same digits and signs": () =>
    ["en-IN", "es", "fr"].flatMap((locale) =>
      DIGITS.map((options) => AMOUNTS.map(new Intl.NumberFormat(locale, options).format).join("|")),
    ),
  "units and compact numbers": () =>
    [{ notation: "compact" }, { style: "unit", unit: "megabyte", unitDisplay: "long" }].map((it) =>
      Intl.NumberFormat("en", it).format(1234567),
    ),
  plurals: () => [1, 2, 5, 1.5].map((it) => new Intl.PluralRules("pl-PL").select(it)),
  "relative times": () => new Intl.RelativeTimeFormat("de", { numeric: "auto" }).format(-2, "day"),
  lists: () => new Intl.ListFormat("es").format(["a", "b", "Irene"]),
  "display names": () => new Intl.DisplayNames("fr", { type: "region" }).of("DE"),
  "likely subtags": () => `${new Intl.Locale("zh-TW").maximize()}`,
  graphemes: () => Array.from(new Intl.Segmenter().segment("e\u0301🇩🇪👍🏽"), (it) => it.index),
  collations: () =>
    ["en", "sv", "cs", "tr", "pl", "es", "ru", "zh", "ja", "da", "de-u-co-phonebk-kn"].map((it) =>
      LETTERS.toSorted(new Intl.Collator(it).compare).join(" "),
    ),
  "Intl.DateTimeFormat.calendar": () => date("en", { calendar: "hebrew" }).format(late),
  "Intl.DateTimeFormat.timeZoneName": () =>
    date("en", { timeZone: "Asia/Tokyo", timeZoneName: "shortGeneric" }).format(late),
  "Intl.Collator.collation": () => new Intl.Collator("en-u-co-emoji").compare("a", "b"),
  "Intl.Segmenter": () => [...new Intl.Segmenter("ja", { granularity: "word" }).segment("今日は")],
  "Intl.supportedValuesOf": () => Intl.supportedValuesOf("calendar"),
};
