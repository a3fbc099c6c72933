// Links native.wat into the interpreter. In QuickJS, its hash functions would take seconds per megabyte.

import fs from "node:fs";

import { limitStack } from "./stack.mjs";

/** In the order in which host/hashes.js numbers them. */
const HASHES = ["md5", "sha1", "sha256", "sha512"];
const FUNCTIONS = ["GetBuffer", "GetState", "Init", "Update", "Final"];
/** The IDs of a component's sections. */
const [MODULE, COMPONENT, INSTANCES, IMPORTS] = [1, 4, 5, 10];

/** @typedef {{parse(text: string): Uint8Array, print(binary: Uint8Array): string}} Tools */

/** @param {Tools} tools */
function nativeComponent(tools) {
  const library = fs.readFileSync("node_modules/hash-wasm/dist/index.esm.js", "utf8");
  const modules = [...HASHES, "scrypt"].map((name, index) => {
    const encoded = new RegExp(`= "${name}";\\s*var data\\S* = "(.*?)"`).exec(library)?.[1];
    const text = tools.print(Buffer.from(encoded ?? "", "base64"));
    const functions = FUNCTIONS.map(
      (it) => new RegExp(`"Hash_${it}" \\(func (\\S+?)\\)`).exec(text)?.[1],
    );
    return `(core module $${name}
        (import "shared" "memory" (memory 3))
        (import "shared" "table" (table 20 funcref))
        ${HASHES.includes(name) ? `(elem (i32.const ${index * FUNCTIONS.length}) func ${functions.join(" ")})` : ""}
        ${text.replace(/^\(module.*|^ {2}\(memory .*/gm, "")}
      (core instance $${name} (instantiate $${name} (with "shared" (instance $shared))))`;
  });
  return tools.parse(
    fs.readFileSync("native.wat", "utf8").replace(";; MODULES", () => modules.join("\n")),
  );
}

/** @param {Buffer} component */
function* sections(component) {
  for (let at = 8; at < component.length;) {
    const id = component[at++];
    let [size, shift] = [0, -7];
    do size |= (component[at] & 127) << (shift += 7);
    while (component[at++] > 127);
    yield { id, content: component.subarray(at, (at += size)) };
  }
}

/** @param {number} id @param {Uint8Array} content */
function section(id, content) {
  const size = [0, 7, 14, 21, 28].map(
    (shift) => ((content.length >> shift) & 127) | (shift < 28 ? 128 : 0),
  );
  return Buffer.concat([Uint8Array.of(id, ...size), content]);
}

/**
 * Replaces the import of `native` with an instance of a nested component. The instance keeps the
 * import's index. The component becomes the first, so the indexes of the others grow by one.
 * @param {Buffer} component @param {Tools} tools
 */
export function linkNative(component, tools) {
  const linked = [component.subarray(0, 8)];
  for (const { id, content } of sections(component)) {
    const isNative = id === IMPORTS && content.includes("skep:javascript/native");
    if ((isNative || id === INSTANCES) && content[0] !== 1)
      throw new Error(`section ${id} must have one entry, but has ${content[0]}`);
    // An instantiation is a zero, the component's index and the arguments.
    if (id === INSTANCES && content[1] === 0) content[2]++;
    if (isNative)
      linked.push(
        section(COMPONENT, nativeComponent(tools)),
        section(INSTANCES, Uint8Array.of(1, 0, 0, 0)),
      );
    else linked.push(section(id, content));
  }
  return Buffer.concat(linked);
}

/**
 * Applies stack.mjs to the engine, which is a module of a nested component.
 * @param {Buffer} component @param {Tools} tools
 */
export function withStackLimit(component, tools) {
  let engines = 0;
  /** @param {Buffer} parent @returns {Buffer} */
  function rewrite(parent) {
    const parts = [...sections(parent)].map(({ id, content }) => {
      if (id === COMPONENT) return section(id, rewrite(content));
      const isEngine = id === MODULE && content.includes("__wasm_apply_data_relocs");
      if (!isEngine || !content.includes("local:init/module-loader")) return section(id, content);
      engines++;
      return section(id, tools.parse(limitStack(tools.print(content))));
    });
    return Buffer.concat([parent.subarray(0, 8), ...parts]);
  }
  const limited = rewrite(component);
  if (engines !== 1) throw new Error(`one module must be the engine, but ${engines} are`);
  return limited;
}
