// An inner loop for the common cases of the commonest opcodes.
//
// wasmtime checks the epoch in every loop, with a call that few registers survive. QuickJS's own
// function has dozens of loops, so Cranelift keeps all its variables in memory. This one has a
// single loop, and keeps little across calls.
//
// Each case has the whole effect of QuickJS's, or changes nothing and leaves the opcode to QuickJS.
// Some go on to the opcodes that usually follow, as `dup` does in `a && b`.

#define TAG JS_VALUE_GET_TAG
#define INT JS_VALUE_GET_INT
#define IS_PLAIN(flags) (((flags) & JS_PROP_TMASK) == 0)

INLINE bool is_last_reference(JSValue value) {
  return JS_VALUE_HAS_REF_COUNT(value) && JS_REF_COUNT(JS_VALUE_GET_PTR(value)) <= 1;
}

// Drops a reference, unless it is the last.
INLINE bool release(JSValue value) {
  if (is_last_reference(value)) return false;
  if (JS_VALUE_HAS_REF_COUNT(value)) JS_REF_COUNT(JS_VALUE_GET_PTR(value))--;
  return true;
}

// Drops both references or neither. They may be to one value.
INLINE bool release_both(JSValue first, JSValue second) {
  if (!release(first)) return false;
  if (release(second)) return true;
  js_dup(first);
  return false;
}

// False only if the name, which is not an index, is certainly not the text of a number.
INLINE bool may_be_numeric(JSRuntime *rt, JSAtom name) {
  JSString *text = rt->atom_array[name];
  return text->is_wide_char || text->kind != JS_STRING_KIND_NORMAL || *(uint8_t *)(text + 1) < '_';
}

// A search returns this if QuickJS must do the work.
#define UNKNOWN JS_UNINITIALIZED

// The value of a property that is not plain, if it is the standard `length` of a typed array.
INLINE JSValue known_accessor(JSValue owner, JSProperty *property, int flags) {
  if ((flags & JS_PROP_TMASK) != JS_PROP_GETSET || !JS_IsObject(owner)) return UNKNOWN;
  JSObject *array = JS_VALUE_GET_OBJ(owner), *getter = property->u.getset.getter;
  bool is_length = is_typed_array(array->class_id) && getter &&
                   getter->class_id == JS_CLASS_C_FUNCTION &&
                   getter->u.cfunc.c_function.getter == js_typed_array_get_length;
  return is_length ? js_int32(array->u.array.count) : UNKNOWN;
}

// A data property, or `undefined`, without a reference.
static no_inline JSValue search_value(JSContext *ctx, JSValue owner, JSAtom name) {
  JSObject *object = JS_VALUE_GET_OBJ(owner);
  if (unlikely(TAG(owner) != JS_TAG_OBJECT)) {
    if (!tag_is_string(TAG(owner)) || __JS_AtomIsTaggedInt(name) || name == JS_ATOM_length)
      return UNKNOWN;
    object = JS_VALUE_GET_OBJ(ctx->class_proto[JS_CLASS_STRING]);
  }
  do {
    JSProperty *property;
    JSShapeProperty *entry = find_own_property(&property, object, name);
    if (entry)
      return IS_PLAIN(entry->flags) ? property->u.value
                                    : known_accessor(owner, property, entry->flags);
    if (unlikely(object->is_exotic)) {
      if (!object->fast_array || __JS_AtomIsTaggedInt(name)) return UNKNOWN;
      if (object->class_id != JS_CLASS_ARRAY && may_be_numeric(ctx->rt, name)) return UNKNOWN;
    }
  } while ((object = object->shape->proto));
  return JS_UNDEFINED;
}

// The place of an own data property whose flags within `mask` are `flags`, or NULL. It tries only
// the first three names of the hash chain, and so needs no loop.
INLINE JSValue *probe(JSValue owner, JSAtom name, int mask, int flags) {
  if (TAG(owner) != JS_TAG_OBJECT) return NULL;
  JSObject *object = JS_VALUE_GET_OBJ(owner);
  JSShape *shape = object->shape;
  JSShapeProperty *entries = get_shape_prop(shape) - 1;
  uint32_t at =
      prop_hash_end(shape)[-1 - hash_atom(name, shape->prop_hash_mask, shape->prop_hash_seed)];
#pragma unroll
  for (int tries = 0; tries < 3; tries++, at = entries[at].hash_next) {
    if (!at) return NULL;
    if (entries[at].atom == name)
      return (entries[at].flags & mask) == flags ? &object->prop[at - 1].u.value : NULL;
  }
  return NULL;
}

