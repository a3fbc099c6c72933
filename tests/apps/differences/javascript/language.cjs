// The language and the global names.

const DEEP = 200_000;
const late = new Date("2026-07-01T23:30:05Z");

function nested(wrap, value = 0, levels = DEEP) {
  for (let level = 0; level < levels; level++) value = wrap(value);
  return value;
}

/** An engine may manage any depth, or throw an error that the program can catch. */
const survives = (work) => async () => {
  try {
    await work();
  } catch (error) {
    if (!/stack|too (large|deep)|too many/i.test(error.message)) throw error;
  }
  return "survived";
};
const compiles = (opening, middle, closing = "") =>
  survives(() => new Function(opening.repeat(DEEP / 4) + middle + closing.repeat(DEEP / 4)));

const endless = () => 1 + endless();
const depth = (levels) => (levels === 0 ? 0 : 1 + depth(levels - 1));

function withZone(work) {
  process.env.TZ = "America/New_York";
  try {
    return work();
  } finally {
    process.env.TZ = "UTC";
  }
}

const WORDS = ["Zoe", "ann", "Ann", "élan", "Elan", "ëlan", "a b", "a_b", "a-b", "a10", "a9", ""];
const sorted = (options) => WORDS.toSorted((a, b) => a.localeCompare(b, "en", options));

