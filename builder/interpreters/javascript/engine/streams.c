// The ends of streams and futures. Each allows one operation at a time. A stream of anything but bytes
// can only be read, one value at a time.

#include <string.h>

#include "component.h"

#define BLOCKED UINT32_MAX
// The low four bits of an operation's status. The others count the bytes.
enum { COMPLETED, DROPPED, CANCELLED };

static uint32_t outcome(uint32_t status) { return status & 15; }

static bool has_bytes(const Handle *end) {
  return without_alias(wit->streams[end->type].ty) == WIT_TYPE_U8;
}

static JSValue finish_copy(Operation *operation, uint32_t status) {
  Handle *end = (Handle *)operation->subject;
  bool is_future = end->kind >= FUTURE_READER;
  end->operation = NULL;
  end->is_done = is_future ? outcome(status) != CANCELLED : outcome(status) == DROPPED;
  if (end->kind == STREAM_WRITER) return JS_NewUint32(realm, status >> 4);
  if (end->kind == FUTURE_WRITER) return JS_NewBool(realm, outcome(status) == COMPLETED);
  if (end->kind == STREAM_READER && !has_bytes(end)) {
    if (status >> 4 == 0) return JS_UNDEFINED;
    wit->streams[end->type].lift(&operation->call, operation->buffer);
    return pop(&operation->call);
  }
  if (end->kind == STREAM_READER) {
    uint8_t *bytes = resize(operation->buffer, status >> 4);
    operation->buffer = NULL;
    return adopt_bytes(realm, bytes, status >> 4);
  }
  if (outcome(status) != COMPLETED) return JS_ThrowPlainError(realm, "the read was cancelled");
  if (!wit->futures[end->type].lift) return JS_UNDEFINED;
  wit->futures[end->type].lift(&operation->call, operation->buffer);
  return pop(&operation->call);
}

// Returns NULL after an exception.
static Operation *begin(JSValueConst self, Kind kind, JSValue *promise) {
  Handle *end = idle_handle(self, kind);
  if (!end) return NULL;
  bool is_future = kind >= FUTURE_READER;
  if (is_future ? end->is_done : kind == STREAM_WRITER && !has_bytes(end)) {
    JS_ThrowTypeError(realm,
                      is_future ? "a future has only one value" : "a stream must have bytes");
    return NULL;
  }
  Operation *operation = end->operation = new_operation(promise);
  if (!operation) return NULL;
  operation->finish = finish_copy;
  operation->subject = end;
  push(&operation->call, JS_DupValue(realm, self));
  if (is_future) operation->buffer = resize(NULL, wit->futures[end->type].abi_payload_size);
  return operation;
}

static JSValue await(Handle *end, uint32_t status, JSValue promise) {
  if (status == BLOCKED) wait_for(end->operation, end->index);
  else complete(end->operation, status);
  return promise;
}

// Resolves to at most this many bytes, and to none at the end; or to one value, or `undefined`.
FUNCTION(read_stream) {
  uint32_t count;
  JSValue promise;
  if (JS_ToUint32(ctx, &count, argv[0]) < 0) return JS_EXCEPTION;
  Operation *operation = begin(self, STREAM_READER, &promise);
  if (!operation) return JS_EXCEPTION;
  Handle *end = any_handle(self);
  if (end->is_done) return await(end, DROPPED, promise);
  if (!has_bytes(end)) count = 1;
  operation->buffer = resize(NULL, has_bytes(end) ? count : wit->streams[end->type].abi_payload_size);
  return await(end, wit->streams[end->type].read(end->index, operation->buffer, count), promise);
}

// Resolves to the number of bytes that the reader took, which is 0 if it is gone. If the write
// need not wait, the promise also has that number as `count`.
FUNCTION(write_stream) {
  size_t count;
  JSValue promise;
  const uint8_t *bytes = JS_GetUint8Array(ctx, &count, argv[0]);
  if (!bytes) return JS_EXCEPTION;
  // The caller may change or detach the array while the write waits.
  void *copy = memcpy(resize(NULL, count), bytes, count);
  Operation *operation = begin(self, STREAM_WRITER, &promise);
  if (!operation) {
    js_free(ctx, copy);
    return JS_EXCEPTION;
  }
  Handle *end = any_handle(self);
  operation->buffer = copy;
  if (end->is_done) return await(end, DROPPED, promise);
  uint32_t status = wit->streams[end->type].write(end->index, copy, count);
  if (status != BLOCKED)
    JS_DefinePropertyValueStr(ctx, promise, "count", JS_NewUint32(ctx, status >> 4), 0);
  return await(end, status, promise);
}

FUNCTION(read_future) {
  JSValue promise;
  Operation *operation = begin(self, FUTURE_READER, &promise);
  if (!operation) return JS_EXCEPTION;
  Handle *end = any_handle(self);
  return await(end, wit->futures[end->type].read(end->index, operation->buffer), promise);
}