INLINE JSValue *find_place(JSValue owner, JSAtom name) {
  return probe(owner, name, JS_PROP_TMASK | JS_PROP_WRITABLE | JS_PROP_LENGTH, JS_PROP_WRITABLE);
}

INLINE bool find_element(JSValue owner, uint32_t index, JSValue *value) {
  if (TAG(owner) != JS_TAG_OBJECT) return false;
  JSObject *array = JS_VALUE_GET_OBJ(owner);
  if (array->class_id == JS_CLASS_ARRAY && index < array->u.array.count)
    *value = array->u.array.u.values[index];
  else if (array->class_id == JS_CLASS_UINT8_ARRAY && index < array->u.array.count)
    *value = js_int32(array->u.array.u.uint8_ptr[index]);
  else return false;
  return true;
}

INLINE bool find_length(JSValue owner, JSValue *length) {
  if (TAG(owner) == JS_TAG_STRING) *length = js_int32(JS_VALUE_GET_STRING(owner)->len);
  else if (TAG(owner) == JS_TAG_OBJECT && JS_VALUE_GET_OBJ(owner)->class_id == JS_CLASS_ARRAY)
    *length = JS_VALUE_GET_OBJ(owner)->prop[0].u.value;
  else if (TAG(owner) == JS_TAG_STRING_ROPE)
    *length = js_int32(JS_VALUE_GET_STRING_ROPE(owner)->len);
  else return false;
  return true;
}

// The atom of a symbol that is not registered, or of a private name. Otherwise 0.
INLINE JSAtom symbol_atom(JSValue key) {
  JSAtomStruct *symbol = JS_VALUE_GET_PTR(key);
  return TAG(key) == JS_TAG_SYMBOL && symbol->atom_type == JS_ATOM_TYPE_SYMBOL ? symbol->hash_next
                                                                               : 0;
}

INLINE bool starts_with_digit(JSString *text) { return text->len && is_digit(string_get(text, 0)); }

// The atom of a string that already is one, as each in the source is. Otherwise 0.
static no_inline JSAtom string_atom(JSRuntime *rt, JSValue key) {
  JSString *text = JS_VALUE_GET_STRING(key);
  if (TAG(key) != JS_TAG_STRING || text->atom_type != JS_ATOM_TYPE_STRING) return 0;
  return starts_with_digit(text) ? 0 : js_get_atom_index(rt, text);
}

// This and the next two return -1 to leave the decision to QuickJS.
INLINE int truth_of(JSValue value) {
  if ((uint32_t)TAG(value) <= JS_TAG_UNDEFINED) return INT(value) != 0;
  if (TAG(value) == JS_TAG_STRING) return JS_VALUE_GET_STRING(value)->len != 0;
  return TAG(value) == JS_TAG_OBJECT ? true : -1;
}

INLINE int take_truth(JSValue value) {
  if ((uint32_t)TAG(value) <= JS_TAG_UNDEFINED) return INT(value) != 0;
  if ((TAG(value) != JS_TAG_OBJECT && TAG(value) != JS_TAG_STRING) || !release(value)) return -1;
  return TAG(value) == JS_TAG_OBJECT || JS_VALUE_GET_STRING(value)->len != 0;
}

INLINE int strictly_equals(JSValue left, JSValue right) {
  int tag = TAG(right);
  bool is_unique = tag == JS_TAG_OBJECT || (tag >= JS_TAG_BOOL && tag <= JS_TAG_UNDEFINED) ||
                   tag == JS_TAG_SYMBOL;
  if (is_unique || JS_VALUE_IS_BOTH_INT(left, right)) return left == right;
  if (tag != JS_TAG_STRING || TAG(left) == JS_TAG_STRING_ROPE) return -1;
  if (TAG(left) != JS_TAG_STRING) return false;
  if (left == right) return true;
  JSString *a = JS_VALUE_GET_STRING(left), *b = JS_VALUE_GET_STRING(right);
  bool are_atoms = a->atom_type == JS_ATOM_TYPE_STRING && b->atom_type == JS_ATOM_TYPE_STRING;
  return are_atoms || a->len != b->len ? false : -1;
}

