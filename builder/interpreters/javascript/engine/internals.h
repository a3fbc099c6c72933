// What the other files need from QuickJS beyond its public API.

#pragma once

#include "quickjs.h"

// Each is optional.
typedef struct {
  // Fills `import.meta`. Returns -1 after an exception.
  int (*init_meta)(JSContext *ctx, JSValueConst name, JSValueConst meta);
  // A range of the text of a script that was read without it, as a Uint8Array.
  JSValue (*reread)(JSContext *ctx, JSValueConst name, int start, int length);
  // The milliseconds by which local time is ahead of UTC.
  int (*zone_offset)(double utc);
} EngineHooks;

extern EngineHooks engine_hooks;

JSRuntime *engine_new_runtime(void);
JSContext *engine_new_realm(JSRuntime *rt);
// Takes `global`, which may be exotic.
void engine_set_global(JSContext *ctx, JSValue global);
// `eval` and `Function` then throw an EvalError, and the realm runs only bytecode.
void engine_forbid_eval(JSContext *ctx);
void engine_seed_random(JSContext *ctx, uint64_t seed);
JSValue *engine_async_context(JSRuntime *rt);

// A Uint8Array: the length of the bytecode in four bytes, the bytecode and the text.
// A zero byte must follow `text`.
JSValue engine_compile(JSContext *ctx, const char *text, size_t length, JSEvalOptions *options);
// A script or a module from the result of `engine_compile`, whose text may be cut off.
JSValue engine_read(JSContext *ctx, const uint8_t *bytes, size_t length, const char *name);
// The module of this resolved name, which is loaded if necessary.
JSModuleDef *engine_find_module(JSContext *ctx, const char *name, JSValueConst attributes);
// Loads the imports, links and evaluates. Returns a promise.
JSValue engine_start_module(JSContext *ctx, JSModuleDef *module);

// The characters of `string`, of one or two bytes each. `string` must come from `JS_ToString`.
const void *engine_characters(JSValueConst string, size_t *length, bool *is_wide);
JSValue engine_new_latin1(JSContext *ctx, const uint8_t *bytes, size_t length);
// The name of an object's internal class.
JSValue engine_class_name(JSContext *ctx, JSValueConst object);
// JSON that tells the node's profiler where the running functions are.
JSValue engine_describe_frames(JSContext *ctx);

// In bytes, except `realms`. `allocated` includes `buffers`, the content of the ArrayBuffers.
typedef struct {
  size_t allocated, buffers, realms;
} EngineHeap;

// Visits every object.
EngineHeap engine_measure_heap(JSRuntime *rt);
