// QuickJS's regular expressions, with two more opcodes that read ASCII in a tight loop.
//
// `scan` begins a pattern, and skips the positions at which no match can start. `span` begins a
// greedy repetition of one character. It needs two entries on the stack for any length.

#include "libregexp.h"
#include "patterns.h"

#include <string.h>

// Bounds the work and the recursion of `add_first`. A pattern beyond them is tried everywhere.
#define STEPS_MAX 1024
#define DEPTH_MAX 16
#define JUMP_BYTES 5

// The operand of both opcodes. It has no alignment.
typedef struct {
  uint8_t ascii[128 / 8];
  // Whether it may have any other character.
  bool has_others;
} CharSet;

static inline bool may_have(const CharSet *set, uint32_t c) {
  return c < 128 ? set->ascii[c / 8] >> c % 8 & 1 : set->has_others;
}

static const uint8_t *skip_run(const CharSet *set, bool is_member, const uint8_t *at,
                               const uint8_t *end, bool is_wide);
static bool emit_span(void *parser, int atom, bool is_optional);
static void add_scan(void *parser);

#pragma clang diagnostic push
#pragma clang diagnostic ignored "-Wsign-compare"
#pragma clang diagnostic ignored "-Wunused"
#pragma clang diagnostic ignored "-Wunused-parameter"
#include "libregexp.c"
#pragma clang diagnostic pop

// Skips the characters that are certainly in the set, or those that are certainly not.
static no_inline const uint8_t *skip_run(const CharSet *set, bool is_member, const uint8_t *at,
                                         const uint8_t *end, bool is_wide) {
  bool skips_others = !is_member && !set->has_others;
  for (; at < end; at += 1 + is_wide) {
    uint32_t c = is_wide ? *(const uint16_t *)at : *at;
    if (c < 128 ? may_have(set, c) != is_member : !skips_others) break;
  }
  return at;
}

static void add_range(CharSet *set, uint32_t low, uint32_t high) {
  for (uint32_t c = low; c <= high && c < 128; c++) set->ascii[c / 8] |= 1 << c % 8;
  set->has_others |= high >= 128;
}

// Turns a set of canonical characters into that of the characters which have those forms.
static void add_other_case(CharSet *set, bool is_unicode) {
  for (uint32_t c = 'A'; c <= 'Z'; c++) {
    uint32_t other = is_unicode ? c : c + 32;
    set->ascii[other / 8] &= ~(1 << other % 8);
    if (may_have(set, other ^ 32)) add_range(set, other, other);
  }
  set->has_others = true;
}

// Fills an empty set with what an instruction accepts, if it reads exactly one character. Returns
// the instruction's size, or else 0.
static int read_atom(CharSet *set, const uint8_t *code, bool is_unicode) {
  int size = reopcode_info[*code].size;
  // clang-format off
  switch (*code) {
  case REOP_char: case REOP_char_i: add_range(set, get_u16(code + 1), get_u16(code + 1)); break;
  case REOP_char32: case REOP_char32_i: add_range(set, get_u32(code + 1), get_u32(code + 1)); break;
  case REOP_range: case REOP_range_i:
    for (int left = get_u16(code + 1); left--; size += 4)
      add_range(set, get_u16(code + size), get_u16(code + size + 2));
    break;
  case REOP_range32: case REOP_range32_i:
    for (int left = get_u16(code + 1); left--; size += 8)
      add_range(set, get_u32(code + size), get_u32(code + size + 4));
    break;
  case REOP_dot: case REOP_any: case REOP_space: case REOP_not_space:
    for (uint32_t c = 0; c < 128; c++) {
      bool is_accepted = *code == REOP_dot ? !is_line_terminator(c)
                       : *code == REOP_any || !lre_is_space(c) == (*code == REOP_not_space);
      if (is_accepted) add_range(set, c, c);
    }
    set->has_others = true;
    break;
  default: return 0;
  }
  // clang-format on
  if (*code == REOP_char_i || *code == REOP_char32_i || *code == REOP_range_i ||
      *code == REOP_range32_i)
    add_other_case(set, is_unicode);
  return size;
}

