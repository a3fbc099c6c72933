// Uses the standard APIs and reports what they do. Skep must print what `node standards.js` prints.

import { AsyncLocalStorage } from "node:async_hooks";
import nodeCrypto from "node:crypto";
import fs from "node:fs";
import http from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { format } from "node:util";
import zlib from "node:zlib";

const BASE = "http://example.com/";
const hex = (data) => Buffer.from(data).toString("hex");
const message = async (it) => [
  it.status ?? it.method,
  [...it.headers],
  await it.text(),
  it.bodyUsed,
];
const fields = (form) =>
  Promise.all(
    [...form].map(async ([name, value]) =>
      typeof value === "string"
        ? [name, value]
        : [name, value.name, value.type, hex(await value.arrayBuffer())],
    ),
  );
const parse = (body, type) =>
  new Response(body, { headers: { "content-type": type } }).formData().then(fields);
const byteByByte = (text) =>
  ReadableStream.from([...Buffer.from(text)].map((byte) => Uint8Array.of(byte)));
export const outcomes = (...attempts) =>
  Promise.all(
    attempts.map((attempt) =>
      Promise.resolve()
        .then(attempt)
        .catch(({ name }) => name),
    ),
  );
const importKey = (name, bytes, usage) =>
  crypto.subtle.importKey("raw", new Uint8Array(bytes), name, false, [usage]);
const PART = '--B\r\nContent-Disposition: form-data; name="a;b"; filename="é.txt"\r\n\r\nx\r\n-y';

