// The expected values are those of workerd.

import assert from "node:assert/strict";
import { createServer } from "node:http";

import { handleAsNodeRequest } from "cloudflare:node";
import { env, WorkerEntrypoint } from "cloudflare:workers";

createServer((request, response) => request.pipe(response.writeHead(201))).listen(3000);
assert.deepEqual(env.LIMITS, { notes: 3 });

async function checkKv({ KV, OTHER }) {
  await KV.put("a/1", "one", { metadata: { n: 1 } });
  await KV.put("a/é", "[2]", { expiration: 4e9 });
  await KV.put("b", Uint8Array.of(65));
  await assert.rejects(KV.put("c", "x", { expirationTtl: 59 }));
  assert.deepEqual([await KV.get("a/é", "json"), await KV.get("b")], [[2], "A"]);
  assert.deepEqual((await KV.getWithMetadata("a/1")).metadata, { n: 1 });
  assert.equal(await OTHER.get("b"), null);
  const { keys, cursor } = await KV.list({ prefix: "a/", limit: 1 });
  const rest = await KV.list({ prefix: "a/", cursor });
  assert.deepEqual(keys, [{ name: "a/1", metadata: { n: 1 } }]);
  assert.deepEqual([rest.keys, rest.list_complete], [[{ name: "a/é", expiration: 4e9 }], true]);
  await KV.delete("b");
  assert.equal(await KV.get("b"), null);
}

async function checkD1({ DB }) {
  const insert = DB.prepare("INSERT INTO notes (title, body) VALUES (?, ?)");
  const { meta } = await insert.bind("second", Uint8Array.of(7)).run();
  assert.deepEqual([meta.changes, meta.last_row_id], [1, 2]);
  await assert.rejects(DB.batch([insert.bind("third", null), insert.bind("first", null)]), /UNIQUE/);
  assert.throws(() => insert.bind(undefined), /D1_TYPE_ERROR/);
  const all = DB.prepare("SELECT title, body FROM notes ORDER BY id");
  assert.equal(await all.first("title"), "first");
  assert.deepEqual((await all.all()).results[1], { title: "second", body: [7] });
  assert.equal((await all.raw({ columnNames: true })).join(";"), "title,body;first,;second,7");
  const price = DB.prepare("SELECT 1999 / ? AS price").bind(100);
  assert.equal(await price.first("price"), 19.99);
  const add = "INSERT INTO notes (title) VALUES ('half');";
  await assert.rejects(DB.prepare(`${add} ${add}`).run(), /UNIQUE.*SQLITE_CONSTRAINT/);
  await assert.rejects(DB.batch([DB.prepare(add), DB.prepare("COMMIT")]), /D1_ERROR/);
  const count = DB.prepare(`${add} SELECT count(*) AS n FROM notes WHERE title = ?`);
  assert.equal(await count.bind("half").first("n"), 1);
  assert.equal((await DB.exec("DELETE FROM notes\nSELECT 1")).count, 2);
}

export default class extends WorkerEntrypoint {
  async fetch(request) {
    const { pathname } = new URL(request.url);
    if (pathname === "/api/node") return handleAsNodeRequest(3000, request);
    if (pathname === "/api/docs") return this.env.ASSETS.fetch(new URL("/docs/", request.url));
    if (pathname === "/api/cron") return new Response(await this.env.KV.get("cron"));
    await checkKv(this.env);
    await checkD1(this.env);
    return new Response("checked");
  }

  scheduled({ cron }) {
    this.ctx.waitUntil(this.env.KV.put("cron", cron));
  }
}
