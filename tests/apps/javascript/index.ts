// An app without a framework, for the quick test of the JavaScript interpreter.

import { createSecretKey } from "node:crypto";
import { database, store } from "skep";
import { observe, outcomes } from "./standards.js";

type Route = (request: Request, env: Record<string, string>) => unknown;

const greeting = process.env.GREETING ?? "hello";
const depth = (levels: number): number => (levels === 0 ? 0 : 1 + depth(levels - 1));

const routes: Record<string, Route> = {
  "/": () => greeting,
  "/fail": () => {
    throw new Error("on line 15");
  },
  "/echo": (request) => request.body,
  "/length": async (request) => (await request.blob()).size,
  "/form": async (request) => (await request.formData()).get("file"),
  "/secret": (_, env) => env.API_KEY ?? "none",
  "/recurse": () => depth(2000),
  "/standards": observe,
  "/invalid": () =>
    outcomes(
      () => createSecretKey(Buffer.from("-----BEGIN PUBLIC KEY-----")),
      () => store().get(1),
      () => store().set("a", {}),
      () => database().execute("SELECT ?", 2n ** 63n),
      () => database().execute("SELECT hex(?) AS text", "\ud800")[0].text,
    ),
  "/rewrapped": () => new Response("whole").body,
  "/store": () => {
    store().set("count", `${Number(store().get("count") ?? 0) + 1}`);
    return database().transaction(({ execute }) =>
      execute("SELECT ? AS n", store().get("count")),
    )[0].n;
  },
};

export default {
  async fetch(request: Request, env: Record<string, string>) {
    const route = routes[new URL(request.url).pathname];
    if (!route) return new Response("not found", { status: 404 });
    const headers = [
      ["set-cookie", "a=1"],
      ["set-cookie", "b=2"],
    ];
    return new Response((await route(request, env)) as BodyInit, { headers });
  },
};