const checks = {
  bodies: () =>
    Promise.all(
      [
        "é\ud800",
        null,
        7,
        Uint8Array.of(255, 65),
        new URLSearchParams({ a: "b c" }),
        new Blob(["x"], { type: "A/b" }),
      ].map((body) => message(new Response(body))),
    ),
  cookies() {
    const response = Response.json(
      { a: 1 },
      { status: 201, headers: { "Set-Cookie": "a=1, 2", X: " 1 " } },
    );
    for (const name of ["set-cookie", "x", "cookie", "cookie"])
      response.headers.append(name, "b=2");
    return message(new Response(response.clone().body, response));
  },
  async derivedRequest() {
    const first = new Request(BASE, { method: "post", body: "x", headers: { a: "1" } });
    return [
      await message(first.clone()),
      await message(new Request(first, { method: "PUT", headers: { b: "2" } })),
      first.bodyUsed,
    ];
  },
  async formRoundTrip() {
    const form = new FormData();
    form.append('q"é', "a\nb");
    form.append("file", new Blob([Uint8Array.of(0, 255, 13, 10)]), 'a".bin');
    form.append("file", new File([], "empty", { type: "text/x" }));
    return fields(await new Response(form).formData());
  },
  splitForm: () => parse(byteByByte(`${PART}\r\n--B--\r\n`), 'multipart/form-data; boundary="B"'),
  cutForm: () => parse(PART, "multipart/form-data; boundary=B"),
  encodedForm: () => parse("a=1+2&a=%C3%A9&b&c=%zz", "application/x-www-form-urlencoded"),
  notAForm: () => parse("a=1", "text/plain"),
  readTwice: (response = new Response("x")) => response.text().then(() => response.text()),
  headerInjection: () => new Headers({ a: "1\r\nb: 2" }),
  bodyOfGet: () => new Request(BASE, { body: "x" }),
  bodyOf204: () => new Response("x", { status: 204 }),
  redirect: () => message(Response.redirect(BASE, 307)),
  urls: () =>
    [
      "/a?b=1",
      "/a/../b",
      "/a/%2e%2E/b",
      "/.a/..b/.../%20",
      "/a/.%2E?b/..",
      "/a/.",
      "//b:80/?",
      "/\\c",
      "/é?'#x",
      "http://0x7f.1/",
      "http://bücher.de/",
    ].map((text) => new URL(text, BASE)),
  query(url = new URL(`${BASE}?a=1&b=%20`)) {
    const { searchParams } = url;
    const before = url.href;
    searchParams.append("c", "é");
    const after = url.href;
    url.search = "d=4";
    return [before, after, [...searchParams]];
  },
  textStreams: () =>
    new Response(
      byteByByte("\ufeffaé€😀")
        .pipeThrough(new TextDecoderStream())
        .pipeThrough(new TextEncoderStream()),
    ).text(),
  buffers: () => [
    Buffer.from("_-8", "base64"),
    Buffer.from("é?>").toString("base64url"),
    Buffer.from("abab").indexOf("ab", 1),
  ],
  compression: async () =>
    `${zlib.gunzipSync(Buffer.from(await new Response(byteByByte("abc").pipeThrough(new CompressionStream("gzip"))).arrayBuffer()))}`,
  hashes: () =>
    ["md5", "sha1", "sha224", "sha256", "sha384", "sha512"].map((name) =>
      nodeCrypto.createHmac(name, "k").update("é").update(Buffer.alloc(70001, 1)).digest("base64"),
    ),
  passwords: () =>
    [
      nodeCrypto.scryptSync("a", "b", 16, { N: 16, p: 2 }),
      nodeCrypto.pbkdf2Sync("a", "b", 3, 70, "sha512"),
    ].map(hex),
  async encryption() {
    const key = await crypto.subtle.importKey("raw", new Uint8Array(16), "AES-GCM", false, [
      "encrypt",
    ]);
    return hex(
      await crypto.subtle.encrypt(
        { name: "AES-GCM", iv: new Uint8Array(12) },
        key,
        Buffer.from("x"),
      ),
    );
  },
  async timers(order = []) {
    clearTimeout(setTimeout(() => order.push("cleared"), 1));
    setTimeout(() => order.push("timer"), 1);
    queueMicrotask(() => order.push("job"));
    return sleep(2, order);
  },
  context: (storage = new AsyncLocalStorage()) =>
    Promise.all(
      [2, 1].map((delay) =>
        storage.run(delay, async () => [await sleep(delay), storage.getStore()]),
      ),
    ),
  async files(directory = fs.mkdtempSync("/tmp/standards-")) {
    fs.mkdirSync(`${directory}/a/b`, { recursive: true });
    await fs.promises.writeFile(`${directory}/a/c`, "é");
    const found = [
      fs.readdirSync(`${directory}/a`).sort(),
      fs.readFileSync(`${directory}/a/c`, "utf8"),
    ];
    fs.rmSync(directory, { recursive: true });
    return [
      found,
      await fs.promises.stat(directory).catch(({ code }) => code),
      fs.existsSync(new URL(import.meta.url)),
    ];
  },
  async fileFlags(directory = fs.mkdtempSync("/tmp/standards-")) {
    const file = `${directory}/a`;
    for (const text of ["long", "a"]) fs.writeFileSync(file, text);
    fs.appendFileSync(file, "b");
    await new Promise((done) => fs.createWriteStream(file, { flags: "a" }).end("c", done));
    const refused = await fs.promises
      .writeFile(file, "d", { flag: "wx" })
      .catch(({ code }) => code);
    const text = fs.readFileSync(file, "utf8");
    fs.rmSync(directory, { recursive: true });
    return [text, refused];
  },
  cutGzip: () =>
    Promise.all(
      [0, 4, 12].map((missing) => {
        const bytes = zlib.gzipSync("abcdefgh");
        const cut = new Blob([bytes.subarray(0, bytes.length - missing)]).stream();
        return new Response(cut.pipeThrough(new DecompressionStream("gzip")))
          .text()
          .catch(() => "failed");
      }),
    ),
  lineSeparatorInName: () =>
    parse(
      `${PART.replace("é", "\u2028content-type:a")}\r\n--B--\r\n`,
      "multipart/form-data; boundary=B",
    ),
  credentialsInUrl: () =>
    outcomes(...["http://a:b@c/", "http://c/@d"].map((url) => () => new Request(url).url)),
  spaceInPath: () => void http.request({ path: "/a b" }),
  randomFill: () =>
    [
      nodeCrypto.randomFillSync(new ArrayBuffer(16)),
      nodeCrypto.randomFillSync(new BigUint64Array(3), 1, 1).buffer,
    ].map((buffer) => Array.from(new BigUint64Array(buffer), Boolean)),
  comparisons: () =>
    outcomes(
      ...[
        (byte) => Uint8Array.of(byte).buffer,
        (byte) => Float32Array.of(byte / 4),
        String,
        () => Buffer.of(1),
      ].map((make) => () => nodeCrypto.timingSafeEqual(make(1), make(2))),
    ),
  invalidKeys: () =>
    outcomes(
      () => importKey("AES-GCM", 5, "encrypt"),
      () => importKey({ name: "HMAC", hash: "SHA-256" }, 16, "encrypt"),
      async (salt = new Uint8Array()) =>
        crypto.subtle.deriveBits(
          { name: "HKDF", hash: "SHA-256", salt, info: salt },
          await importKey("HKDF", 16, "deriveBits"),
          null,
        ),
    ),
  malformedText: () =>
    ["c080", "eda080", "f4908080", "e28241", "2500"].map((bytes) =>
      new TextDecoder().decode(Buffer.from(bytes, "hex")),
    ),
  // Long text is converted in pieces of 16,384.
  longText: () =>
    [16381, 16382, 16383, 16384].map((length) => {
      const bytes = Buffer.from(`${"a".repeat(length)}😀\ufeff\0é\ud800`);
      return [hex(bytes.subarray(length - 1)), bytes.toString().slice(length - 1)];
    }),
  longMalformedText: () =>
    ["80", "c1bf", "e09fbf", "eda080", "f08fbfbf", "f4908080", "f48fbfbf", "e28241", "e282"].map(
      (bytes) => new TextDecoder().decode(Buffer.from("20".repeat(300) + bytes, "hex")).trim(),
    ),
  inspection: () => format("%d", 1, structuredClone({ a: new Map([[1, new Date(0)]]) })),
};

const caller = new AsyncLocalStorage();

export async function observe() {
  let report = `inheritedContext: ${caller.getStore()}\n`;
  caller.enterWith("an earlier request");
  for (const [name, check] of Object.entries(checks)) {
    const result = await Promise.resolve()
      .then(() => check())
      .catch((error) => error.name);
    report += `${name}: ${JSON.stringify(result)}\n`;
  }
  return report;
}

if (process.argv[1].endsWith("standards.js")) process.stdout.write(await observe());
