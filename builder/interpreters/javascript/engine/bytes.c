// The module `skep:bytes`: UTF-8, UTF-16, Latin-1 and searching. QuickJS itself has Base64 and
// hexadecimal.

#include "native.h"
#include "copies.h"

#define REPLACEMENT 0xfffd

static size_t ascii_length(const uint8_t *bytes, size_t length) {
  size_t at = 0;
  for (uint64_t word; at + sizeof word <= length; at += sizeof word) {
    memcpy(&word, bytes + at, sizeof word);
    if (word & 0x8080808080808080) break;
  }
  while (at < length && bytes[at] < 0x80) at++;
  return at;
}

// Returns the size of `string` in UTF-8, and writes it unless `bytes` is NULL.
static size_t write_utf8(JSValueConst string, uint8_t *bytes) {
  size_t length, size = 0;
  bool is_wide;
  const uint8_t *narrow = engine_characters(string, &length, &is_wide);
  const uint16_t *wide = (const void *)narrow;
  if (!is_wide) size = ascii_length(narrow, length);
  if (bytes) memcpy(bytes, narrow, size);
  for (size_t at = size; at < length; at++) {
    uint32_t point = is_wide ? wide[at] : narrow[at];
    if (point >> 11 == 0xd800 >> 11) {
      bool is_pair = point < 0xdc00 && at + 1 < length && wide[at + 1] >> 10 == 0xdc00 >> 10;
      point = is_pair ? 0x10000 + ((point & 0x3ff) << 10) + (wide[++at] & 0x3ff) : REPLACEMENT;
    }
    int more = (point >= 0x80) + (point >= 0x800) + (point >= 0x10000);
    if (bytes) {
      bytes[size] = more ? (0xff80 >> more) | point >> 6 * more : point;
      for (int next = 1; next <= more; next++)
        bytes[size + next] = 0x80 | (point >> 6 * (more - next) & 0x3f);
    }
    size += 1 + more;
  }
  return size;
}

uint8_t *encode_utf8(JSContext *ctx, JSValueConst text, size_t *length) {
  JSValue string = JS_ToString(ctx, text);
  if (JS_IsException(string)) return NULL;
  *length = write_utf8(string, NULL);
  uint8_t *bytes = allocate_data(ctx, *length + 1);
  if (bytes) write_utf8(string, bytes);
  JS_FreeValue(ctx, string);
  return bytes;
}

// The next character, or -1 for as many malformed bytes as the Encoding Standard replaces at once.
static int32_t read_point(const uint8_t *bytes, size_t length, size_t *at) {
  uint8_t first = bytes[(*at)++];
  if (first < 0x80) return first;
  if (first < 0xc2 || first > 0xf4) return -1;
  int more = 1 + (first >= 0xe0) + (first >= 0xf0);
  uint8_t low = first == 0xe0 ? 0xa0 : first == 0xf0 ? 0x90 : 0x80;
  uint8_t high = first == 0xed ? 0x9f : first == 0xf4 ? 0x8f : 0xbf;
  int32_t point = first & 0x3f >> more;
  for (; more--; low = 0x80, high = 0xbf) {
    if (*at == length || bytes[*at] < low || bytes[*at] > high) return -1;
    point = point << 6 | (bytes[(*at)++] & 0x3f);
  }
  return point;
}

static bool is_valid(const uint8_t *bytes, size_t length) {
  for (size_t at = 0; (at += ascii_length(bytes + at, length - at)) < length;) {
    if (read_point(bytes, length, &at) < 0) return false;
  }
  return true;
}

static JSValue decode_malformed(JSContext *ctx, const uint8_t *bytes, size_t length) {
  uint16_t *units = allocate_data(ctx, (uint64_t)length * sizeof *units);
  if (!units) return JS_EXCEPTION;
  size_t count = 0;
  for (size_t at = 0; at < length;) {
    int32_t point = read_point(bytes, length, &at);
    if (point >= 0x10000) units[count++] = 0xd800 | (point - 0x10000) >> 10;
    units[count++] = point < 0 ? REPLACEMENT : point >= 0x10000 ? 0xdc00 | (point & 0x3ff) : point;
  }
  JSValue text = JS_NewStringUTF16(ctx, units, count);
  js_free(ctx, units);
  return text;
}

