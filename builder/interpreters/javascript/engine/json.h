// `JSON.stringify` of ordinary objects and arrays, without a replacer or indentation. QuickJS would
// create an array of keys, and a string for each key, index and value.

INLINE bool needs_escape(uint16_t unit) {
  return unit < ' ' || unit == '"' || unit == '\\' || is_surrogate(unit);
}

static void write_quoted(JSContext *ctx, StringBuffer *out, JSString *text) {
  uint32_t at = 0, length = text->len;
  const void *units = strv(text);
  if (text->is_wide_char) {
    while (at < length && !needs_escape(((const uint16_t *)units)[at])) at++;
  } else {
    while (at < length && !needs_escape(((const uint8_t *)units)[at])) at++;
  }
  if (at < length) {
    string_buffer_concat_value_free(out, JS_ToQuotedString(ctx, JS_MKPTR(JS_TAG_STRING, text)));
    return;
  }
  string_buffer_putc8(out, '"');
  string_buffer_concat(out, text, 0, length);
  string_buffer_putc8(out, '"');
}

// Takes `value`, and returns what stands for it in the text: `undefined` if nothing does.
INLINE JSValue resolve_member(JSContext *ctx, JSONStringifyContext *state, JSValueConst holder,
                              JSAtom name, JSValue value) {
  if (TAG(value) == JS_TAG_STRING || (uint32_t)TAG(value) <= JS_TAG_UNDEFINED) return value;
  if (is_number(value) || JS_IsException(value)) return value;
  JSClassID class = JS_GetClassID(value);
  if ((class == JS_CLASS_OBJECT || class == JS_CLASS_ARRAY) &&
      JS_IsUndefined(search_value(ctx, value, JS_ATOM_toJSON)))
    return value;
  JSValue key = JS_AtomToString(ctx, name);
  if (JS_IsException(key)) return JS_FreeValue(ctx, value), key;
  value = js_json_check(ctx, state, holder, value, key);
  JS_FreeValue(ctx, key);
  return value;
}

// Takes `value`. Returns false after an exception, as do the next two.
INLINE bool write_member(JSContext *ctx, JSONStringifyContext *state, JSValue value) {
  char digits[sizeof "-2147483648"];
  if (TAG(value) == JS_TAG_INT) {
    string_buffer_write8(state->b, (uint8_t *)digits, i32toa(digits, INT(value)));
  } else if (TAG(value) == JS_TAG_STRING) {
    write_quoted(ctx, state->b, JS_VALUE_GET_STRING(value));
    JS_FreeValue(ctx, value);
  } else if (js_json_to_str(ctx, state, JS_UNDEFINED, value, state->empty)) {
    return false;
  }
  return !state->b->error_status;
}

static bool write_elements(JSContext *ctx, JSONStringifyContext *state, JSValueConst array) {
  int length = INT(JS_VALUE_GET_OBJ(array)->prop[0].u.value);
  string_buffer_putc8(state->b, '[');
  for (int at = 0; at < length; at++) {
    if (at) string_buffer_putc8(state->b, ',');
    JSValue value = JS_GetPropertyUint32(ctx, array, at);
    value = resolve_member(ctx, state, array, __JS_AtomFromUInt32(at), value);
    if (JS_IsException(value)) return false;
    if (!write_member(ctx, state, JS_IsUndefined(value) ? JS_NULL : value)) return false;
  }
  return !string_buffer_putc8(state->b, ']');
}

// A getter or a `toJSON` may change the object, so its names are copied first.
static bool write_properties(JSContext *ctx, JSONStringifyContext *state, JSValueConst object) {
  JSShape *shape = JS_VALUE_GET_OBJ(object)->shape;
  JSAtom *names = js_malloc(ctx, (shape->prop_count + 1) * sizeof *names);
  if (!names) return false;
  int count = 0;
  for (JSShapeProperty *it = get_shape_prop(shape), *end = it + shape->prop_count; it < end; it++) {
    if (it->atom && (it->flags & JS_PROP_ENUMERABLE) &&
        ctx->rt->atom_array[it->atom]->atom_type == JS_ATOM_TYPE_STRING)
      names[count++] = JS_DupAtom(ctx, it->atom);
  }
  bool is_intact = !string_buffer_putc8(state->b, '{'), is_first = true;
  for (int at = 0; at < count && is_intact; at++) {
    JSValue *place = probe(object, names[at], JS_PROP_TMASK, 0);
    JSValue value = place ? js_dup(*place) : JS_GetProperty(ctx, object, names[at]);
    value = resolve_member(ctx, state, object, names[at], value);
    is_intact = !JS_IsException(value);
    if (!is_intact || JS_IsUndefined(value)) continue;
    if (!is_first) string_buffer_putc8(state->b, ',');
    is_first = false;
    write_quoted(ctx, state->b, ctx->rt->atom_array[names[at]]);
    string_buffer_putc8(state->b, ':');
    is_intact = write_member(ctx, state, value);
  }
  while (count) JS_FreeAtom(ctx, names[--count]);
  js_free(ctx, names);
  return is_intact && !string_buffer_putc8(state->b, '}');
}

// QuickJS reports a cycle, and writes an object that may have an index, which precedes other names.
static no_inline bool is_ordinary_json(JSContext *ctx, JSONStringifyContext *state,
                                       JSValueConst value) {
  JSObject *object = JS_VALUE_GET_OBJ(value), *open = JS_VALUE_GET_OBJ(state->stack);
  if (!JS_IsUndefined(state->replacer_func) || !JS_IsUndefined(state->property_list) ||
      !JS_IsEmptyString(state->gap) || !ctx->std_array_prototype || !open->fast_array)
    return false;
  for (uint32_t at = 0; at < open->u.array.count; at++) {
    if (open->u.array.u.values[at] == value) return false;
  }
  if (object->class_id == JS_CLASS_ARRAY) return TAG(object->prop[0].u.value) == JS_TAG_INT;
  if (object->class_id != JS_CLASS_OBJECT || object->is_exotic) return false;
  JSShapeProperty *it = get_shape_prop(object->shape);
  for (JSShapeProperty *end = it + object->shape->prop_count; it < end; it++) {
    if (__JS_AtomIsTaggedInt(it->atom)) return false;
    if (it->atom && starts_with_digit(ctx->rt->atom_array[it->atom])) return false;
  }
  return true;
}

// Takes `value`, and returns -1 after an exception.
static no_inline int write_ordinary_json(JSContext *ctx, JSONStringifyContext *state,
                                         JSValue value) {
  JSObject *open = JS_VALUE_GET_OBJ(state->stack);
  bool is_array = JS_VALUE_GET_OBJ(value)->class_id == JS_CLASS_ARRAY;
  // The stack's reference is not enough, because a setter on `Array.prototype` can empty the stack.
  bool is_intact = add_fast_array_element(ctx, open, js_dup(value), JS_PROP_THROW) >= 0 &&
                   (is_array ? write_elements : write_properties)(ctx, state, value);
  JS_FreeValue(ctx, value);
  if (!is_intact) return -1;
  JSValue last = js_array_pop(ctx, state->stack, 0, NULL, 0);
  return check_exception_free(ctx, last) ? -1 : 0;
}
