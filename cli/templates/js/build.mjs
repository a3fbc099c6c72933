// Builds app.js into the component app.wasm. `skep build` runs this through `npm run build`.

import { readFile, writeFile } from "node:fs/promises";

import { componentize } from "@bytecodealliance/componentize-js";

const witWorld = await readFile("wit/world.wit", "utf8");
const options = { sourcePath: "app.js", witWorld, worldName: "app" };
const { component } = await componentize(options);
await writeFile("app.wasm", component);
