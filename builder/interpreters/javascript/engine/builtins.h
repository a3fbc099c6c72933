// Short ways through QuickJS's built-in functions for arrays, strings and regular expressions.
// An instance has one runtime, so the tables are static.

#include "patterns.h"

// Libraries build a few dozen patterns again and again, and `split` compiles one in each call.
#define COMPILED_COUNT 64
// A longer string may be a slice, which would keep its whole parent.
#define COMPILED_PATTERN_MAX 512
#define COMPILED_BYTES_MAX 8192

// An array becomes a hash table if it is filled out of order, and moving its elements then takes a
// hundred times as long. This turns it back, if it has all its elements and nothing else.
static void make_dense(JSContext *ctx, JSValueConst owner) {
  JSObject *array = JS_VALUE_GET_OBJ(owner);
  if (JS_GetClassID(owner) != JS_CLASS_ARRAY || array->fast_array) return;
  JSShape *shape = array->shape;
  JSShapeProperty *entries = get_shape_prop(shape);
  int length = shape->prop_count - shape->deleted_prop_count - 1;
  if (array->prop[0].u.value != js_int32(length) || !array->extensible || array->is_prototype ||
      shape->proto != ctx->array_shape->proto || !(entries[0].flags & JS_PROP_WRITABLE))
    return;
  for (int at = 1; at < shape->prop_count; at++) {
    JSAtom name = entries[at].atom;
    if (name && (!__JS_AtomIsTaggedInt(name) || entries[at].flags != JS_PROP_C_W_E)) return;
  }
  // A collection may run here, but no JavaScript.
  JSValue other = js_allocate_fast_array(ctx, length);
  if (JS_IsException(other)) return JS_FreeValue(ctx, JS_GetException(ctx));
  JSObject *dense = JS_VALUE_GET_OBJ(other), sparse = *array;
  for (int at = 1; at < shape->prop_count; at++) {
    if (!entries[at].atom) continue;
    dense->u.array.u.values[__JS_AtomToUInt32(entries[at].atom)] = js_dup(array->prop[at].u.value);
  }
  array->shape = dense->shape, array->prop = dense->prop, array->u = dense->u;
  dense->shape = sparse.shape, dense->prop = sparse.prop, dense->u = sparse.u;
  array->fast_array = true, dense->fast_array = false;
  JS_FreeValue(ctx, other);
}

// Replaces `removed` elements of a dense array. QuickJS would turn it into a hash table for good,
// if it shrinks or grows by more than one. Returns false to leave the work to QuickJS.
static bool splice_dense(JSContext *ctx, JSValueConst owner, int64_t length, int64_t start,
                         int64_t removed, int added, JSValueConst *items) {
  JSObject *array = JS_VALUE_GET_OBJ(owner);
  int64_t total = length - removed + added;
  if (added != removed && start + removed < length) make_dense(ctx, owner);
  if (!js_is_fast_array(ctx, owner) || array->u.array.count != length || !array->extensible ||
      array->prop[0].u.value != js_int32(length) ||
      !(get_shape_prop(array->shape)->flags & JS_PROP_WRITABLE))
    return false;
  if (total > length && (array->shape->proto != JS_VALUE_GET_OBJ(ctx->class_proto[JS_CLASS_ARRAY]) ||
                         !ctx->std_array_prototype))
    return false;
  if (total > array->u.array.u1.size && expand_fast_array(ctx, array, total)) {
    JS_FreeValue(ctx, JS_GetException(ctx));
    return false;
  }
  JSValue *at = array->u.array.u.values + start;
  for (int index = 0; index < removed; index++) set_value(ctx, &at[index], JS_UNDEFINED);
  if (added != removed) memmove(at + added, at + removed, (length - start - removed) * sizeof *at);
  for (int index = 0; index < added; index++) at[index] = js_dup(items[index]);
  array->u.array.count = total;
  array->prop[0].u.value = js_int32(total);
  return true;
}

// Parsers read a text as strings of one character. These are atoms, which compare by their
// address, except for the digits, whose atoms are numbers.
static JSValue latin1_character(JSContext *ctx, uint8_t code) {
  static JSString *strings[256];
  if (unlikely(!strings[code])) {
    JSValue string = js_new_string8_len(ctx, (const char *)&code, 1);
    if (JS_IsException(string)) return string;
    if (is_digit(code)) {
      strings[code] = JS_VALUE_GET_STRING(string);
    } else {
      JSAtom atom = JS_NewAtomStr(ctx, JS_VALUE_GET_STRING(string));
      if (atom == JS_ATOM_NULL) return JS_ThrowOutOfMemory(ctx);
      strings[code] = ctx->rt->atom_array[atom];
    }
  }
  return js_dup(JS_MKPTR(JS_TAG_STRING, strings[code]));
}

// Takes `string` if it is ASCII. Otherwise returns `undefined`.
static JSValue convert_ascii_case(JSContext *ctx, JSValue string, bool to_lower) {
  JSString *text = JS_VALUE_GET_STRING(string);
  if (text->is_wide_char) return JS_UNDEFINED;
  const uint8_t *bytes = str8(text), first = to_lower ? 'A' : 'a';
  uint32_t length = text->len, at = 0, all = 0;
  while (at < length && bytes[at] < 0x80 && (uint8_t)(bytes[at] - first) >= 26) at++;
  if (at == length) return string;
  if (bytes[at] >= 0x80) return JS_UNDEFINED;
  JSValue result = js_new_string8_len(ctx, (const char *)bytes, length);
  if (JS_IsException(result)) return JS_FreeValue(ctx, string), result;
  for (uint8_t *letters = str8(JS_VALUE_GET_STRING(result)); at < length; at++) {
    all |= letters[at];
    if ((uint8_t)(letters[at] - first) < 26) letters[at] ^= 'a' - 'A';
  }
  JS_FreeValue(ctx, all < 0x80 ? string : result);
  return all < 0x80 ? result : JS_UNDEFINED;
}