// Compiles `x*` or `x+`, if the code from `atom` on reads one character. The ordinary loop follows
// `span`, and takes the characters beyond ASCII.
static bool emit_span(void *parser, int atom, bool is_optional) {
  REParseState *s = parser;
  DynBuf *code = &s->byte_code;
  CharSet set = {0};
  int size = code->size - atom;
  if (!size || dbuf_error(code) || read_atom(&set, code->buf + atom, s->is_unicode) != size)
    return false;
  int start = is_optional ? atom : atom + size, head = 1 + sizeof set + JUMP_BYTES;
  if (dbuf_claim(code, head + size)) return false;
  memmove(code->buf + start + head, code->buf + atom, size);
  code->size = start;
  re_emit_op(s, REOP_span);
  dbuf_put(code, (const uint8_t *)&set, sizeof set);
  re_emit_op_u32(s, REOP_split_next_first, size + JUMP_BYTES);
  code->size += size;
  re_emit_goto(s, REOP_goto, start);
  return true;
}

typedef struct {
  CharSet first;
  bool is_unicode;
  // Whether a path reads its first character without asserting the start of the text.
  bool is_free;
  int steps;
} Analysis;

// Adds the first character of each path from `code` that is not anchored. Returns false if a path
// may read none.
static bool add_first(Analysis *found, const uint8_t *code, int depth) {
  while (++found->steps < STEPS_MAX && depth < DEPTH_MAX) {
    const uint8_t *next = code + reopcode_info[*code].size;
    CharSet set = {0};
    if (read_atom(&set, code, found->is_unicode)) {
      for (size_t at = 0; at < sizeof set.ascii; at++) found->first.ascii[at] |= set.ascii[at];
      found->first.has_others |= set.has_others;
      return found->is_free = true;
    }
    // clang-format off
    switch (*code) {
    case REOP_line_start: return true;
    case REOP_split_goto_first: case REOP_split_next_first:
      if (!add_first(found, next + (int32_t)get_u32(code + 1), depth + 1)) return false;
      break;
    // An assertion can only reject more, so it is skipped.
    case REOP_goto: case REOP_lookahead: case REOP_negative_lookahead:
      next += (int32_t)get_u32(code + 1);
      break;
    case REOP_line_start_m: case REOP_line_end: case REOP_line_end_m:
    case REOP_word_boundary ... REOP_not_word_boundary_i:
    case REOP_save_start: case REOP_save_end: case REOP_save_reset:
    case REOP_set_i32: case REOP_set_char_pos: case REOP_check_advance: case REOP_span:
      break;
    default: return false;
    }
    // clang-format on
    code = next;
  }
  return false;
}

// A pattern that is not sticky begins with a loop over the positions: `split`, `any` and `goto`.
// This removes it if the pattern is anchored, and otherwise adds `scan` to it. A sticky pattern gets
// `scan` for `pattern_next_start`.
static void add_scan(void *parser) {
  REParseState *s = parser;
  int loop = s->re_flags & LRE_FLAG_STICKY ? 0 : 2 * JUMP_BYTES + 1;
  int size = reopcode_info[REOP_scan].size;
  Analysis found = {.is_unicode = s->is_unicode};
  if (!add_first(&found, s->byte_code.buf + RE_HEADER_LEN + loop, 0)) return;
  if (loop && !found.is_free) {
    s->byte_code.buf[RE_HEADER_LEN] = REOP_goto;
    return;
  }
  if (dbuf_insert(&s->byte_code, RE_HEADER_LEN, size)) return;
  uint8_t *code = s->byte_code.buf + RE_HEADER_LEN;
  code[0] = REOP_scan;
  code[1] = loop != 0;
  memcpy(code + 2, &found.first, sizeof found.first);
  if (loop) put_u32(code + size + loop - 4, -(size + loop));
}

int pattern_next_start(const uint8_t *bytecode, const uint8_t *text, int from, int length,
                       bool is_wide) {
  const uint8_t *code = bytecode + RE_HEADER_LEN;
  if (*code != REOP_scan || from == 0) return from;
  const uint8_t *start = text + (from << is_wide), *end = text + (length << is_wide);
  return (skip_run((const CharSet *)(code + 2), false, start, end, is_wide) - text) >> is_wide;
}
