// The module `skep:engine`: scripts, modules, jobs and the engine's hooks. types.d.ts describes it.

#include <math.h>
#include <string.h>

#include "component.h"
#include "realms.h"

static JSValue module_hooks, rejection_hook, zone_hook;
// An array of the callbacks of `afterJobs`, and the range of them that is still to run.
static JSValue waiting;
static uint32_t waiting_start, waiting_end;

static JSValue replace(JSValue *slot, JSValueConst value) {
  JSValue old = *slot;
  *slot = JS_DupValue(realm, value);
  JS_FreeValue(realm, old);
  return JS_UNDEFINED;
}

// Returns JS_UNINITIALIZED if there is no such hook.
static JSValue call_hook(const char *name, int argc, JSValueConst *argv) {
  JSValue hook =
      JS_IsObject(module_hooks) ? JS_GetPropertyStr(realm, module_hooks, name) : JS_UNDEFINED;
  if (JS_IsException(hook)) return hook;
  if (JS_IsUndefined(hook)) return JS_UNINITIALIZED;
  JSValue result = JS_Call(realm, hook, JS_UNDEFINED, argc, argv);
  JS_FreeValue(realm, hook);
  return result;
}

static JSValue attributes_object(JSValueConst attributes) {
  return JS_IsObject(attributes) ? JS_DupValue(realm, attributes)
                                 : JS_NewObjectProto(realm, JS_NULL);
}

// `code` is text or bytecode.
static JSValue prepare_code(JSContext *ctx, JSValueConst code, const char *name, bool is_module) {
  size_t length;
  if (JS_IsString(code)) {
    const char *text = JS_ToCStringLen(ctx, &length, code);
    int type = is_module ? JS_EVAL_TYPE_MODULE : JS_EVAL_TYPE_GLOBAL;
    JSValue prepared =
        text ? JS_Eval(ctx, text, length, name, type | JS_EVAL_FLAG_COMPILE_ONLY) : JS_EXCEPTION;
    JS_FreeCString(ctx, text);
    return prepared;
  }
  if (JS_GetTypedArrayType(code) != JS_TYPED_ARRAY_UINT8)
    return JS_ThrowTypeError(ctx, "the code of %s must be a string or a Uint8Array", name);
  const uint8_t *bytes = JS_GetUint8Array(ctx, &length, code);
  JSValue prepared = bytes ? engine_read(ctx, bytes, length, name) : JS_EXCEPTION;
  if (JS_IsException(prepared) || JS_IsModule(prepared) == is_module) return prepared;
  JS_FreeValue(ctx, prepared);
  return JS_ThrowTypeError(ctx, "the bytecode of %s is not a %s", name,
                           is_module ? "module" : "script");
}

static char *resolve_module(JSContext *ctx, const char *parent, const char *specifier,
                            JSValueConst attributes, UNUSED void *opaque) {
  if (ctx != realm) {
    JS_ThrowTypeError(ctx, "import() is not supported in a context of node:vm");
    return NULL;
  }
  JSValue args[] = {JS_NewString(ctx, specifier), JS_NewString(ctx, parent),
                    attributes_object(attributes)};
  JSValue name = call_hook("resolve", COUNT(args), args);
  JS_FreeValues(ctx, args[0], args[1], args[2]);
  if (JS_IsUninitialized(name)) return js_strdup(ctx, specifier);
  const char *text = JS_IsException(name) ? NULL : JS_ToCString(ctx, name);
  char *copy = text ? js_strdup(ctx, text) : NULL;
  JS_FreeCString(ctx, text);
  JS_FreeValue(ctx, name);
  return copy;
}

static JSModuleDef *load_module(JSContext *ctx, const char *name, UNUSED void *opaque,
                                JSValueConst attributes) {
  JSValue args[] = {JS_NewString(ctx, name), attributes_object(attributes)};
  JSValue code = call_hook("load", COUNT(args), args);
  JS_FreeValues(ctx, args[0], args[1]);
  if (JS_IsUninitialized(code)) code = JS_ThrowReferenceError(ctx, "Cannot find module '%s'", name);
  JSValue module = JS_IsException(code) ? code : prepare_code(ctx, code, name, true);
  // The realm keeps the module.
  JS_FreeValues(ctx, code, module);
  return JS_IsException(module) ? NULL : JS_VALUE_GET_PTR(module);
}

