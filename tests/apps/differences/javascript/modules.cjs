// Node's modules that need nothing from the system.

const assert = require("node:assert");
const hooks = require("node:async_hooks");
const { Console } = require("node:console");
const crypto = require("node:crypto");
const events = require("node:events");
const path = require("node:path");
const perf = require("node:perf_hooks");
const querystring = require("node:querystring");
const readline = require("node:readline");
const stream = require("node:stream");
const timers = require("node:timers/promises");
const url = require("node:url");
const util = require("node:util");
const v8 = require("node:v8");
const zlib = require("node:zlib");

const bomb = zlib.gzipSync(Buffer.alloc(100_000));

function printed(work) {
  let text = "";
  const write = (chunk, _, done) => done(void (text += chunk));
  work(new Console(new stream.Writable({ write })));
  return text;
}

function abortedSoon() {
  const controller = new AbortController();
  setTimeout(() => controller.abort(), 1);
  return { signal: controller.signal };
}

module.exports = {
  "assert.deepStrictEqual": () => assert.deepStrictEqual({ a: [1] }, { a: ["1"] }),
  "assert.rejects": () => assert.rejects(Promise.resolve()),
  AsyncLocalStorage: () => {
    const storage = new hooks.AsyncLocalStorage();
    const later = (schedule) =>
      new Promise((resolve) => schedule(() => resolve(storage.getStore())));
    return storage.run(7, () =>
      Promise.all([process.nextTick, setImmediate, queueMicrotask].map(later)),
    );
  },
  "async_hooks.createHook": () => typeof hooks.createHook({}),
  "async_hooks.executionAsyncId": () => typeof hooks.executionAsyncId(),
  "Buffer's encodings": () =>
    ["hex", "base64url", "latin1", "utf16le", "ascii"].map((it) =>
      Buffer.from("é€a!").subarray(0, 6).toString(it),
    ),
  "Buffer's encodings in upper case": () => Buffer.from("ff", "HEX").toString("BASE64"),
  "a read beyond a Buffer": () => assert.throws(() => Buffer.alloc(2).readUInt32BE(0), RangeError),
  "buffer.isUtf8": () =>
    [Buffer.of(255), Buffer.from("\ufeffé")].map(require("node:buffer").isUtf8),
  "console.group": () =>
    printed((console) => {
      console.group("a");
      console.log("b\nc", { d: 1 });
      console.groupEnd();
      console.count();
      console.assert(false, "%d", 1);
    }),
  "console.table": () => printed((console) => console.table([{ a: 1, b: "x" }, { a: [22] }])),
  "crypto's hashes": () =>
    ["md5", "sha1", "sha256", "sha512"].map((it) =>
      crypto.createHmac(it, "k").update("a").digest("hex").slice(0, 8),
    ),
  "a second digest": () => {
    const hash = crypto.createHash("sha256");
    return [hash.digest(), hash.digest()];
  },
  "crypto.hkdfSync": () => Buffer.from(crypto.hkdfSync("sha256", "k", "s", "i", 8)).toString("hex"),
  "crypto.timingSafeEqual": () => crypto.timingSafeEqual(Buffer.of(1), Buffer.of(1, 2)),
  "crypto.createCipheriv": () =>
    crypto.createCipheriv("aes-128-cbc", Buffer.alloc(16), Buffer.alloc(16)).final("hex"),
  "crypto.createSign": () => typeof crypto.createSign("sha256"),
  "crypto.generateKeyPairSync": () => crypto.generateKeyPairSync("ed25519").publicKey.type,
  "crypto.getHashes": () => crypto.getHashes().includes("sha3-256"),
  "importing rare modules": () => [
    typeof require("node:inspector").url,
    typeof require("node:readline/promises").createInterface,
  ],
  "events.once with a signal": () => events.once(new events(), "never", abortedSoon()),
  "events.once with an error"() {
    const emitter = new events.EventEmitter();
    setImmediate(() => emitter.emit("error", new RangeError()));
    return events.once(emitter, "never");
  },
  "events.once of an EventTarget": async () =>
    (await events.once(abortedSoon().signal, "abort"))[0].type,
  "events.on with a signal": () => events.on(new events(), "never", abortedSoon()).next(),
  "events.setMaxListeners"() {
    const emitter = new events();
    events.setMaxListeners(3, emitter, new EventTarget());
    return [
      events.getMaxListeners(emitter),
      events.defaultMaxListeners,
      new stream.Readable() instanceof events,
    ];
  },
  "events.errorMonitor"() {
    const seen = [];
    new events()
      .on(events.errorMonitor, (it) => seen.push(it))
      .on("error", (it) => seen.push(it))
      .emit("error", 1);
    return seen;
  },
  captureRejections() {
    const emitter = new events({ captureRejections: true }).on("a", () => Promise.reject(5));
    emitter.emit("a");
    return new Promise((resolve) => emitter.on("error", resolve));
  },
  "events.EventEmitterAsyncResource": () =>
    typeof new events.EventEmitterAsyncResource({ name: "a" }),
  path: () => [path.relative("/a/b", "/a/c"), path.parse("/a/b.tar.gz"), path.win32.join("a", "b")],
  PerformanceObserver: () =>
    new Promise((resolve) => {
      new perf.PerformanceObserver((list) => resolve(list.getEntries()[0].name)).observe({
        type: "mark",
      });
      performance.mark("observed");
    }),
  "perf_hooks.createHistogram": () => perf.createHistogram().count,
  async "perf_hooks.monitorEventLoopDelay"() {
    const delays = perf.monitorEventLoopDelay({ resolution: 1 });
    const switched = [delays.enable(), delays.enable()];
    while (delays.count === 0) await timers.setTimeout(1);
    const { count } = delays;
    for (const end = performance.now() + 30; performance.now() < end;);
    while (delays.count < count + 2) await timers.setTimeout(1);
    switched.push(delays.disable(), delays.disable());
    const seen = [delays.max > 25e6, delays.mean >= delays.min, delays.percentile(100) > 25e6];
    delays.reset();
    return [switched, seen, delays.count, delays.max, Number.isNaN(delays.mean)];
  },
  querystring: () => [
    { ...querystring.parse("a=1&a=2&b=%zz+c") },
    querystring.stringify({ a: [1, "é"], b: null }),
  ],
  async readline() {
    const lines = [];
    for await (const line of readline.createInterface({
      input: stream.Readable.from(["a\r\nb", "c\n"]),
    }))
      lines.push(line);
    return lines;
  },
  "a failing pipeline": () =>
    stream.promises.pipeline(
      stream.Readable.from(["a"]),
      new stream.Writable({ write: (_, __, done) => done(new RangeError()) }),
    ),
  "a write after the end": () =>
    new Promise((_, reject) => new stream.PassThrough().on("error", reject).end().write("a")),
  "Readable.toWeb": () =>
    new Response(stream.Readable.toWeb(stream.Readable.from([Buffer.from("a")]))).text(),
  "an aborted timer": () => timers.setTimeout(5000, 0, abortedSoon()),
  "timers.scheduler": () => timers.scheduler.wait(1),
  url: () => [
    url.fileURLToPath("file:///a%20b"),
    url.pathToFileURL("/a b#").href,
    url.domainToASCII("bücher.example"),
    url.format({ host: "a", query: { b: 1 } }),
  ],
  "a URL with characters above U+FFFF": () =>
    ["postgres://😀ann:a😀😀:b@c@😀/😀?😀#😀", "https://a:%😀\ud83dz@𝐀.example/%😀"].map((href) => [
      new URL(href).href,
      new URL("x", href).href,
      Object.assign(new URL("a:b"), { href }).href,
    ]),
  "an invalid href": () => (new URL("a:b").href = "c"),
  "international domain names": () =>
    ["MÜNCHEN.de", "𝐚.com", "faß.de", "xn--iñvalid.com", "a", "a:80", "0x7f.1", ""].map((name) => [
      url.domainToASCII(name),
      url.domainToUnicode(name),
    ]),
  "an international host in url.parse": () => url.parse("http://𝐚Ü.com:81/").host,
  "url.format with unicode": () =>
    ["http://xn--e28h:b@😀.com:81/@?a#b", "a://xn--e28h.B", "a:xn--e28h", "file:///a"].map((href) =>
      url.format(new URL(href), { unicode: true, fragment: false }),
    ),
  "util.format": () =>
    util.format("%s %d %j %o %%", 1n, "2", { a: 1 }, [new Map([[1, 2]])], Symbol("a")),
  "util.inspect": () => /^Promise {\s+1\b/.test(util.inspect(Promise.resolve(1))),
  "util.promisify": () => util.promisify(setTimeout)(1, "a"),
  "util.parseArgs": () => ({
    ...util.parseArgs({ options: { a: { type: "boolean", default: true } } }).values,
  }),
  "util.isDeepStrictEqual": () => [
    util.isDeepStrictEqual(new Set([{}]), new Set([{}])),
    util.isDeepStrictEqual([0], [-0]),
  ],
  "util.types.isProxy": () => util.types.isProxy(new Proxy({}, {})),
  "util.getSystemErrorName": () => util.getSystemErrorName(-2),
  "v8.serialize": () => v8.deserialize(v8.serialize([1])),
  "v8.getHeapStatistics": () => v8.getHeapStatistics().used_heap_size > 0,
  "zlib's round trip": async () =>
    `${await util.promisify(zlib.inflate)(zlib.deflateSync(Uint8Array.of(97)))}`,
  "zlib within maxOutputLength": () => zlib.gunzipSync(bomb, { maxOutputLength: 100_000 }).length,
  "zlib beyond maxOutputLength": () => zlib.gunzipSync(bomb, { maxOutputLength: 99_999 }).length,
  "zlib beyond maxOutputLength, with a callback": () =>
    util.promisify(zlib.unzip)(bomb, { maxOutputLength: 20_000 }),
  "zlib with bad data": () => zlib.gunzipSync(Buffer.from("not gzip")),
  "zlib with bad data and a callback": () => util.promisify(zlib.gunzip)(Buffer.from("not gzip")),
  "zlib with cut data": () => zlib.gunzipSync(bomb.subarray(0, 50)).length,
  "zlib.gunzipSync": () => zlib.gunzipSync(Buffer.concat([bomb, bomb])).length,
  "zlib.brotliCompressSync": () => typeof zlib.brotliCompressSync,
};