FUNCTION(from_utf8) {
  size_t length;
  uint8_t *bytes = encode_utf8(ctx, argv[0], &length);
  return bytes ? adopt_bytes(ctx, bytes, length) : JS_EXCEPTION;
}

FUNCTION(utf8_length) {
  JSValue string = JS_ToString(ctx, argv[0]);
  if (JS_IsException(string)) return string;
  size_t size = write_utf8(string, NULL);
  JS_FreeValue(ctx, string);
  return JS_NewUint32(ctx, size);
}

// The part of an array between two numbers, as far as it exists. NULL after an exception.
static uint8_t *part_of(JSContext *ctx, JSValueConst *argv, size_t *length) {
  uint32_t start = 0, end = UINT32_MAX;
  if (JS_IsNumber(argv[1])) JS_ToUint32(ctx, &start, argv[1]);
  if (JS_IsNumber(argv[2])) JS_ToUint32(ctx, &end, argv[2]);
  uint8_t *bytes = JS_GetUint8Array(ctx, length, argv[0]);
  if (!bytes) return NULL;
  if (end > *length) end = *length;
  if (start > end) start = end;
  *length = end - start;
  return bytes + start;
}

// Copies from one part to another, and returns how many bytes fitted.
FUNCTION(copy_part) {
  size_t length, room;
  const uint8_t *source = part_of(ctx, argv, &length);
  uint8_t *target = source ? part_of(ctx, argv + 3, &room) : NULL;
  if (!target) return JS_EXCEPTION;
  if (length > room) length = room;
  memmove(target, source, length);
  return JS_NewUint32(ctx, length);
}

// Writes a text to a part, and returns its size. If it does not fit, returns -1 and writes nothing.
FUNCTION(put_utf8) {
  JSValue string = JS_ToString(ctx, argv[3]);
  if (JS_IsException(string)) return string;
  size_t room;
  uint8_t *bytes = part_of(ctx, argv, &room);
  int size = bytes && write_utf8(string, NULL) <= room ? (int)write_utf8(string, bytes) : -1;
  JS_FreeValue(ctx, string);
  return bytes ? JS_NewInt32(ctx, size) : JS_EXCEPTION;
}

FUNCTION(to_utf8) {
  size_t length;
  const uint8_t *bytes = part_of(ctx, argv, &length);
  if (!bytes) return JS_EXCEPTION;
  if (ascii_length(bytes, length) == length) return engine_new_latin1(ctx, bytes, length);
  if (is_valid(bytes, length)) return JS_NewStringLen(ctx, (const char *)bytes, length);
  return decode_malformed(ctx, bytes, length);
}

FUNCTION(is_utf8) {
  size_t length;
  const uint8_t *bytes = JS_GetUint8Array(ctx, &length, argv[0]);
  return bytes ? JS_NewBool(ctx, is_valid(bytes, length)) : JS_EXCEPTION;
}

FUNCTION(from_latin1) {
  JSValue string = JS_ToString(ctx, argv[0]);
  if (JS_IsException(string)) return string;
  size_t length;
  bool is_wide;
  const uint16_t *characters = engine_characters(string, &length, &is_wide);
  uint8_t *bytes = allocate_data(ctx, length + 1);
  uint16_t all = 0;
  if (bytes && !is_wide) memcpy(bytes, characters, length);
  for (size_t at = 0; bytes && is_wide && at < length; at++) {
    all |= characters[at];
    bytes[at] = characters[at];
  }
  JS_FreeValue(ctx, string);
  if (all <= 0xff) return bytes ? adopt_bytes(ctx, bytes, length) : JS_EXCEPTION;
  js_free(ctx, bytes);
  return JS_ThrowTypeError(ctx, "the text must have no character above U+00FF");
}