static int init_meta(JSContext *ctx, JSValueConst name, JSValueConst meta) {
  JSValue result = call_hook("meta", 2, (JSValueConst[]){name, meta});
  JS_FreeValue(ctx, result);
  return JS_IsException(result) ? -1 : 0;
}

static JSValue reread(JSContext *ctx, JSValueConst name, int start, int length) {
  JSValueConst args[] = {name, JS_NewInt32(ctx, start), JS_NewInt32(ctx, length)};
  JSValue part = call_hook("source", COUNT(args), args);
  return JS_IsUninitialized(part) ? JS_UNDEFINED : part;
}

JSValue evaluate_script(JSContext *ctx, UNUSED JSValueConst self, UNUSED int argc,
                        JSValueConst *argv) {
  const char *name = JS_ToCString(ctx, argv[1]);
  JSValue script = name ? prepare_code(ctx, argv[0], name, false) : JS_EXCEPTION;
  JS_FreeCString(ctx, name);
  return JS_IsException(script) ? script : JS_EvalFunction(ctx, script);
}

FUNCTION(compile_script) {
  size_t length;
  JSEvalOptions options = {.version = JS_EVAL_OPTIONS_VERSION};
  if (JS_ToInt32(ctx, &options.line_num, argv[2]) < 0) return JS_EXCEPTION;
  const char *text = JS_ToCStringLen(ctx, &length, argv[0]);
  options.filename = text ? JS_ToCString(ctx, argv[1]) : NULL;
  JSValue code = options.filename ? engine_compile(ctx, text, length, &options) : JS_EXCEPTION;
  JS_FreeCString(ctx, options.filename);
  JS_FreeCString(ctx, text);
  return code;
}

// Takes both values.
static JSValue new_pair(const char *first_name, JSValue first, const char *second_name,
                        JSValue second) {
  JSValue pair = JS_NewObject(realm);
  JS_DefinePropertyValueStr(realm, pair, first_name, first, JS_PROP_C_W_E);
  JS_DefinePropertyValueStr(realm, pair, second_name, second, JS_PROP_C_W_E);
  return pair;
}

FUNCTION(evaluate_module) {
  const char *name = JS_ToCString(ctx, argv[0]);
  JSModuleDef *module = name ? engine_find_module(ctx, name, argv[1]) : NULL;
  JS_FreeCString(ctx, name);
  JSValue promise = module ? engine_start_module(ctx, module) : JS_EXCEPTION;
  if (JS_IsException(promise)) return promise;
  JS_PromiseMarkAsHandled(ctx, promise);
  JSValue namespace = JS_GetModuleNamespace(ctx, module);
  if (!JS_IsException(namespace)) return new_pair("namespace", namespace, "promise", promise);
  JS_FreeValue(ctx, promise);
  return JS_EXCEPTION;
}

FUNCTION(promise_state) {
  static const char *const NAMES[] = {"pending", "fulfilled", "rejected"};
  JSPromiseStateEnum state = JS_PromiseState(ctx, argv[0]);
  if (state == JS_PROMISE_NOT_A_PROMISE) return JS_ThrowTypeError(ctx, "expected a promise");
  return new_pair("state", JS_NewString(ctx, NAMES[state]), "value",
                  JS_PromiseResult(ctx, argv[0]));
}

FUNCTION(set_module_hooks) { return replace(&module_hooks, argv[0]); }
FUNCTION(set_rejection_hook) { return replace(&rejection_hook, argv[0]); }
FUNCTION(set_zone_hook) { return replace(&zone_hook, argv[0]); }
FUNCTION(set_context) { return replace(engine_async_context(runtime), argv[0]); }
FUNCTION(get_context) { return JS_DupValue(ctx, *engine_async_context(runtime)); }

FUNCTION(after_jobs) {
  int status = JS_DefinePropertyValueUint32(ctx, waiting, waiting_end++, JS_DupValue(ctx, argv[0]),
                                            JS_PROP_C_W_E);
  return status < 0 ? JS_EXCEPTION : JS_UNDEFINED;
}