INLINE bool is_nullish(JSValue value) { return JS_IsUndefined(value) || JS_IsNull(value); }

INLINE bool is_number(JSValue value) {
  return TAG(value) == JS_TAG_INT || JS_TAG_IS_FLOAT64(TAG(value));
}

INLINE double real(JSValue number) {
  return TAG(number) == JS_TAG_INT ? INT(number) : JS_VALUE_GET_FLOAT64(number);
}

// Takes `value` if it succeeds.
INLINE bool put_element(JSObject *array, uint32_t index, JSValue value) {
  if (array->class_id == JS_CLASS_ARRAY && index < array->u.array.count) {
    JSValue old = array->u.array.u.values[index];
    if (old == JS_MKPTR(JS_TAG_OBJECT, array) || !release(old)) return false;
    array->u.array.u.values[index] = value;
    return true;
  }
  if (array->class_id != JS_CLASS_UINT8_ARRAY || index >= array->u.array.count ||
      TAG(value) != JS_TAG_INT || array->u.typed_array->buffer->u.array_buffer->immutable)
    return false;
  array->u.array.u.uint8_ptr[index] = INT(value);
  return true;
}

// Replaces the receiver, if there is one, the function and its arguments by the result. Returns the
// new end of the stack, or NULL after an exception.
static no_inline JSValue *call_on_stack(JSContext *ctx, JSValue *sp, int count, int receivers) {
  JSValue *argv = sp - count, *first = argv - 1 - receivers;
  JSValue function = argv[-1], self = receivers ? *first : JS_UNDEFINED;
  // `JS_CallInternal` has a long prologue, which a native function does not need.
  bool is_native =
      JS_IsObject(function) && JS_VALUE_GET_OBJ(function)->class_id == JS_CLASS_C_FUNCTION;
  JSValue result = is_native && --ctx->interrupt_counter > 0
                       ? js_call_c_function(ctx, function, self, count, argv, 0)
                       : JS_CallInternal(ctx, function, self, JS_UNDEFINED, count, argv, 0);
  if (JS_IsException(result)) return NULL;
#pragma nounroll
  for (JSValue *value = first; value < sp; value++) JS_FreeValue(ctx, *value);
  *first = result;
  return first + 1;
}

// Like `call_on_stack`, for a constructor and `new.target`.
static no_inline JSValue *construct_on_stack(JSContext *ctx, JSValue *sp, int count) {
  JSValue *first = sp - count - 2;
  JSValue result = JS_CallConstructorInternal(ctx, first[0], first[1], count, first + 2, 0);
  if (JS_IsException(result)) return NULL;
#pragma nounroll
  for (JSValue *value = first; value < sp; value++) JS_FreeValue(ctx, *value);
  *first = result;
  return first + 1;
}

// These keep their loops out of `run_common_opcodes`.
static no_inline JSValue get_global(JSContext *ctx, JSAtom name) {
  return JS_GetGlobalVar(ctx, name, true);
}
static no_inline JSValue new_object(JSContext *ctx) { return JS_NewObject(ctx); }
static no_inline JSValue new_array(JSContext *ctx, int count, JSValue *values) {
  return JS_NewArrayFrom(ctx, count, values);
}
static no_inline bool replace_by_property(JSContext *ctx, JSValue *owner, JSAtom name) {
  JSValue value = JS_GetProperty(ctx, *owner, name);
  if (!JS_IsException(value)) set_value(ctx, owner, value);
  return !JS_IsException(value);
}
static no_inline bool test_instance(JSContext *ctx, JSValue *sp) {
  return !js_operator_instanceof(ctx, sp);
}
static no_inline JSAtom type_of(JSContext *ctx, JSValue value) {
  return js_operator_typeof(ctx, value);
}

// Takes the owner and the value, which are above the stack's end.
static no_inline bool put_field(JSContext *ctx, JSValue *sp, JSAtom name) {
  int status = JS_SetPropertyInternal2(ctx, sp[0], name, sp[1], sp[0], JS_PROP_THROW_STRICT);
  JS_FreeValue(ctx, sp[0]);
  return status >= 0;
}

