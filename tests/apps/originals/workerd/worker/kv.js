export function kv(space, other) {
  const stored = (value, type, options) => async () => {
    await space.put("value", value, options);
    const found = await space.get("value", type);
    if (found instanceof ArrayBuffer) return [...new Uint8Array(found)];
    return found instanceof ReadableStream ? new Response(found).text() : found;
  };
  const names = ({ keys, list_complete }) => [keys.map((it) => it.name), list_complete];
  return {
    "KV text": stored("é 😀"),
    "KV empty text": stored(""),
    "KV byte order mark": stored("\ufeffa"),
    "KV number": stored(5),
    "KV null": stored(null),
    "KV object": stored({ a: 1 }),
    "KV JSON": stored('{"a":[1]}', "json"),
    "KV invalid JSON": stored("{", { type: "json" }),
    "KV bytes": stored(Uint16Array.of(1, 258).subarray(1), "arrayBuffer"),
    "KV invalid UTF-8": stored(Uint8Array.of(97, 255)),
    "KV stream": () => stored(new Response("flow").body, "stream")(),
    "KV unknown type": stored("a", "blob"),
    "KV missing key": () => Promise.all([space.get("none"), space.getWithMetadata("none")]),
    "KV other namespace": () => other.get("value"),
    "KV empty key": () => space.get(""),
    "KV dot as a key": () => space.put("..", "a"),
    "KV long key": () => space.put("é".repeat(257), "a"),
    "KV short life": stored("a", "text", { expirationTtl: 59 }),
    "KV past expiration": stored("a", "text", { expiration: 1 }),
    "KV life as a text": stored("a", "text", { expirationTtl: "60" }),
    "KV large metadata": stored("a", "text", { metadata: "m".repeat(1023) }),
    async "KV metadata"() {
      await space.put("m/1", "1", { metadata: { a: "é" }, expiration: 2e9 });
      await space.put("m/2", "2", { metadata: 0 });
      await space.put("m/3", "3", { metadata: null });
      return [await space.getWithMetadata("m/1"), (await space.list({ prefix: "m/" })).keys];
    },
    "KV several keys": async () => [
      await space.get(["m/1", "none"], "json"),
      await space.getWithMetadata(["m/1", "none"]),
    ],
    "KV.get([])": () => space.get([]),
    'KV.get(keys, "arrayBuffer")': () => space.get(["m/1"], "arrayBuffer"),
    async "KV order"() {
      for (const key of ["b", "B", "é", "😀", "\uffee", "a b", "%", "_"])
        await space.put(`o/${key}`, "");
      const first = await space.list({ prefix: "o/", limit: 3 });
      return [first, await space.list({ prefix: "o/", cursor: first.cursor })].map(names);
    },
    "KV prefix with a wildcard": async () => names(await space.list({ prefix: "o/%" })),
    "KV no limit": async () => names(await space.list({ prefix: "m/", limit: 0, cursor: null })),
    "KV large limit": () => space.list({ limit: 1001 }),
    "KV delete": async () => [await space.delete("m/1"), await space.get("m/1")],
    cacheTtl: () => space.get("none", { cacheTtl: 1 }),
  };
}
