// The client of tests/tests/process/originals/workerd.rs.
//
//   write DIRECTORY VARIANT     writes the Worker with one of its settings for assets
//   probe PORT VARIANT          prints a line for each probe, as tests/apps/differences does
//   wrangler DIRECTORY VARIANT  does the same with `wrangler dev`

import { execFileSync, spawn } from "node:child_process";
import fs from "node:fs";
import http from "node:http";
import path from "node:path";
import { buffer } from "node:stream/consumers";

const VARIANTS = [
  {},
  { html_handling: "force-trailing-slash", not_found_handling: "404-page" },
  {
    html_handling: "drop-trailing-slash",
    not_found_handling: "single-page-application",
    run_worker_first: ["/api/*", "/files/*", "!/files/*.txt"],
  },
  { html_handling: "none", not_found_handling: "single-page-application" },
];
const words = (text) => text.split(/\s+/);

/** Each directory has another subset of the files that compete for one address. */
const RIVALS = words("a a.html a/index.html a/index a/index/index.html");
const SUBSETS = Array.from({ length: 2 ** RIVALS.length }, (_, bits) =>
  RIVALS.filter((_, at) => bits & (1 << at)),
).filter((all) => !all.some((file) => all.some((other) => other.startsWith(`${file}/`))));
const FILES = [
  ...words(`index.html 404.html page.html data.json style.css app.js icon.svg unknown.zzz LICENSE
    bücher.pdf 日本語.html files/404.html files/a.txt files/b.css 100%.txt a+b@c.txt .hidden`),
  "a b.txt",
  ...SUBSETS.flatMap((files, at) => files.map((file) => `s${at}/${file}`)),
];
const PATHS = [
  ...words(`/ /index /index.html /page /page/ /page.html?a=1 /404 /data.json /style.css /app.js
    /icon.svg /unknown.zzz /LICENSE /b%C3%BCcher.pdf /b%c3%bccher.pdf /%E6%97%A5%E6%9C%AC%E8%AA%9E
    /a%20b.txt /100%.txt /100%25.txt /a+b@c.txt /.hidden /_headers /%70age //page /files//a.txt
    /files%2Fa.txt /files/a.txt /files/b.css /files/missing /missing /missing/a@b /users/ann/bob
    /two/a/stars/b /both/a/b /same/a/a /caf%C3%A9 /caf%C3%A9s /japan?a=1 /query?b=2 /fragment?b=2
    /empty?b=2 /outside?b=2 /abroad /plain /relative /bare /up /slashes /asked /twice /status /extra
    /alone /host /rewrite?y=2 /rewrite-file /rewrite-umlaut /rewrite-missing /rewrite-outside /loop/
    /loops/a /far/a /old/a/b?c /old//example.com /old/%2Fa /old/late /search/a%20b
    /alias/a.txt /alias/none /..%2Fwrangler.json /b%C3%BCcher/%C3%A4`),
  ...SUBSETS.flatMap((_, at) =>
    words("a a/ a.html a/index a/index/ a/index.html").map((it) => `/s${at}/${it}`),
  ),
  ...words(`https://www.example.com/data.json https://a.b.example.com/data.json https://example.org/
    https://example.com/data.json https://example.com/outside https://example.com/users/ann/admin
    https://example.com/same/a/a https://example.com/two/a/stars/b`).map(
    (it) => `/api/assets?url=${it}`,
  ),
];
const REQUESTS = [
  ...PATHS.map((target) => ["GET", target]),
  ...words("/data.json /page.html /twice /missing").map((target) => ["POST", target]),
  ["HEAD", "/style.css"],
  ["GET", "/style.css", { authorization: "Bearer a" }],
  ["GET", "/style.css", { range: "bytes=0-1" }],
  ...words("/missing /files/missing /missing/a@b /rewrite-missing").map((target) => [
    "GET",
    target,
    { "sec-fetch-mode": "navigate" },
  ]),
];
/** The manual lists these by their names. */
const NAMED = { "/:a/:ab": "/pairs/1/2", "$&": "/old/$&b" };
const COMPARED = /^(x[-.](?!mf-)|(location|content-type|cache-control)$)/;

function write(directory, variant) {
  fs.cpSync(new URL("worker", import.meta.url), directory, { recursive: true });
  for (const name of FILES) {
    const file = path.join(directory, "public", name);
    fs.mkdirSync(path.dirname(file), { recursive: true });
    fs.writeFileSync(file, name);
  }
  const file = path.join(directory, "wrangler.json");
  const settings = JSON.parse(fs.readFileSync(file));
  Object.assign(settings.assets, VARIANTS[variant]);
  fs.writeFileSync(file, JSON.stringify(settings));
}

async function send(port, method, target, headers) {
  const response = await new Promise((resolve, reject) => {
    const options = { host: "127.0.0.1", port, method, path: target, headers, agent: false };
    http.request(options, resolve).on("error", reject).end();
  });
  return Object.assign(response, { text: `${await buffer(response)}` });
}

async function probe(port, variant) {
  if (variant === "0") {
    process.stdout.write((await send(port, "GET", "/api/probes")).text);
    for (const [name, target] of Object.entries(NAMED))
      console.log(`${name}\t${(await send(port, "GET", target)).headers.location}`);
  }
  const { etag } = (await send(port, "GET", "/style.css")).headers;
  const cached = ["GET", "/style.css", { "if-none-match": `W/${etag}` }];
  for (const [method, target, sent = {}] of [...REQUESTS, cached]) {
    const { statusCode, headers, text } = await send(port, method, target, sent);
    const compared = Object.entries(headers).filter(([name]) => COMPARED.test(name));
    const name = [`variant ${variant}:`, method, target, ...Object.keys(sent)].join(" ");
    console.log(`${name}\t${JSON.stringify([statusCode, compared.sort(), text])}`);
  }
}

/** It runs in a network namespace of its own, so any port is free. */
async function wrangler(cwd, variant) {
  const quiet = { WRANGLER_SEND_METRICS: "false", CLOUDFLARE_CF_FETCH_ENABLED: "false" };
  const env = { PATH: process.env.PATH, HOME: path.resolve(`${cwd}-home`), CI: "1", ...quiet };
  const options = { cwd, env: { ...env, WRANGLER_HIDE_BANNER: "true" } };
  if (variant === "0") execFileSync("wrangler", words("d1 migrations apply DB --local"), options);
  const arguments_ = words("dev --local --ip 127.0.0.1 --port 8787");
  const server = spawn("wrangler", arguments_, { ...options, stdio: ["ignore", "pipe", 2] });
  try {
    await new Promise((resolve, reject) => {
      let output = "";
      server.stdout.on("data", (chunk) => (output += chunk).includes("Ready on") && resolve());
      server.on("error", reject).on("exit", () => reject(new Error(`wrangler ended: ${output}`)));
    });
    await probe(8787, variant);
  } finally {
    server.kill();
  }
}

const [command, ...rest] = process.argv.slice(2);
await { write, probe, wrangler }[command](...rest);