// The same with a key between them, which keeps `name` alive.
static no_inline bool put_keyed(JSContext *ctx, JSValue *sp, JSAtom name) {
  int status = JS_SetPropertyInternal2(ctx, sp[0], name, sp[2], sp[0], JS_PROP_THROW_STRICT);
  JS_FreeValue(ctx, sp[0]);
  JS_FreeValue(ctx, sp[1]);
  return status >= 0;
}

// Takes the name and the value, which are above the stack's end.
static no_inline bool define_private(JSContext *ctx, JSValue *sp) {
  int status = JS_DefinePrivateField(ctx, sp[-1], sp[0], sp[1]);
  JS_FreeValue(ctx, sp[0]);
  return status >= 0;
}

// Without a reference.
INLINE JSValue special_object(Cursor *cursor, int kind) {
  if (kind == OP_SPECIAL_OBJECT_NEW_TARGET) return cursor->new_target;
  JSValue function = cursor->frame->cur_func;
  if (kind == OP_SPECIAL_OBJECT_THIS_FUNC) return function;
  JSObject *home = JS_VALUE_GET_OBJ(function)->u.func.home_object;
  return kind == OP_SPECIAL_OBJECT_HOME_OBJECT && home ? JS_MKPTR(JS_TAG_OBJECT, home) : UNKNOWN;
}

// clang-format off
#define STOP(outcome) { cursor->pc = pc; cursor->sp = sp; return outcome; }
// No variable but `cursor` lives across a call.
#define AWAY(call) (cursor->pc = pc, cursor->sp = sp, call, pc = cursor->pc, sp = cursor->sp)
// Stack traces read the position, so this precedes whatever may run JavaScript.
#define PASS(bytes) cursor->frame->cur_pc = pc += (bytes)
#define CHECK(succeeds) AWAY(truth = !!(succeeds)); if (unlikely(!truth)) goto fail
#define CALL(bytes, count, receivers) \
    number = (count); PASS(bytes); CHECK(place = call_on_stack(cursor->ctx, sp, number, receivers)); sp = place
#define REALS if (!JS_VALUE_IS_BOTH_INT(sp[-2], sp[-1]) && is_number(sp[-2]) && is_number(sp[-1]))
#define COMPUTE_REAL(operator) REALS { sp[-2] = js_float64(real(sp[-2]) operator real(sp[-1])); NEXT(1, -1) }
#define NEED(condition) if (unlikely(!(condition))) goto leave
#define NEXT(bytes, values) { pc += (bytes); sp += (values); continue; }
#define PUSH(bytes, pushed) { *sp = (pushed); NEXT(bytes, 1) }
#define GET(bytes, from) PUSH(bytes, js_dup(from))
#define GET_CHECKED(from) { value = (from); NEED(!JS_IsUninitialized(value)); GET(3, value) }
#define PUT(bytes, to) { place = &(to); NEED(release(*place)); *place = sp[-1]; NEXT(bytes, -1) }
#define SET(bytes, to) { place = &(to); NEED(release(*place)); *place = js_dup(sp[-1]); NEXT(bytes, 0) }
// QuickJS counts jumps in order to ask for interrupts. Only one that leads back can make a loop.
#define COUNT_JUMP(offset) if ((offset) < 0) { NEED(cursor->ctx->interrupt_counter > 1); cursor->ctx->interrupt_counter--; }
#define JUMP(offset) { number = (offset); COUNT_JUMP(number) NEXT(1 + number, 0) }
// The empty statement keeps the branch, which the processor predicts, from becoming a `select`.
#define FOLLOW(bytes, offset, values) { __asm__ volatile(""); NEXT((bytes) + (offset), values) }
#define BRANCH(bytes, offset, when) { \
    number = (offset); COUNT_JUMP(number) NEED((truth = take_truth(sp[-1])) >= 0); \
    if (truth == (when)) FOLLOW(1, number, -1) else NEXT(bytes, -1) }
#define INTEGERS NEED(JS_VALUE_IS_BOTH_INT(sp[-2], sp[-1]))
#define COMPARE(operator) { \
    REALS { truth = real(sp[-2]) operator real(sp[-1]); sp--; goto decided; } \
    INTEGERS; truth = INT(sp[-2]) operator INT(sp[-1]); sp--; goto decided; }