static struct Compiled {
  JSString *pattern, *bytecode;
  int flags;
} compiled[COMPILED_COUNT];

static struct Compiled *compiled_entry(JSContext *ctx, JSValueConst pattern, int flags) {
  JSString *text = JS_VALUE_GET_STRING(pattern);
  if (JS_VALUE_GET_TAG(pattern) != JS_TAG_STRING || text->len > COMPILED_PATTERN_MAX) return NULL;
  return &compiled[(js_string_hash(ctx->rt, text) + flags) % COMPILED_COUNT];
}

// The bytecode, or `undefined`.
static JSValue find_compiled(JSContext *ctx, JSValueConst pattern, int flags) {
  struct Compiled *entry = compiled_entry(ctx, pattern, flags);
  bool is_found = entry && entry->pattern && entry->flags == flags &&
                  js_string_eq(entry->pattern, JS_VALUE_GET_STRING(pattern));
  return is_found ? js_dup(JS_MKPTR(JS_TAG_STRING, entry->bytecode)) : JS_UNDEFINED;
}

static void keep_compiled(JSContext *ctx, JSValueConst pattern, int flags, JSValueConst bytecode) {
  struct Compiled *entry = compiled_entry(ctx, pattern, flags);
  if (!entry || JS_VALUE_GET_STRING(bytecode)->len > COMPILED_BYTES_MAX) return;
  if (entry->pattern) {
    js_free_string(ctx->rt, entry->pattern);
    js_free_string(ctx->rt, entry->bytecode);
  }
  *entry = (struct Compiled){JS_VALUE_GET_STRING(js_dup(pattern)),
                             JS_VALUE_GET_STRING(js_dup(bytecode)), flags};
}

// Whether it is a regular expression whose `exec` is QuickJS's, so that no call can be observed.
static bool has_standard_exec(JSContext *ctx, JSValueConst regexp) {
  return js_get_regexp(ctx, regexp, false) &&
         JS_IsCFunction(ctx, search_value(ctx, regexp, JS_ATOM_exec), js_regexp_exec, 0);
}

// For `split`, which would call `exec` at every index.
static uint32_t next_separator(JSContext *ctx, JSValueConst splitter, JSString *text,
                               uint32_t from) {
  if (!has_standard_exec(ctx, splitter)) return from;
  const uint8_t *bytecode = str8(js_get_regexp(ctx, splitter, false)->bytecode);
  if (!(lre_get_flags(bytecode) & LRE_FLAG_STICKY)) return from;
  // The last call of `exec` resets `lastIndex`, which a subclass could see.
  uint32_t found = pattern_next_start(bytecode, strv(text), from, text->len, text->is_wide_char);
  return min_uint32(found, text->len - 1);
}

// Whether reading a name of a regular expression would call QuickJS's getter for that flag.
static bool has_flag_getter(JSObject *regexp, JSAtom name, int flag) {
  JSProperty *property;
  JSShapeProperty *entry = find_own_property(&property, regexp->shape->proto, name);
  if (!entry || (entry->flags & JS_PROP_TMASK) != JS_PROP_GETSET) return false;
  JSObject *getter = property->u.getset.getter;
  return getter && getter->class_id == JS_CLASS_C_FUNCTION && getter->u.cfunc.magic == flag &&
         getter->u.cfunc.c_function.getter_magic == js_regexp_get_flag;
}

// `flags`, which each `replace` and `match` reads, without eight calls. Otherwise `undefined`.
static JSValue standard_flags(JSContext *ctx, JSValueConst regexp) {
  static struct {
    const char *name;
    char letter;
    int flag;
    JSAtom atom;
  } all[] = {{"hasIndices", 'd', LRE_FLAG_INDICES, 0},       {"global", 'g', LRE_FLAG_GLOBAL, 0},
             {"ignoreCase", 'i', LRE_FLAG_IGNORECASE, 0},    {"multiline", 'm', LRE_FLAG_MULTILINE, 0},
             {"dotAll", 's', LRE_FLAG_DOTALL, 0},            {"unicode", 'u', LRE_FLAG_UNICODE, 0},
             {"unicodeSets", 'v', LRE_FLAG_UNICODE_SETS, 0}, {"sticky", 'y', LRE_FLAG_STICKY, 0}};
  JSRegExp *data = js_get_regexp(ctx, regexp, false);
  JSObject *object = JS_VALUE_GET_OBJ(regexp);
  // Its one property is `lastIndex`.
  if (!data || object->shape->prop_count != 1 || !object->shape->proto) return JS_UNDEFINED;
  int flags = lre_get_flags(str8(data->bytecode)), count = 0;
  char letters[countof(all)];
  for (size_t at = 0; at < countof(all); at++) {
    if (!all[at].atom) all[at].atom = JS_NewAtom(ctx, all[at].name);
    if (!has_flag_getter(object, all[at].atom, all[at].flag)) return JS_UNDEFINED;
    if (flags & all[at].flag) letters[count++] = all[at].letter;
  }
  return count == 1 ? latin1_character(ctx, letters[0]) : JS_NewStringLen(ctx, letters, count);
}
