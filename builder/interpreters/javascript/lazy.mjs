// Writes share/runtime/scripts, which host/lazy.js loads on first use.

import fs from "node:fs";
import path from "node:path";

import { build } from "esbuild";

const OUTPUT = "share/runtime/scripts";
const STD = "node_modules/@bytecodealliance/jco-std/dist/wasi/0.2.x/node/24.x.x";
const SCRIPTS = {
  assets: "./cloudflare/assets.js",
  channels: "./web/channels.js",
  encodings: "@exodus/bytes/encoding.js",
  test: "./node/test.js",
  transport: "./node/transport.js",
  wasm: "./wasm/global.js",
  websocket: "./web/websocket.js",
  Collator: "./intl/collator.js",
  DateTimeFormat: "./intl/dates.js",
  DisplayNames: "@formatjs/intl-displaynames",
  DurationFormat: "@formatjs/intl-durationformat",
  ListFormat: "@formatjs/intl-listformat",
  Locale: "./intl/locale.js",
  NumberFormat: "./intl/numbers.js",
  PluralRules: "@formatjs/intl-pluralrules",
  RelativeTimeFormat: "@formatjs/intl-relativetimeformat",
  Segmenter: "./intl/segmenter.js",
  tags: "@formatjs/intl-getcanonicallocales",
};
/** Keeps `ws` from looking for addons, and the decoders from calling the class that they implement. */
const WITHOUT_NATIVE_CODE = {
  "process.env.WS_NO_BUFFER_UTIL": "1",
  "process.env.WS_NO_UTF_8_VALIDATE": "1",
  "globalThis.Buffer": "undefined",
  "globalThis.TextDecoder": "undefined",
};
/** As in host/lazy.js. */
const SHARED = ["host/unsupported.js", "intl/data.js", "intl/locales.js", "intl/zones.js"];

/** @param {any} bundler */
function setup(bundler) {
  bundler.onResolve({ filter: /^std:/ }, (/** @type {any} */ wanted) => ({
    path: path.resolve(`${STD}/${wanted.path.slice(4)}.js`),
  }));
  bundler.onResolve({ filter: /^\./ }, (/** @type {any} */ wanted) => {
    const file = path.relative(".", path.join(wanted.resolveDir, wanted.path));
    return SHARED.includes(file) ? { path: file, external: true } : undefined;
  });
}

export async function buildScripts() {
  // The build has written the compiler only now.
  const { compile } = await import("./compile.mjs");
  fs.mkdirSync(OUTPUT, { recursive: true });
  for (const [name, entry] of Object.entries(SCRIPTS)) {
    const { outputFiles } = await build({
      entryPoints: [entry],
      bundle: true,
      format: "cjs",
      external: ["skep:*"],
      platform: name === "encodings" ? "neutral" : "node",
      minifyWhitespace: true,
      minifySyntax: true,
      alias: { "@formatjs/intl-localematcher": "./intl/matcher.js" },
      define: { INTL_SERVICE: JSON.stringify(name), ...WITHOUT_NATIVE_CODE },
      plugins: [{ name: "shared", setup }],
      write: false,
    });
    const source = `(function (module, require) {"use strict";${outputFiles[0].text}})`;
    const compiled = compile(source, `node:internal/${name}`, { isModule: false });
    fs.writeFileSync(`${OUTPUT}/${name}`, compiled);
  }
}