#define COMPUTE(result) { \
    INTEGERS; int64_t a = INT(sp[-2]), b = INT(sp[-1]), wide = (result); \
    NEED(wide == (int32_t)wide); sp[-2] = js_int32(wide); NEXT(1, -1) }
#define STEP(of, limit) NEED(TAG(of) == JS_TAG_INT && (number = INT(of)) != (limit))
#define TEST(condition) { truth = (condition); NEED(release(sp[-1])); goto decided; }
#define FIND(owner, name) NEED((AWAY(value = search_value(cursor->ctx, owner, name)), value != UNKNOWN))
#define NAME_OF(key) if (!(name = symbol_atom(key))) NEED((AWAY(name = string_atom(cursor->ctx->rt, key)), name))
#define IS_STRING_ATOM(atom) (!__JS_AtomIsTaggedInt(atom) && cursor->ctx->rt->atom_array[atom]->atom_type == JS_ATOM_TYPE_STRING)
#define STRING_OF(atom) JS_MKPTR(JS_TAG_STRING, cursor->ctx->rt->atom_array[atom])
#define IS_SHORT_BRANCH(at) ((*(at) == OP_if_false8 || *(at) == OP_if_true8) && get_i8((at) + 1) > 0)
#define UNINITIALIZE place = &cursor->locals[U16]; NEED(release(*place)); *place = JS_UNINITIALIZED; pc += 3
#define U16 get_u16(pc + 1)
#define U32 get_u32(pc + 1)

#define STACK_CASES \
  case OP_push_minus1 ... OP_push_7: PUSH(1, js_int32(*pc - OP_push_0)) \
  case OP_push_i8: PUSH(2, js_int32(get_i8(pc + 1))) \
  case OP_push_i16: PUSH(3, js_int32((int16_t)U16)) \
  case OP_push_i32: PUSH(5, js_int32(U32)) \
  case OP_undefined: PUSH(1, JS_UNDEFINED) \
  case OP_null: PUSH(1, JS_NULL) \
  case OP_push_false: PUSH(1, JS_FALSE) \
  case OP_push_true: PUSH(1, JS_TRUE) \
  case OP_push_this: \
    NEED(TAG(value = cursor->self) == JS_TAG_OBJECT); \
    if (pc[1] != OP_put_loc0 || !JS_IsUndefined(*(place = cursor->locals))) GET(1, value) \
    *place = js_dup(value); NEXT(2, 0) \
  case OP_push_atom_value: NEED(IS_STRING_ATOM(U32)); GET(5, STRING_OF(U32)) \
  case OP_push_empty_string: GET(1, STRING_OF(JS_ATOM_empty_string)) \
  case OP_special_object: NEED((value = special_object(cursor, pc[1])) != UNKNOWN); GET(2, value) \
  case OP_push_const8: GET(2, cursor->constants[pc[1]]) \
  case OP_typeof: \
    NEED(release(sp[-1])); AWAY(name = type_of(cursor->ctx, sp[-1])); sp--; \
    GET(1, STRING_OF(name)) \
  case OP_to_propkey2: NEED(JS_IsObject(sp[-2]) && TAG(sp[-1]) == JS_TAG_INT); NEXT(1, 0) \
  case OP_to_propkey: NEED(TAG(sp[-1]) == JS_TAG_INT || TAG(sp[-1]) == JS_TAG_STRING || JS_IsSymbol(sp[-1])); NEXT(1, 0) \
  case OP_to_object: NEED(JS_IsObject(sp[-1])); NEXT(1, 0) \
  case OP_dup: \
    if (!IS_SHORT_BRANCH(pc + 1) || (truth = truth_of(sp[-1])) < 0) GET(1, sp[-1]) \
    if (truth == (pc[1] == OP_if_true8)) FOLLOW(2, pc[2], 0) \
    if (pc[3] == OP_drop && release(sp[-1])) FOLLOW(4, 0, -1) \
    NEXT(3, 0) \
  case OP_drop: if (!release(sp[-1])) AWAY(JS_FreeValue(cursor->ctx, sp[-1])); NEXT(1, -1) \
  case OP_swap: value = sp[-1], sp[-1] = sp[-2], sp[-2] = value; NEXT(1, 0) \
  case OP_insert2: value = sp[-1], sp[-1] = sp[-2], sp[-2] = value; GET(1, value) \
  case OP_insert3: value = sp[-1], sp[-1] = sp[-2], sp[-2] = sp[-3], sp[-3] = value; GET(1, value) \
  case OP_nip: NEED(release(sp[-2])); sp[-2] = sp[-1]; NEXT(1, -1) \
  case OP_catch: \
    number = pc + 1 + U32 - JS_VALUE_GET_OBJ(cursor->frame->cur_func)->u.func.function_bytecode->byte_code_buf; \
    PUSH(5, JS_MKVAL(JS_TAG_CATCH_OFFSET, number)) \
  case OP_nip_catch: NEED(TAG(sp[-2]) == JS_TAG_CATCH_OFFSET); sp[-2] = sp[-1]; NEXT(1, -1)

