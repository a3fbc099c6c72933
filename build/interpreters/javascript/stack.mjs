// Gives QuickJS a stack limit, so that deep recursion throws a RangeError instead of trapping.
//
// Its checks are compiled in, but on WASI their limit is zero and no API sets it. They also see only the
// stack in linear memory, which some recursive functions never use, while the node's own stack fills.
// So this sets the limit, and makes those functions use the first stack as well.

/** Two fields of `JSRuntime`, in the release of componentize-qjs that package.json pins. */
const [STACK_LIMIT, IN_BUILD_STACK_TRACE] = [636, 649];
/** How many functions of that release read the limit. Another number means that the fields have moved. */
const CHECKING_FUNCTIONS = 36;
/** The stack has 1 MiB, and grows down to address 0. This much is for the C code after the last check. */
const RESERVE = 32 * 1024;
/** `Error.prepareStackTrace` may use this much more, to give the RangeError its lines. */
const TRACE_RESERVE = 64 * 1024;
/** The node's stack is four times as large (`INTERPRETER_STACK_MAX`), and these functions use under 480 bytes of it. */
const FRAME_BYTES_MIN = 160;

const READ_LIMIT = new RegExp(`i32.const ${STACK_LIMIT}\\s+i32.add\\s+i32.load\\n`, "g");
const NEW_LIMIT = `i32.load8_u offset=${IN_BUILD_STACK_TRACE} i32.eqz
  i32.const ${TRACE_RESERVE} i32.mul i32.const ${RESERVE} i32.add\n`;

/** @param {boolean} holds @param {string} assumption */
function assume(holds, assumption) {
  if (!holds)
    throw new Error(`cannot limit QuickJS's stack: ${assumption}; adapt stack.mjs to this engine`);
}

/**
 * The functions that `start` calls, at any depth.
 * @param {Map<string, string[]>} calls @param {string} start
 */
function reachable(calls, start) {
  const found = new Set(calls.get(start));
  for (const caller of found) for (const callee of calls.get(caller) ?? []) found.add(callee);
  return found;
}

/** @param {string} text a function, without its opening */
function withFrame(text) {
  const own = /global.get 0\s+(?:local.tee \d+\s+)?i32.const -?(\d+)\s+i32.(sub|add)/.exec(text);
  const missing = FRAME_BYTES_MIN - Number(own?.[1] ?? 0);
  if (missing <= 0) return text;
  const move = (/** @type {number} */ bytes) =>
    `global.get 0 i32.const ${bytes} i32.add global.set 0\n`;
  const [, head, body, rest] = /^(.*\n(?: +\(local .*\n)?)([^]*?\n)( {2}\)[^]*)$/.exec(text) ?? [];
  const result = /\(result .*?\)/.exec(head)?.[0] ?? "";
  const inner = body.replace(/^ +return$/gm, `${move(missing)}return`);
  // A branch out of the function now leaves the block.
  return `${head}${move(-missing)}block ${result}\n${inner}end\n${move(missing)}${rest}`;
}

/** @param {string} engine the text of its module @returns {string} */
export function limitStack(engine) {
  const opening = "\n  (func ";
  const [header, ...texts] = engine.split(opening);
  assume(header.includes('"__stack_pointer" (global (;0;)'), "global 0 must be the stack pointer");
  const functions = new Map(texts.map((text) => [/\d+/.exec(text)?.[0] ?? "", text]));
  const having = (/** @type {RegExp} */ pattern) =>
    [...functions].filter(([, text]) => text.search(pattern) >= 0).map(([index]) => index);
  const checking = having(READ_LIMIT);
  assume(
    checking.length === CHECKING_FUNCTIONS,
    `${CHECKING_FUNCTIONS} functions must read the limit, but ${checking.length} do`,
  );
  const tracing = having(new RegExp(`i32.store8 offset=${IN_BUILD_STACK_TRACE}\\n`));
  assume(tracing.length === 1, `one function must build stack traces, but ${tracing.length} do`);

  const unchecked = new Map(
    [...functions]
      .filter(([index]) => !checking.includes(index))
      .map(([index, text]) => [index, text.match(/(?<= call )\d+/g) ?? []]),
  );
  // These call each other only to allocate or throw, and speed depends on them. The other cycles are
  // the compiler's, which checks when it reads a token.
  const basic = reachable(unchecked, tracing[0]);
  const recurses = (/** @type {string} */ index) =>
    checking.includes(index) || (!basic.has(index) && reachable(unchecked, index).has(index));
  const limited = [...functions].map(([index, text]) =>
    (recurses(index) ? withFrame(text) : text).replace(READ_LIMIT, NEW_LIMIT),
  );
  return [header, ...limited].join(opening);
}
