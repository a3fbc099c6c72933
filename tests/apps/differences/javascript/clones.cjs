// Checks that `structuredClone` copies or refuses each object of a web API, and prints "ok".

const assert = require("node:assert");
const { createSecretKey } = require("node:crypto");

const file = structuredClone(new File(["ab"], "a.txt", { type: "text/plain", lastModified: 7 }));
assert.deepEqual([file.name, file.size, file.type, file.lastModified], ["a.txt", 2, "text/plain", 7]);
assert.equal(structuredClone(new DOMException("late", "AbortError")).name, "AbortError");
assert.equal(structuredClone(createSecretKey("ab", "utf8")).export().toString(), "ab");

// An object that only inherits from `Error` is an ordinary one.
assert.equal(structuredClone(Object.assign(Object.create(Error.prototype), { status: 404 })).status, 404);
const twice = new ArrayBuffer(1);
assert.throws(() => structuredClone(twice, { transfer: [twice, twice] }), { name: "DataCloneError" });
assert.equal(twice.byteLength, 1);

const address = "http://localhost/";
const bare = [AbortController, EventTarget, FormData, Headers, MessageChannel, ReadableStream];
bare.push(Response, TextDecoder, TextDecoderStream, TextEncoder, URLSearchParams, WritableStream);
const others = [new URL(address), new Request(address), new Event("a"), AbortSignal.abort(), crypto];
for (const value of [...bare.map((Type) => new Type()), ...others])
  assert.throws(() => structuredClone({ value }), { name: "DataCloneError" });
console.log("ok");