void run_jobs(void) {
  for (;;) {
    JSContext *ctx;
    for (int status; (status = JS_ExecutePendingJob(runtime, &ctx));) {
      if (status < 0) report_exception();
    }
    replace(engine_async_context(runtime), JS_UNDEFINED);
    if (waiting_start == waiting_end) return;
    JSValue callback = JS_GetPropertyUint32(realm, waiting, waiting_start++);
    if (waiting_start == waiting_end) JS_SetLength(realm, waiting, waiting_start = waiting_end = 0);
    JSValue result = JS_Call(realm, callback, JS_UNDEFINED, 0, NULL);
    if (JS_IsException(result)) report_exception();
    JS_FreeValues(realm, result, callback);
  }
}

static JSValue call_rejection_hook(JSContext *ctx, int argc, JSValueConst *argv) {
  return JS_Call(ctx, rejection_hook, JS_UNDEFINED, argc, argv);
}

// The hook runs as a job, because QuickJS is in the middle of changing the promise, and the stack
// may be full.
static void track_rejection(JSContext *ctx, JSValueConst promise, JSValueConst reason,
                            bool is_handled, UNUSED void *opaque) {
  JSValueConst args[] = {promise, reason, JS_NewBool(ctx, is_handled)};
  if (JS_IsObject(rejection_hook)) JS_EnqueueJob(realm, call_rejection_hook, COUNT(args), args);
}

// A hook that fails, or that uses local time itself, gets UTC.
static int zone_offset(double utc) {
  static bool is_running;
  if (is_running || !JS_IsObject(zone_hook)) return 0;
  is_running = true;
  JSValue time = JS_NewNumber(realm, utc),
          result = JS_Call(realm, zone_hook, JS_UNDEFINED, 1, &time);
  is_running = false;
  double minutes = 0;
  if (JS_IsException(result)) report_exception();
  if (JS_IsNumber(result)) JS_ToFloat64(realm, &minutes, result);
  JS_FreeValue(realm, result);
  return fabs(minutes) < 24 * 60 ? lround(minutes * 60000) : 0;
}

FUNCTION(class_of) { return JS_IsObject(argv[0]) ? engine_class_name(ctx, argv[0]) : JS_UNDEFINED; }

FUNCTION(proxy_details) {
  if (!JS_IsProxy(argv[0])) return JS_UNDEFINED;
  JSValue parts[] = {JS_GetProxyTarget(ctx, argv[0]), JS_GetProxyHandler(ctx, argv[0])};
  if (JS_IsException(parts[0])) {
    JS_FreeValue(ctx, JS_GetException(ctx));
    parts[0] = parts[1] = JS_NULL;
  }
  return JS_NewArrayFrom(ctx, COUNT(parts), parts);
}

void prepare_scripts(void) {
  module_hooks = rejection_hook = zone_hook = JS_UNDEFINED;
  waiting = JS_NewArray(realm);
  engine_hooks =
      (EngineHooks){.init_meta = init_meta, .reread = reread, .zone_offset = zone_offset};
  JS_SetModuleLoaderFunc2(runtime, NULL, load_module, NULL, NULL);
  JS_SetModuleNormalizeFunc2(runtime, resolve_module);
  JS_SetHostPromiseRejectionTracker(runtime, track_rejection, NULL);
}

static const JSCFunctionListEntry FUNCTIONS[] = {
    JS_CFUNC_DEF("afterJobs", 1, after_jobs),
    JS_CFUNC_DEF("classOf", 1, class_of),
    JS_CFUNC_DEF("compileScript", 3, compile_script),
    JS_CFUNC_DEF("createRealm", 3, create_realm),
    JS_CFUNC_DEF("evaluateModule", 2, evaluate_module),
    JS_CFUNC_DEF("evaluateScript", 2, evaluate_script),
    JS_CFUNC_DEF("getContext", 0, get_context),
    JS_CFUNC_DEF("promiseState", 1, promise_state),
    JS_CFUNC_DEF("proxyDetails", 1, proxy_details),
    JS_CFUNC_DEF("setContext", 1, set_context),
    JS_CFUNC_DEF("setModuleHooks", 1, set_module_hooks),
    JS_CFUNC_DEF("setRejectionHook", 1, set_rejection_hook),
    JS_CFUNC_DEF("setTimeZoneHook", 1, set_zone_hook),
    JS_CFUNC_DEF("withTimeout", 2, with_timeout),
};
NATIVE_MODULE("skep:engine", FUNCTIONS)