// Resolves to whether the reader took the value.
FUNCTION(write_future) {
  JSValue promise;
  Handle *end = idle_handle(self, FUTURE_WRITER);
  if (!end || !check_value(argv[0], wit->futures[end->type].ty)) return JS_EXCEPTION;
  Operation *operation = begin(self, FUTURE_WRITER, &promise);
  if (!operation) return JS_EXCEPTION;
  const wit_future_t *future = &wit->futures[end->type];
  push(&operation->call, JS_DupValue(ctx, argv[0]));
  if (future->lower) future->lower(&operation->call, operation->buffer);
  return await(end, future->write(end->index, operation->buffer), promise);
}

// `data` has the end, and the function that resolves its operation.
static JSValue cancel_now(UNUSED JSContext *ctx, UNUSED JSValueConst self, UNUSED int argc,
                          UNUSED JSValueConst *argv, UNUSED int magic, JSValueConst *data) {
  Handle *end = any_handle(data[0]);
  if (!find_operation(data[1])) return JS_UNDEFINED;
  stop_waiting(end->operation);
  uint32_t (*request)(uint32_t) =
      end->kind == STREAM_READER   ? wit->streams[end->type].cancel_read
      : end->kind == STREAM_WRITER ? wit->streams[end->type].cancel_write
      : end->kind == FUTURE_READER ? wit->futures[end->type].cancel_read
                                   : wit->futures[end->type].cancel_write;
  return await(end, request(end->index), JS_UNDEFINED);
}

// Takes effect in the next turn of the operation's own task, unless it has finished by then.
FUNCTION(cancel) {
  Handle *end = any_handle(self);
  if (!end || !end->operation) return JS_UNDEFINED;
  JSValueConst data[] = {self, end->operation->resolvers[0]};
  JSValue callback = JS_NewCFunctionData(ctx, cancel_now, 0, 0, COUNT(data), data);
  if (JS_IsException(callback)) return callback;
  call_in(end->operation->task, callback);
  return JS_UNDEFINED;
}

FUNCTION(drop) {
  Handle *end = any_handle(self);
  if (!end || end->kind == RESOURCE) return JS_ThrowTypeError(ctx, "expected a stream or a future");
  if (!end->index) return JS_UNDEFINED;
  if (!idle_handle(self, end->kind)) return JS_EXCEPTION;
  if (end->kind == STREAM_READER) wit->streams[end->type].drop_readable(end->index);
  if (end->kind == STREAM_WRITER) wit->streams[end->type].drop_writable(end->index);
  if (end->kind == FUTURE_READER) wit->futures[end->type].drop_readable(end->index);
  if (end->kind == FUTURE_WRITER) wit->futures[end->type].drop_writable(end->index);
  end->index = 0;
  return JS_UNDEFINED;
}

static JSValue new_pair(JSContext *ctx, UNUSED JSValueConst self, UNUSED int argc,
                        JSValueConst *argv, int reader) {
  uint32_t type;
  if (JS_ToUint32(ctx, &type, argv[0]) < 0) return JS_EXCEPTION;
  if (type >= (reader == STREAM_READER ? wit->num_streams : wit->num_futures))
    return JS_ThrowRangeError(ctx, "the world has no such type");
  uint64_t ends = reader == STREAM_READER ? wit->streams[type].new() : wit->futures[type].new();
  JSValue pair = JS_NewObject(ctx);
  JS_DefinePropertyValueStr(ctx, pair, "readable", new_handle(reader, type, ends), JS_PROP_C_W_E);
  JS_DefinePropertyValueStr(ctx, pair, "writable", new_handle(reader + 1, type, ends >> 32),
                            JS_PROP_C_W_E);
  return pair;
}

#define METHODS(copy_name, copy, cancel_name)                                                      \
  {JS_CFUNC_DEF(copy_name, 1, copy), JS_CFUNC_DEF(cancel_name, 0, cancel),                         \
   JS_CFUNC_DEF("drop", 0, drop), JS_CFUNC_DEF("[Symbol.dispose]", 0, drop)}

static const JSCFunctionListEntry END_METHODS[KINDS][4] = {
    [STREAM_READER] = METHODS("read", read_stream, "cancelRead"),
    [STREAM_WRITER] = METHODS("write", write_stream, "cancelWrite"),
    [FUTURE_READER] = METHODS("read", read_future, "cancelRead"),
    [FUTURE_WRITER] = METHODS("write", write_future, "cancelWrite"),
};

// For host/streams.js, under the names that the shim of componentize-qjs expects.
static const JSCFunctionListEntry FACTORIES[] = {
    JS_CFUNC_MAGIC_DEF("makeStream", 1, new_pair, STREAM_READER),
    JS_CFUNC_MAGIC_DEF("makeFuture", 1, new_pair, FUTURE_READER),
};

void prepare_streams(void) {
  for (Kind kind = STREAM_READER; kind < KINDS; kind++) {
    end_prototypes[kind] = JS_NewObject(realm);
    JS_SetPropertyFunctionList(realm, end_prototypes[kind], END_METHODS[kind],
                               COUNT(END_METHODS[kind]));
  }
  JSValue global = JS_GetGlobalObject(realm), factories = JS_NewObject(realm);
  JS_SetPropertyFunctionList(realm, factories, FACTORIES, COUNT(FACTORIES));
  JS_DefinePropertyValueStr(realm, global, "__cqjs", factories, JS_PROP_CONFIGURABLE);
  JS_FreeValue(realm, global);
}
