// The tasks of the component model: one for each call of an export. All share the queue of promise
// jobs. A task ends when its result is returned and none of its operations is left.

#include <string.h>
#include <unistd.h>

#include "component.h"

#define BUILT_IN(module, name) __attribute__((import_module(module), import_name(name)))
BUILT_IN("$root", "[waitable-set-new]") uint32_t waitable_set_new(void);
BUILT_IN("$root", "[waitable-set-drop]") void waitable_set_drop(uint32_t set);
BUILT_IN("$root", "[waitable-join]") void waitable_join(uint32_t waitable, uint32_t set);
BUILT_IN("$root", "[context-get-0]") struct Task *context_get(void);
BUILT_IN("$root", "[context-set-0]") void context_set(struct Task *task);
BUILT_IN("[export]$root", "[task-cancel]") void task_cancel(void);

enum { EVENT_NONE = 0, EVENT_SUBTASK = 1, EVENT_CANCELLED = 6 };
enum { CALLBACK_EXIT = 0, CALLBACK_WAIT = 2 };
enum { SUBTASK_RETURNED = 2 };

typedef struct Task {
  const wit_export_func_t *function;
  // What the export returned, until the host has it.
  JSValue result;
  bool has_returned;
  uint32_t set;
  Operation *operations;
} Task;

static Task *current;

Operation *new_operation(JSValue *promise) {
  if (!current) {
    JS_ThrowTypeError(realm, "an asynchronous call of the host cannot precede the snapshot");
    return NULL;
  }
  JSValue resolvers[2];
  *promise = JS_NewPromiseCapability(realm, resolvers);
  if (JS_IsException(*promise)) return NULL;
  Operation *operation = resize(NULL, sizeof *operation);
  *operation = (Operation){.resolvers = {resolvers[0], resolvers[1]}};
  return operation;
}

void wait_for(Operation *operation, uint32_t waitable) {
  if (!current->set) current->set = waitable_set_new();
  waitable_join(waitable, current->set);
  operation->waitable = waitable;
  operation->task = current;
  operation->next = current->operations;
  current->operations = operation;
}

void stop_waiting(Operation *operation) {
  waitable_join(operation->waitable, 0);
  Operation **link = &operation->task->operations;
  while (*link != operation) link = &(*link)->next;
  *link = operation->next;
}

Operation *find_operation(JSValueConst resolve) {
  Operation *operation = current->operations;
  while (operation && !JS_IsStrictEqual(realm, operation->resolvers[0], resolve))
    operation = operation->next;
  return operation;
}

void complete(Operation *operation, uint32_t status) {
  JSValue value = operation->finish(operation, status);
  bool has_failed = JS_IsException(value);
  if (has_failed) value = JS_GetException(realm);
  JSValue result = JS_Call(realm, operation->resolvers[has_failed], JS_UNDEFINED, 1, &value);
  JS_FreeValues(realm, result, value, operation->resolvers[0], operation->resolvers[1]);
  end_call(&operation->call);
  js_free(realm, operation->buffer);
  js_free(realm, operation);
}

static void return_result(Task *task) {
  JSPromiseStateEnum state = JS_PromiseState(realm, task->result);
  if (state == JS_PROMISE_PENDING) return;
  if (state == JS_PROMISE_NOT_A_PROMISE) fail("an export must return a promise");
  JSValue value = JS_PromiseResult(realm, task->result);
  if (state == JS_PROMISE_REJECTED) JS_Throw(realm, value);
  else value = wrap_result(value, task->function->result);
  if (state == JS_PROMISE_REJECTED || !check_value(value, task->function->result))
    fail(task->function->name);
  Call call = {0};
  push(&call, value);
  task->function->task_return(&call);
  end_call(&call);
  task->has_returned = true;
}

// Runs what can run, and tells the host whether to call again.
static uint32_t proceed(Task *task) {
  run_jobs();
  if (!task->has_returned) return_result(task);
  current = NULL;
  begin_idle();
  if (task->operations) return CALLBACK_WAIT | task->set << 4;
  if (task->set) waitable_set_drop(task->set);
  JS_FreeValue(realm, task->result);
  js_free(realm, task);
  return CALLBACK_EXIT;
}

// Takes `object`.
static JSValue get_member(JSValue object, const char *name, size_t length) {
  JSAtom atom = camel_case(name, length, false);
  JSValue member = JS_GetProperty(realm, object, atom);
  JS_FreeAtom(realm, atom);
  JS_FreeValue(realm, object);
  return member;
}

// `handle` of `wasi:http/handler@0.3.0` is `handler.handle` in main.js.
static JSValue find_export(const wit_export_func_t *function) {
  const char *interface = strchr(function->interface, '/') + 1;
  JSValue object = get_member(JS_DupValue(realm, main_exports), interface, strcspn(interface, "@"));
  return get_member(object, function->name, strlen(function->name));
}

WIT(Call *, export_start)(UNUSED size_t index) {
  static bool is_seeded;
  uint64_t seed;
  if (!is_seeded) {
    if (getentropy(&seed, sizeof seed) != 0) fail("the host has no random numbers");
    engine_seed_random(realm, seed);
    is_seeded = true;
  }
  return memset(resize(NULL, sizeof(Call)), 0, sizeof(Call));
}

WIT(uint32_t, export_async_call)(Call *call, size_t index) {
  Task *task = current = resize(NULL, sizeof *task);
  *task = (Task){.function = &wit->export_funcs[index]};
  context_set(task);
  end_idle();
  JSValue function = find_export(task->function);
  task->result = JS_Call(realm, function, JS_UNDEFINED, call->stack.count, call->stack.values);
  if (JS_IsException(task->result)) fail(task->function->name);
  JS_FreeValue(realm, function);
  end_call(call);
  js_free(realm, call);
  return proceed(task);
}

WIT(uint32_t, export_async_callback)(uint32_t event, uint32_t waitable, uint32_t status,
                                     UNUSED size_t index) {
  Task *task = current = context_get();
  end_idle();
  if (event == EVENT_CANCELLED) {
    if (!task->has_returned) task_cancel();
    task->has_returned = true;
  } else if (event != EVENT_NONE && (event != EVENT_SUBTASK || status >= SUBTASK_RETURNED)) {
    Operation *operation = task->operations;
    while (operation->waitable != waitable) operation = operation->next;
    stop_waiting(operation);
    complete(operation, status);
  }
  return proceed(task);
}