module.exports = {
  "punctuation with the flag v": () =>
    ["a-b", "a::/", "[\\&\\-]", "[a-]", "[a::]", "\\&", "]", "}"].map((pattern) => {
      try {
        return new RegExp(pattern, "v").test("a-b a::/");
      } catch (error) {
        return error.name;
      }
    }),
  "factories with new": () => [
    new Buffer.concat([new Buffer.alloc(1), new Buffer.from("a")]),
    new (require("node:crypto").createHash)("md5").digest("hex"),
    new (require("node:http").createServer)().listening,
  ],
  "WeakRef keeps its target during the job": () => [WeakRef.name, new WeakRef([1]).deref()],
  ...require("./intl.cjs"),
  "endless recursion": endless,
  "the line of endless recursion"() {
    try {
      return endless();
    } catch (error) {
      return [error.message, /language\.cjs:\d+/.exec(error.stack)[0]];
    }
  },
  "2,000 nested calls": () => depth(2000),
  RangeError: () => depth(5000),
  "recursion through a getter": () =>
    Object.defineProperty({}, "a", {
      get() {
        return this.a;
      },
    }).a,
  "recursion through a setter": () =>
    Object.assign(
      {
        set a(key) {
          this[key] = key;
        },
      },
      { a: "a" },
    ),
  "recursion through instanceof": () =>
    0 instanceof
    {
      [Symbol.hasInstance](value) {
        return value instanceof this;
      },
    },
  "recursion through toJSON": survives(function again() {
    return JSON.stringify({ a: [{ toJSON: again }] });
  }),
  "recursion through a callback": function again() {
    return [1].map(again);
  },
  "recursion through sort": function again() {
    return [1, 2].sort(again);
  },
  "recursion through replace": function again() {
    return "a".replace(/a/, again);
  },
  "recursion through toString": () =>
    `${{
      toString() {
        return `${this}`;
      },
    }}`,
  "recursion through a constructor": () =>
    new (class Again {
      child = new Again();
    })(),
  "recursion through a generator": () => [
    ...(function* again() {
      yield* again();
    })(),
  ],
  "recursion through an async function": survives(async function again() {
    await again();
  }),
  "recursion through eval": survives(function again() {
    return eval("again()");
  }),
  "deep JSON.parse": survives(() => JSON.parse("[".repeat(DEEP) + "]".repeat(DEEP))),
  "deep JSON.parse of objects": survives(() =>
    JSON.parse(`${'{"a":'.repeat(DEEP)}0${"}".repeat(DEEP)}`, (_, it) => it),
  ),
  "deep JSON.stringify": survives(() => JSON.stringify(nested((it) => [it]))),
  "deep JSON.stringify of objects": survives(() => JSON.stringify(nested((it) => ({ it })))),
  "JSON with 1,000 levels": () =>
    JSON.stringify(JSON.parse("[".repeat(1000) + "]".repeat(1000))).length,
  "deep flat": survives(() => nested((it) => [it]).flat(Infinity)),
  "deep join": survives(() => `${nested((it) => [it])}`),
  "deep structuredClone": survives(() => structuredClone(nested((it) => ({ it })))),
  "deep proxies": survives(() => nested((it) => new Proxy(it, {}), {}).a),
  "deep proxies of an array": survives(() => Array.isArray(nested((it) => new Proxy(it, {}), []))),
  "deep bound functions": survives(() =>
    nested(
      (it) => Object.defineProperty(it.bind(), "name", { value: "" }),
      () => 0,
    )(),
  ),
  "deep instanceof": survives(
    () =>
      ({}) instanceof
      nested((it) => Object.defineProperty(it.bind(), "name", { value: "" }), Object),
  ),
  "deep iterator helpers": survives(
    () => globalThis.Iterator && nested((it) => it.drop(0), [1].values()).next(),
  ),
  "deep closures": survives(() => nested((it) => () => it)),
  "deep string concatenation": () => nested((it) => `${it}a`, "").at(-1),
  "deep promises": () => nested((it) => it.then((count) => count + 1), Promise.resolve(0), 20_000),
  "deep groups in a RegExp": survives(() =>
    new RegExp("(?:".repeat(DEEP) + ")".repeat(DEEP)).test(""),
  ),
  "deep classes in a RegExp": survives(() =>
    new RegExp("[".repeat(DEEP / 10) + "]".repeat(DEEP / 10), "v").test(""),
  ),
  "long backtracking in a RegExp": survives(() => /^(a|b)*c/.test("ab".repeat(DEEP))),
  "deep parentheses": compiles("(", "0", ")"),
  "deep arrays in source": compiles("[", "0", "]"),
  "deep blocks": compiles("{", "", "}"),
  "deep operators": compiles("!", "0"),
  "deep assignments": compiles("a=", "0"),
  "deep conditions": compiles("a?b:", "0"),
  "deep functions": compiles("a=>", "0"),
  "deep templates": compiles("`${", "0", "}`"),
  "deep new": compiles("new ", "a"),

  "numbers in en-US": () =>
    [0, -0, 1234.5, -1e6, 0.0005, 1e21, 1.5e-7, 999.9996, NaN, -Infinity, 10n ** 20n].map((it) =>
      it.toLocaleString(),
    ),
  "fraction digits": () =>
    [1.005, 2, 1234.567].map((it) =>
      it.toLocaleString("en-US", { minimumFractionDigits: 1, maximumFractionDigits: 2 }),
    ),
  "dates in en-US": () =>
    [late, new Date(0), new Date(NaN)].flatMap((it) =>
      [
        it.toLocaleString(),
        it.toLocaleDateString("en-US", { timeZone: "UTC" }),
        it.toLocaleTimeString(),
      ].map((text) => text.replace("\u202f", " ")),
    ),
  "arrays in en-US": () => [1234.5, null, "a"].toLocaleString("en", { minimumFractionDigits: 2 }),
  "order in en-US": () => [sorted(), sorted({ numeric: true }), sorted({ sensitivity: "base" })],
  "order of ASCII": () =>
    Array.from({ length: 95 }, (_, at) => String.fromCharCode(32 + at))
      .sort((a, b) => a.localeCompare(b))
      .join(""),
  "order of accents": () => [..."aáàăâǎåäãȧąāAÁoőöcçć"].sort((a, b) => a.localeCompare(b)).join(""),
  toLocaleString: () => (1234.5).toLocaleString("en-US", { style: "currency", currency: "USD" }),
  toLocaleDateString: () => late.toLocaleDateString("en-GB"),
  toLocaleTimeString: () => late.toLocaleTimeString("en-US", { timeZone: "Asia/Tokyo" }),
  "Turkish case": () => ["i".toLocaleUpperCase("tr"), "Iİ".toLocaleLowerCase("tr")],
  toLocaleUpperCase: () => "ά".toLocaleUpperCase("el"),
  localeCompare: () => "я".localeCompare("Б"),
  TZ: () => withZone(() => late.getHours()),
  "absolute times in another zone": () =>
    withZone(() => [
      new Date("2026-07-01"),
      new Date("2026-07-01T10:00+02:00"),
      new Date(5) instanceof Date,
    ]),
  "local times in another zone": () =>
    withZone(() => [
      new Date(2026, 6, 1),
      new Date("2026-03-08T02:30"),
      new Date("2026-11-01T01:30"),
      new Date(Date.parse("July 1, 2526")),
      late.toString(),
      late.toLocaleDateString("de"),
    ]),
  Atomics: () => Atomics.add(new Int32Array(1), 0, 1),
  async MessageChannel() {
    const { port1, port2 } = new MessageChannel();
    port1.postMessage(new Set([1]));
    const event = await new Promise((resolve) => (port2.onmessage = resolve));
    port1.close();
    return [...event.data];
  },
  MessagePort() {
    const [{ port1 }, other] = [new MessageChannel(), new MessageChannel()];
    port1.postMessage(other.port1, [other.port1]);
  },
  async BroadcastChannel() {
    const both = [new BroadcastChannel("a"), new BroadcastChannel("a")];
    both[0].postMessage("news");
    const event = await new Promise((resolve) => (both[1].onmessage = resolve));
    both.forEach((it) => it.close());
    return event.data;
  },
  CustomEvent: () => new CustomEvent("a", { detail: 1 }).detail,
  "Error.message"() {
    try {
      return null.a;
    } catch (error) {
      return error.message;
    }
  },
  "Error.captureStackTrace"() {
    const holder = {};
    Error.captureStackTrace(holder);
    return holder.stack.includes("language.cjs");
  },
  "Date.parse": () =>
    [
      "1 July 2026 10:00 GMT",
      "2026-07-01 10:00:00",
      "Wed, 01 Jul 2026 10:00:00 +0200",
      "2026/07/01",
      "no",
    ].map(Date.parse),
  "Date.toString": () => late.toString().slice(0, 33),
  "structuredClone of data": () =>
    structuredClone({
      a: new Map([[1, new Set([2n])]]),
      b: late,
      c: /a/g,
      d: new Uint8Array(2),
      e: [undefined, NaN, -0],
    }),
  "structuredClone of a function": () => structuredClone(() => {}),
  "structuredClone of an error": () => {
    const clone = structuredClone(new RangeError("a", { cause: 1 }));
    return [clone.name, clone.message, clone.cause];
  },
  "structuredClone of a Blob"() {
    const blob = new Blob(["a"], { type: "text/plain" });
    const [copy, again] = structuredClone([blob, blob]);
    return [copy instanceof Blob, copy !== blob, copy === again, copy.size, copy.type];
  },
  "structuredClone of views"() {
    const bytes = Uint8Array.of(1, 2, 3);
    const [part, view] = structuredClone([bytes.subarray(1), new DataView(bytes.buffer, 2)]);
    return [part, view.getUint8(0), part.buffer === view.buffer];
  },
  "structuredClone of hidden state": () =>
    [new WeakMap(), Promise.resolve(), new Intl.Collator(), [].values()].map((value) => {
      try {
        return structuredClone({ value });
      } catch (error) {
        return error.name;
      }
    }),
  "structuredClone with transfer"() {
    const { buffer } = Uint8Array.of(1, 2);
    return [new Uint8Array(structuredClone(buffer, { transfer: [buffer] })), buffer.byteLength];
  },
  "utf-16le": () => new TextDecoder("utf-16le").decode(Uint8Array.of(97, 0)),
  "StringDecoder with any view": () =>
    ["utf8", "utf16le", "base64url", "hex"].map((encoding) => {
      const decoder = new (require("node:string_decoder").StringDecoder)(encoding);
      const { buffer } = new TextEncoder().encode("a€€?~~");
      const views = [new Uint8Array(buffer, 0, 2), new DataView(buffer, 2, 4)];
      return [...views.map((view) => decoder.write(view)), decoder.end(new Uint16Array(buffer, 6))];
    }),
  "a stream's text with an invalid character": async () => {
    const chunks = ["f69b", "d1", "f4bd"].map((hex) => Buffer.from(hex, "hex"));
    const stream = require("node:stream").Readable.from(chunks, { objectMode: false });
    return (await stream.setEncoding("utf8").toArray()).join("");
  },
  "TextDecoder in Latin-1": () => new TextDecoder("latin1").decode(Uint8Array.of(233)),
  shift_jis: () => new TextDecoder("shift_jis").decode(Uint8Array.of(0x82, 0xa0)),
  "Error.code": () => new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.of(255)),
  "AbortSignal.timeout"() {
    const signal = AbortSignal.timeout(1);
    return new Promise((resolve) => setTimeout(() => resolve(signal.reason.name), 30));
  },
  "crypto.getRandomValues of floats": () => crypto.getRandomValues(new Float32Array(1)).length,
  ECDSA: async () =>
    (await crypto.subtle.generateKey({ name: "ECDSA", namedCurve: "P-256" }, false, ["sign"]))
      .privateKey.type,
  integrity: async () =>
    (await fetch("data:,", { integrity: "sha256-47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=" }))
      .status,
  "performance.measure"() {
    performance.mark("a", { startTime: 5 });
    performance.mark("b", { startTime: 12 });
    return [
      performance.measure("c", "a", "b").duration,
      performance.getEntriesByType("mark").length,
    ];
  },
  "performance.measure without its mark": () => performance.measure("c", "missing"),
  Crypto: () => [crypto instanceof Crypto, crypto.constructor.name],
  "new Crypto": () => new Crypto(),
  "performance.timeOrigin": () =>
    Math.abs(performance.timeOrigin + performance.now() - Date.now()) < 5000,
  "performance.eventLoopUtilization": () => typeof performance.eventLoopUtilization().idle,
  "order in a timer": () =>
    new Promise((resolve) => {
      const order = [];
      setImmediate(() => resolve(order));
      Promise.resolve().then(() => order.push("promise"));
      queueMicrotask(() => order.push("microtask"));
      process.nextTick(() => process.nextTick(() => order.push("second tick")));
      process.nextTick((name) => order.push(name), "tick");
    }),
  async "process.nextTick"() {
    await null;
    const order = [];
    process.nextTick(() => order.push("tick"));
    await null;
    return [...order];
  },
  "process.nextTick without a function": () => process.nextTick(1),
};
