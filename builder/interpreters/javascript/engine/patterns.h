// What patterns.c adds to QuickJS's regular expressions.

#pragma once

#include <stdbool.h>
#include <stdint.h>

// The first index from `from` at which a match may start, or else `length`.
int pattern_next_start(const uint8_t *bytecode, const uint8_t *text, int from, int length,
                       bool is_wide);