#define VARIABLE_CASES \
  case OP_get_loc0 ... OP_get_loc3: GET(1, cursor->locals[*pc - OP_get_loc0]) \
  case OP_put_loc0 ... OP_put_loc3: PUT(1, cursor->locals[*pc - OP_put_loc0]) \
  case OP_set_loc0 ... OP_set_loc3: SET(1, cursor->locals[*pc - OP_set_loc0]) \
  case OP_get_loc8: GET(2, cursor->locals[pc[1]]) \
  case OP_put_loc8: PUT(2, cursor->locals[pc[1]]) \
  case OP_set_loc8: SET(2, cursor->locals[pc[1]]) \
  case OP_get_loc0_loc1: sp[0] = js_dup(cursor->locals[0]), sp[1] = js_dup(cursor->locals[1]); NEXT(1, 2) \
  case OP_get_loc_check: GET_CHECKED(cursor->locals[U16]) \
  case OP_put_loc_check: NEED(!JS_IsUninitialized(cursor->locals[U16])); PUT(3, cursor->locals[U16]) \
  case OP_put_loc_check_init: NEED(JS_IsUninitialized(cursor->locals[U16])); PUT(3, cursor->locals[U16]) \
  case OP_set_loc_uninitialized: \
    UNINITIALIZE; if (*pc != OP_set_loc_uninitialized) continue; \
    UNINITIALIZE; if (*pc != OP_set_loc_uninitialized) continue; \
    UNINITIALIZE; continue; \
  case OP_get_arg0 ... OP_get_arg3: GET(1, cursor->arguments[*pc - OP_get_arg0]) \
  case OP_put_arg0 ... OP_put_arg3: PUT(1, cursor->arguments[*pc - OP_put_arg0]) \
  case OP_set_arg0 ... OP_set_arg3: SET(1, cursor->arguments[*pc - OP_set_arg0]) \
  case OP_get_arg: GET(3, cursor->arguments[U16]) \
  case OP_get_var_ref0 ... OP_get_var_ref3: GET(1, *cursor->captured[*pc - OP_get_var_ref0]->pvalue) \
  case OP_put_var_ref0 ... OP_put_var_ref3: PUT(1, *cursor->captured[*pc - OP_put_var_ref0]->pvalue) \
  case OP_put_var_ref_check: \
    NEED(!JS_IsUninitialized(*cursor->captured[U16]->pvalue)); PUT(3, *cursor->captured[U16]->pvalue) \
  case OP_get_var_ref: GET(3, *cursor->captured[U16]->pvalue) \
  case OP_get_var_ref_check: GET_CHECKED(*cursor->captured[U16]->pvalue)

#define NUMBER_CASES \
  case OP_add: COMPUTE_REAL(+) COMPUTE(a + b) \
  case OP_sub: COMPUTE_REAL(-) COMPUTE(a - b) \
  case OP_mul: COMPUTE_REAL(*) NEED(INT(sp[-2]) && INT(sp[-1])); COMPUTE(a * b) \
  case OP_and: COMPUTE(a & b) \
  case OP_or: COMPUTE(a | b) \
  case OP_xor: COMPUTE(a ^ b) \
  case OP_shl: COMPUTE((int32_t)((uint32_t)a << (b & 31))) \
  case OP_sar: COMPUTE(a >> (b & 31)) \
  case OP_shr: COMPUTE((uint32_t)a >> (b & 31)) \
  case OP_inc: STEP(sp[-1], INT32_MAX); sp[-1] = js_int32(number + 1); NEXT(1, 0) \
  case OP_dec: STEP(sp[-1], INT32_MIN); sp[-1] = js_int32(number - 1); NEXT(1, 0) \
  case OP_post_inc: STEP(sp[-1], INT32_MAX); PUSH(1, js_int32(number + 1)) \
  case OP_inc_loc: STEP(cursor->locals[pc[1]], INT32_MAX); cursor->locals[pc[1]] = js_int32(number + 1); NEXT(2, 0)

