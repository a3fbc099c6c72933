// Ordinary work on popular libraries. `cargo xtask soak originals node` runs each job on Skep and on
// Node.js, and compares the output and the CPU time.
//
//   main.mjs list         prints the jobs' names
//   main.mjs JOB SCALE    runs one at that size; 0 only loads its libraries

import { createHash } from "node:crypto";

/** @type {Record<string, () => Promise<{default: (scale: number) => unknown}>>} */
const JOBS = {
  ajv: () => import("./jobs/ajv.mjs"),
  bcrypt: () => import("./jobs/bcrypt.mjs"),
  cheerio: () => import("./jobs/cheerio.mjs"),
  "class-validator": () => import("./jobs/class-validator.mjs"),
  csv: () => import("./jobs/csv.mjs"),
  "date-fns": () => import("./jobs/date-fns.mjs"),
  ejs: () => import("./jobs/ejs.mjs"),
  encryption: () => import("./jobs/encryption.mjs"),
  graphql: () => import("./jobs/graphql.mjs"),
  handlebars: () => import("./jobs/handlebars.mjs"),
  highlight: () => import("./jobs/highlight.mjs"),
  intl: () => import("./jobs/intl.mjs"),
  jose: () => import("./jobs/jose.mjs"),
  jsonwebtoken: () => import("./jobs/jsonwebtoken.mjs"),
  jszip: () => import("./jobs/jszip.mjs"),
  lodash: () => import("./jobs/lodash.mjs"),
  luxon: () => import("./jobs/luxon.mjs"),
  "markdown-it": () => import("./jobs/markdown-it.mjs"),
  marked: () => import("./jobs/marked.mjs"),
  nunjucks: () => import("./jobs/nunjucks.mjs"),
  pdf: () => import("./jobs/pdf.mjs"),
  pug: () => import("./jobs/pug.mjs"),
  react: () => import("./jobs/react.mjs"),
  "rsa-keys": () => import("./jobs/rsa-keys.mjs"),
  scrypt: () => import("./jobs/scrypt.mjs"),
  typeorm: () => import("./jobs/typeorm.mjs"),
  xml: () => import("./jobs/xml.mjs"),
  yaml: () => import("./jobs/yaml.mjs"),
  zlib: () => import("./jobs/zlib.mjs"),
  zod: () => import("./jobs/zod.mjs"),
};

const [name, scale] = process.argv.slice(2);
if (name === "list") {
  console.log(Object.keys(JOBS).join("\n"));
} else {
  const { default: run } = await JOBS[name]();
  if (Number(scale) > 0) {
    const result = await run(Number(scale));
    const text = typeof result === "string" ? result : JSON.stringify(result);
    const digest = createHash("sha256").update(text).digest("hex");
    console.log(text.length, digest, JSON.stringify(text.slice(0, 60)));
  }
}
