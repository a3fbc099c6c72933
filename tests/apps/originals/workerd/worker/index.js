import { d1 } from "./d1.js";
import { kv } from "./kv.js";

/** JSON would hide these. */
const visible = (_, value) =>
  value === undefined || Object.is(value, -0) || (typeof value === "number" && !isFinite(value))
    ? `<${Object.is(value, -0) ? "-0" : value}>`
    : value instanceof Map
      ? [...value]
      : value;

async function probe(env) {
  const lines = [];
  for (const [name, run] of Object.entries({ ...d1(env.DB), ...kv(env.KV, env.OTHER) })) {
    try {
      lines.push(`${name}\t${JSON.stringify(await run(), visible)}\n`);
    } catch (error) {
      const kind = /^D1_\w+/.exec(error.message)?.[0] ?? "";
      lines.push(`${name}\tthrows ${kind}\t${JSON.stringify(error.message)}\n`);
    }
  }
  return new Response(lines.join(""));
}

export default {
  fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname === "/api/probes") return probe(env);
    if (pathname === "/api/assets")
      return env.ASSETS.fetch(searchParams.get("url"), { redirect: "manual" });
    return new Response("the Worker", { headers: { "content-type": "text/plain" } });
  },
};
