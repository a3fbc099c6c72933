// Short ways to allocate, to add a property and to create a closure.
// Each falls back on QuickJS's own function. An instance has one runtime, so the tables are static.

// QuickJS's first size classes have 8 to 120 bytes.
#define SPARE_CLASSES 15
// About as many as a request frees in a row. Each may keep an arena from being freed.
#define SPARE_BLOCKS_MAX 64
// A request of a web framework uses a few hundred.
#define TRANSITION_BITS 11
// A larger object is probably a dictionary.
#define TRANSITION_PROPERTIES_MAX 48

// Freed blocks, which still count as allocated. The last one is in the processor's cache.
static struct {
  void *first;
  uint32_t count;
} spare[SPARE_CLASSES];

void *js_malloc_rt(JSRuntime *rt, size_t size) {
  size_t class = (size - 1) / JS_ARENA_ALIGN;
  if (class >= SPARE_CLASSES || !spare[class].first) return general_malloc(rt, size);
  void *block = spare[class].first;
  spare[class].first = *(void **)block;
  spare[class].count--;
  return block;
}

void *js_mallocz_rt(JSRuntime *rt, size_t size) {
  if (size - 1 >= SPARE_CLASSES * JS_ARENA_ALIGN) return js_calloc_rt(rt, 1, size);
  void *block = js_malloc_rt(rt, size);
  return block ? memset(block, 0, size) : NULL;
}

no_inline void js_free_rt(JSRuntime *rt, void *block) {
  if (!block) return;
  JSMallocBlockHeader *header = js_rc(block);
  size_t class = header->block_size_idx;
  if (header->u.block_idx == JS_ARENA_FREE_NIL || class >= SPARE_CLASSES ||
      spare[class].count == SPARE_BLOCKS_MAX)
    return general_free(rt, block);
  *(void **)block = spare[class].first;
  spare[class].first = block;
  spare[class].count++;
}

// QuickJS keeps only the shapes that objects have now, so each constructor builds its shape again,
// one property after another. An entry holds both shapes, and QuickJS changes no shared one.
static struct Transition {
  JSShape *from, *to;
  JSAtom name;
  uint8_t flags;
  // Marks the last miss. It takes the entry if it recurs before a hit.
  uint16_t candidate;
} transitions[1 << TRANSITION_BITS];

static void forget_transition(JSRuntime *rt, struct Transition *entry) {
  if (!entry->from) return;
  JSShape *from = entry->from;
  entry->from = NULL;
  js_free_shape(rt, from);
  js_free_shape(rt, entry->to);
}

// The shapes of new functions: ordinary or asynchronous, and without or with `prototype`.
static JSShape *closure_shapes[2][2];

// Precedes a full collection, because a shape keeps its prototype alive.
static void forget_transitions(JSRuntime *rt) {
  for (size_t at = 0; at < countof(transitions); at++) forget_transition(rt, &transitions[at]);
  for (size_t at = 0; at < 4; at++) {
    js_free_shape_null(rt, closure_shapes[at / 2][at % 2]);
    closure_shapes[at / 2][at % 2] = NULL;
  }
}

static no_inline JSProperty *learn_transition(JSContext *ctx, JSObject *object, JSAtom name,
                                              int flags, struct Transition *entry) {
  forget_transition(ctx->rt, entry);
  JSShape *from = js_dup_shape(object->shape);
  JSProperty *property = general_add_property(ctx, object, name, flags);
  if (property) *entry = (struct Transition){from, js_dup_shape(object->shape), name, flags, 0};
  else js_free_shape(ctx->rt, from);
  return property;
}

static no_inline bool move_properties(JSContext *ctx, JSObject *object, size_t capacity) {
  JSProperty *moved = js_malloc(ctx, capacity * sizeof *moved);
  if (!moved) return false;
  memcpy(moved, object->prop, object->shape->prop_count * sizeof *moved);
  js_free(ctx, object->prop);
  object->prop = moved;
  return true;
}

INLINE uint32_t transition_hash(JSShape *from, JSAtom name, int flags) {
  return (from->hash + name + (flags << 24)) * 2654435761u;
}

// An object that has a transition lacks the property.
INLINE struct Transition *find_transition(JSObject *object, JSAtom name, int flags) {
  JSShape *from = object->shape;
  struct Transition *entry =
      &transitions[transition_hash(from, name, flags) >> (32 - TRANSITION_BITS)];
  bool matches = entry->from == from && entry->name == name && entry->flags == flags;
  return matches && !object->is_prototype ? entry : NULL;
}