#define JUMP_CASES \
  case OP_goto8: JUMP(get_i8(pc + 1)) \
  case OP_goto16: JUMP((int16_t)U16) \
  case OP_if_false8: BRANCH(2, get_i8(pc + 1), false) \
  case OP_if_true8: BRANCH(2, get_i8(pc + 1), true) \
  case OP_if_false: BRANCH(5, U32, false) \
  case OP_if_true: BRANCH(5, U32, true)

#define CALL_CASES \
  case OP_call0 ... OP_call3: CALL(1, *pc - OP_call0, 0); continue; \
  case OP_call: CALL(3, U16, 0); continue; \
  case OP_call_method: CALL(3, U16, 1); if (*pc == OP_drop && release(sp[-1])) FOLLOW(1, 0, -1) continue; \
  case OP_tail_call: CALL(3, U16, 0); STOP(RETURNED_VALUE) \
  case OP_tail_call_method: CALL(3, U16, 1); STOP(RETURNED_VALUE) \
  case OP_call_constructor: number = U16; PASS(3); CHECK(place = construct_on_stack(cursor->ctx, sp, number)); sp = place; continue; \
  case OP_check_ctor: NEED(!JS_IsUndefined(cursor->new_target)); NEXT(1, 0) \
  case OP_instanceof: PASS(1); CHECK(test_instance(cursor->ctx, sp)); NEXT(0, -1) \
  case OP_return: STOP(RETURNED_VALUE) \
  case OP_return_undef: STOP(RETURNED) \
  case OP_get_var: name = U32; PASS(5); CHECK(!JS_IsException(value = get_global(cursor->ctx, name))); PUSH(0, value) \
  case OP_object: pc++; CHECK(!JS_IsException(value = new_object(cursor->ctx))); PUSH(0, value) \
  case OP_fclosure8: \
    value = js_dup(cursor->constants[pc[1]]); pc += 2; \
    CHECK(!JS_IsException(value = new_closure(cursor->ctx, value, cursor->captured))); PUSH(0, value) \
  case OP_set_name: \
    place = probe(sp[-1], JS_ATOM_name, JS_PROP_TMASK | JS_PROP_C_W_E, JS_PROP_CONFIGURABLE); \
    NEED(place && *place == STRING_OF(JS_ATOM_empty_string) && U32 && IS_STRING_ATOM(U32) && release(*place)); \
    *place = js_dup(STRING_OF(U32)); NEXT(5, 0) \
  case OP_array_from: \
    number = U16; pc += 3; sp -= number; \
    CHECK(!JS_IsException(value = new_array(cursor->ctx, number, sp))); PUSH(0, value) \
  case OP_define_private_field: pc++; sp -= 2; CHECK(define_private(cursor->ctx, sp)); continue; \
  case OP_define_field: \
    name = U32; pc += 5; sp--; \
    CHECK(JS_DefinePropertyValue(cursor->ctx, sp[-1], name, *sp, JS_PROP_C_W_E | JS_PROP_THROW) >= 0); \
    continue;

#define TEST_CASES \
  case OP_typeof_is_function: AWAY(name = type_of(cursor->ctx, sp[-1])); TEST(name == JS_ATOM_function) \
  case OP_lt: COMPARE(<) \
  case OP_lte: COMPARE(<=) \
  case OP_gt: COMPARE(>) \
  case OP_gte: COMPARE(>=) \
  case OP_is_undefined: TEST(JS_IsUndefined(sp[-1])) \
  case OP_is_null: TEST(JS_IsNull(sp[-1])) \
  case OP_is_undefined_or_null: TEST(is_nullish(sp[-1])) \
  case OP_lnot: NEED((truth = take_truth(sp[-1])) >= 0); truth = !truth; goto decided;

