// Talks to the server from another task.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";

import WebSocket from "ws";

const socket = new WebSocket("ws://app/chat");
assert.equal(String((await once(socket, "message"))[0]), "ws");
socket.send("hello");
assert.equal(String((await once(socket, "message"))[0]), "hello");
socket.close(4000);
assert.equal((await once(socket, "close"))[0], 4000);

const standard = new globalThis.WebSocket("ws://app/chat");
const next = (type) => new Promise((resolve) => (standard[`on${type}`] = resolve));
assert.equal((await next("message")).data, "ws");
standard.send(Uint8Array.of(97));
assert.equal(await (await next("message")).data.text(), "a");
standard.close(4001, "done");
const { code, reason, wasClean } = await next("close");
assert.deepEqual([code, reason, wasClean], [4001, "done", true]);

assert.equal(await (await fetch("http://app/own")).text(), "localhost:3000: ");

for (const method of ["GET", "HEAD"]) {
  await (await fetch("http://app/parts", { method })).text();
  assert.equal(await (await fetch("http://app/ending")).text(), "ended", method);
}

const request = http.request("http://app/echo", { method: "POST", headers: { host: "other.example" } });
request.write("one ");
request.end("two");
const [response] = await once(request, "response");
console.log((await response.toArray()).join(""));