INLINE JSProperty *follow_transition(JSContext *ctx, JSObject *object, struct Transition *entry) {
  JSShape *from = entry->from, *to = entry->to;
  if (to->prop_size != from->prop_size && !move_properties(ctx, object, to->prop_size)) return NULL;
  entry->candidate = 0;
  object->shape = js_dup_shape(to);
  JS_REF_COUNT(from)--;
  return &object->prop[from->prop_count];
}

static JSProperty *add_property(JSContext *ctx, JSObject *object, JSAtom name, int flags) {
  struct Transition *entry = find_transition(object, name, flags);
  if (entry) return follow_transition(ctx, object, entry);
  JSShape *from = object->shape;
  if (from->is_hashed && !object->is_prototype && from->prop_count < TRANSITION_PROPERTIES_MAX) {
    uint32_t hash = transition_hash(from, name, flags);
    uint16_t mark = hash >> 4 | 1;
    entry = &transitions[hash >> (32 - TRANSITION_BITS)];
    if (entry->candidate == mark) return learn_transition(ctx, object, name, flags, entry);
    entry->candidate = mark;
  }
  return general_add_property(ctx, object, name, flags);
}

// As in `split`, `map` and a spread.
INLINE bool is_appended(JSObject *array, JSAtom name, int flags) {
  return array->class_id == JS_CLASS_ARRAY && array->fast_array &&
         name == __JS_AtomFromUInt32(array->u.array.count) &&
         (flags & JS_PROP_C_W_E) == JS_PROP_C_W_E;
}

no_inline int JS_DefinePropertyValue(JSContext *ctx, JSValueConst owner, JSAtom name, JSValue value,
                                     int flags) {
  JSObject *object = JS_VALUE_GET_OBJ(owner);
  if (!JS_IsObject(owner) || !object->extensible || (flags & ~(JS_PROP_C_W_E | JS_PROP_THROW)))
    return general_define_value(ctx, owner, name, value, flags);
  if (object->is_exotic) {
    return is_appended(object, name, flags) ? add_fast_array_element(ctx, object, value, flags)
                                            : general_define_value(ctx, owner, name, value, flags);
  }
  struct Transition *entry = find_transition(object, name, flags & JS_PROP_C_W_E);
  if (!entry && find_own_property1(object, name))
    return general_define_value(ctx, owner, name, value, flags);
  JSProperty *property = entry ? follow_transition(ctx, object, entry)
                               : add_property(ctx, object, name, flags & JS_PROP_C_W_E);
  if (property) property->u.value = value;
  else JS_FreeValue(ctx, value);
  return property ? true : -1;
}

// Like `js_closure`, which defines each property of the function by itself.
static no_inline JSValue new_closure(JSContext *ctx, JSValue code, JSVarRef **captured) {
  JSFunctionBytecode *b = JS_VALUE_GET_PTR(code);
  JSStackFrame *frame = ctx->rt->current_stack_frame;
  if (b->func_kind & JS_FUNC_GENERATOR) return js_closure(ctx, code, captured, frame);
  JSClassID class = func_kind_to_class_id[b->func_kind];
  JSShape **shape = &closure_shapes[b->func_kind == JS_FUNC_ASYNC][b->has_prototype];
  if (!*shape || (*shape)->proto != JS_VALUE_GET_OBJ(ctx->class_proto[class])) {
    int count = 2 + b->has_prototype;
    JSValue function = js_closure(ctx, code, captured, frame);
    JSShape *found = JS_IsException(function) ? NULL : JS_VALUE_GET_OBJ(function)->shape;
    if (!found || !found->is_hashed || found->prop_count != count) return function;
    js_free_shape_null(ctx->rt, *shape);
    *shape = js_dup_shape(found);
    return function;
  }
  JSProperty properties[3];
  properties[0].u.value = js_int32(b->defined_arg_count);
  properties[1].u.value = JS_AtomToString(ctx, b->func_name ?: JS_ATOM_empty_string);
  if (b->has_prototype) {
    properties[2].u.init.realm_and_id = (uintptr_t)JS_DupContext(ctx) | JS_AUTOINIT_ID_PROTOTYPE;
    properties[2].u.init.opaque = NULL;
  }
  JSValue function = JS_NewObjectFromShape(ctx, js_dup_shape(*shape), class, properties);
  if (JS_IsException(function)) return JS_FreeValue(ctx, code), function;
  JS_VALUE_GET_OBJ(function)->is_constructor = b->has_prototype;
  return js_closure2(ctx, function, b, captured, frame);
}