#define PUT_CASES \
  case OP_put_field: \
    if ((place = find_place(sp[-2], U32)) && release_both(sp[-2], *place)) { \
      *place = sp[-1]; \
      NEXT(5, -2) \
    } \
    name = U32, PASS(5), sp -= 2; \
    CHECK(put_field(cursor->ctx, sp, name)); \
    continue; \
  case OP_put_array_el: \
    NEED(JS_IsObject(sp[-3]) && !is_last_reference(sp[-3])); \
    if (TAG(sp[-2]) != JS_TAG_INT) { \
      NAME_OF(sp[-2]); \
      PASS(1), sp -= 3; \
      CHECK(put_keyed(cursor->ctx, sp, name)); \
      continue; \
    } \
    NEED(put_element(JS_VALUE_GET_OBJ(sp[-3]), INT(sp[-2]), sp[-1])); \
    release(sp[-3]); \
    NEXT(1, -3) \
  case OP_put_private_field: \
    NEED((name = symbol_atom(sp[-1])) && (place = find_place(sp[-3], name))); \
    NEED(!is_last_reference(sp[-1]) && *place != sp[-1] && release_both(sp[-3], *place)); \
    release(sp[-1]); \
    *place = sp[-2]; \
    NEXT(1, -3)

static no_inline Outcome run_common_opcodes(Cursor *cursor) {
  uint8_t *pc = cursor->pc;
  JSValue *sp = cursor->sp;
  for (;;) {
    JSValue value, *place;
    JSAtom name;
    int number, truth;
    switch (*pc) {
    STACK_CASES VARIABLE_CASES NUMBER_CASES JUMP_CASES CALL_CASES TEST_CASES PUT_CASES
    case OP_get_field:
      if ((place = probe(sp[-1], U32, JS_PROP_TMASK, 0))) value = *place;
      else AWAY(value = search_value(cursor->ctx, sp[-1], U32));
      if (unlikely(value == UNKNOWN || !release(sp[-1]))) {
        name = U32, PASS(5);
        CHECK(replace_by_property(cursor->ctx, sp - 1, name));
        continue;
      }
      sp[-1] = js_dup(value);
      NEXT(5, 0)
    case OP_get_field2: FIND(sp[-1], U32); GET(5, value)
    case OP_get_length:
      if (!find_length(sp[-1], &value)) FIND(sp[-1], JS_ATOM_length);
      NEED(release(sp[-1]));
      sp[-1] = js_dup(value);
      NEXT(1, 0)
    case OP_get_private_field:
      NEED((name = symbol_atom(sp[-1])) && (place = find_place(sp[-2], name)));
      value = *place;
      goto found;
    case OP_get_array_el:
      if (TAG(sp[-1]) == JS_TAG_INT && find_element(sp[-2], INT(sp[-1]), &value)) goto found;
      NAME_OF(sp[-1]);
      FIND(sp[-2], name);
    found:
      NEED(release_both(sp[-2], sp[-1]));
      sp[-2] = js_dup(value);
      NEXT(1, -1)
    case OP_eq:
    case OP_neq:
      if (is_nullish(sp[-1])) {
        truth = is_nullish(sp[-2]) ^ (*pc == OP_neq);
        NEED(release(sp[-2]));
        sp--;
        goto decided;
      }
      NEED(TAG(sp[-2]) == TAG(sp[-1]));
      __attribute__((fallthrough));
    case OP_strict_eq:
    case OP_strict_neq:
      NEED((truth = strictly_equals(sp[-2], sp[-1])) >= 0 && release_both(sp[-2], sp[-1]));
      truth ^= *pc == OP_strict_neq || *pc == OP_neq;
      sp--;
    decided:
      // A forward branch usually follows, and then needs no turn of the loop.
      if (IS_SHORT_BRANCH(pc + 1)) {
        if (truth != (pc[1] == OP_if_true8)) NEXT(3, -1) else FOLLOW(2, pc[2], -1)
      }
      sp[-1] = js_bool(truth);
      NEXT(1, 0)
    default: goto leave;
    }
  }
leave: STOP(UNHANDLED)
fail: STOP(THROWN)
}
// clang-format on