FUNCTION(to_latin1) {
  size_t length;
  const uint8_t *bytes = JS_GetUint8Array(ctx, &length, argv[0]);
  return bytes ? engine_new_latin1(ctx, bytes, length) : JS_EXCEPTION;
}

FUNCTION(from_utf16) {
  JSValue string = JS_ToString(ctx, argv[0]);
  if (JS_IsException(string)) return string;
  size_t length;
  bool is_wide;
  const uint8_t *characters = engine_characters(string, &length, &is_wide);
  uint16_t *units = allocate_data(ctx, (uint64_t)length * sizeof *units + 1);
  if (units && is_wide) memcpy(units, characters, length * sizeof *units);
  for (size_t at = 0; units && !is_wide && at < length; at++) units[at] = characters[at];
  JS_FreeValue(ctx, string);
  return units ? adopt_bytes(ctx, (uint8_t *)units, length * sizeof *units) : JS_EXCEPTION;
}

// WebAssembly needs no alignment.
FUNCTION(to_utf16) {
  size_t length;
  const void *bytes = JS_GetUint8Array(ctx, &length, argv[0]);
  return bytes ? JS_NewStringUTF16(ctx, bytes, length / 2) : JS_EXCEPTION;
}

FUNCTION(is_ascii) {
  size_t length;
  const uint8_t *bytes = JS_GetUint8Array(ctx, &length, argv[0]);
  return bytes ? JS_NewBool(ctx, ascii_length(bytes, length) == length) : JS_EXCEPTION;
}

// search(bytes, wanted, start) -> the index of the first occurrence from `start` on, or -1
FUNCTION(search) {
  size_t length, size;
  int start;
  if (JS_ToInt32(ctx, &start, argv[2])) return JS_EXCEPTION;
  const uint8_t *bytes = JS_GetUint8Array(ctx, &length, argv[0]);
  const uint8_t *wanted = bytes ? JS_GetUint8Array(ctx, &size, argv[1]) : NULL;
  if (!wanted) return JS_EXCEPTION;
  const uint8_t *found =
      (size_t)start <= length ? memmem(bytes + start, length - start, wanted, size) : NULL;
  return JS_NewInt32(ctx, found ? found - bytes : -1);
}

// Whether `node:http` accepts a text as a header's value.
FUNCTION(is_header_value) {
  JSValue string = JS_ToString(ctx, argv[0]);
  if (JS_IsException(string)) return string;
  size_t length, at = 0;
  bool is_wide;
  const uint8_t *narrow = engine_characters(string, &length, &is_wide);
  for (; at < length; at++) {
    uint16_t unit = is_wide ? ((const uint16_t *)narrow)[at] : narrow[at];
    if ((unit < ' ' && unit != '\t') || unit == 0x7f || unit > 0xff) break;
  }
  JS_FreeValue(ctx, string);
  return JS_NewBool(ctx, at == length);
}

static const JSCFunctionListEntry FUNCTIONS[] = {
    JS_CFUNC_DEF("isHeaderValue", 1, is_header_value),
    JS_CFUNC_DEF("copyPart", 6, copy_part),
    JS_CFUNC_DEF("putUtf8", 4, put_utf8),
    JS_CFUNC_DEF("fromLatin1", 1, from_latin1),
    JS_CFUNC_DEF("toLatin1", 1, to_latin1),
    JS_CFUNC_DEF("fromUtf16", 1, from_utf16),
    JS_CFUNC_DEF("toUtf16", 1, to_utf16),
    JS_CFUNC_DEF("isAscii", 1, is_ascii),
    JS_CFUNC_DEF("search", 3, search),
    JS_CFUNC_DEF("fromUtf8", 1, from_utf8),
    JS_CFUNC_DEF("toUtf8", 3, to_utf8),
    JS_CFUNC_DEF("isUtf8", 1, is_utf8),
    JS_CFUNC_DEF("utf8Length", 1, utf8_length),
};
NATIVE_MODULE("skep:bytes", FUNCTIONS)
