// Rejects most candidates for an RSA prime before Mbed TLS tests them (mbedtls.patch).
//
// A search spends nearly all its time on composites. This only ever rejects, so every prime of a key
// still passes Mbed TLS's rounds of Miller-Rabin. For a candidate that passes, no branch or address
// in the loops depends on its value.

#include "mbed.h"

#include <mbedtls/bignum.h>

#define DIVISOR_MAX 65536
// A prime of Mbed TLS's largest key has 4096 bits, and a digit at least 27.
#define DIGITS_MAX (4096 / 27 + 2)

// Digits leave room in 64 bits for the sum of a whole column of products, so no product needs a
// carry. WebAssembly has no instruction for one.
typedef struct {
  int count, bits;
  uint64_t mask, inverse, digits[DIGITS_MAX];
} Modulus;

// -1 / odd, modulo 2^32. Each step of Newton's method doubles the correct bits.
static uint32_t negative_inverse(uint32_t odd) {
  uint32_t inverse = odd;
  for (int step = 0; step < 4; step++) inverse *= 2 - odd * inverse;
  return -inverse;
}

// Montgomery's reduction gives the remainder times a power of two, without a division.
static bool is_divisible(const mbedtls_mpi *number, uint32_t odd) {
  uint32_t inverse = negative_inverse(odd);
  uint64_t rest = 0;
  for (size_t at = 0; at < number->n; at++) {
    rest += number->p[at];
    rest = (rest + (uint64_t)((uint32_t)rest * inverse) * odd) >> 32;
  }
  // It is at most `odd`.
  return (rest == 0) | (rest == odd);
}

static bool has_small_factor(const mbedtls_mpi *number) {
  // By half of each odd number.
  static uint8_t composites[DIVISOR_MAX / 16];
#define IS_COMPOSITE(odd) (composites[(odd) / 16] >> (odd) / 2 % 8 & 1)
  if (!IS_COMPOSITE(9)) {
    for (uint32_t odd = 3; odd * odd < DIVISOR_MAX; odd += 2)
      for (uint32_t it = odd * odd; it < DIVISOR_MAX; it += 2 * odd)
        composites[it / 16] |= 1 << it / 2 % 8;
  }
  // Beyond this, a divisor costs more than the powers that it saves.
  uint32_t end = 8 * number->n * number->n;
  for (uint32_t odd = 3; odd < end && odd < DIVISOR_MAX; odd += 2)
    if (!IS_COMPOSITE(odd) && is_divisible(number, odd)) return true;
  return false;
}

static void to_digits(uint64_t *digits, const mbedtls_mpi *number, const Modulus *modulus) {
  for (int at = 0; at < modulus->count; at++) {
    size_t start = at * modulus->bits, limb = start / 32;
    uint64_t low = limb < number->n ? number->p[limb] : 0;
    uint64_t high = limb + 1 < number->n ? number->p[limb + 1] : 0;
    digits[at] = (high << 32 | low) >> start % 32 & modulus->mask;
  }
}

// up[0] * down[0] + up[1] * down[-1] + ...
static inline __attribute__((always_inline)) uint64_t column(const uint64_t *up,
                                                             const uint64_t *down, int count) {
  uint64_t sum = 0;
  down++;
#define ADD_FOUR(at)                                                                               \
  up[at] * down[7 - at] + up[at + 1] * down[6 - at] + up[at + 2] * down[5 - at] +                  \
      up[at + 3] * down[4 - at]
#pragma nounroll
  for (; count >= 8; count -= 8, up += 8) down -= 8, sum += ADD_FOUR(0) + ADD_FOUR(4);
  if (count & 4) {
    down -= 4;
    sum += up[0] * down[3] + up[1] * down[2] + up[2] * down[1] + up[3] * down[0], up += 4;
  }
  if (count & 2) down -= 2, sum += up[0] * down[1] + up[1] * down[0], up += 2;
  return count & 1 ? sum + up[0] * down[-1] : sum;
}

// x = x * x * 2^bit, in Montgomery's form. It stays below twice the modulus.
static void square(uint64_t *x, int bit, const Modulus *modulus, uint64_t *factors) {
  const uint64_t *n = modulus->digits;
  int count = modulus->count;
  uint64_t sum = 0;
  for (int at = 0; at < 2 * count - 1; at++, sum >>= modulus->bits) {
    int first = at < count ? 0 : at - count + 1, end = at < count ? at : count;
    uint64_t middle = at % 2 ? 0 : x[at / 2] * x[at / 2];
    sum += (2 * column(x + first, x + at - first, (at + 1) / 2 - first) + middle) << bit;
    sum += column(factors + first, n + at - first, end - first);
    if (at < count) sum += (factors[at] = sum * modulus->inverse & modulus->mask) * n[0];
    else x[at - count] = sum & modulus->mask;
  }
  x[count - 1] = sum;
}

// Whether x = one or x = one + n.
static bool is_one(const uint64_t *x, const uint64_t *one, const Modulus *modulus) {
  uint64_t sum = 0, from_one = 0, from_sum = 0;
  for (int at = 0; at < modulus->count; at++, sum >>= modulus->bits) {
    sum += one[at] + modulus->digits[at];
    from_one |= x[at] ^ one[at];
    from_sum |= x[at] ^ (sum & modulus->mask);
  }
  return !from_one | !from_sum;
}

// Whether 2^(n - 1) = 1 modulo n, as for every odd prime. Without the memory for it, true.
static bool passes_fermat(const mbedtls_mpi *number) {
  struct {
    Modulus modulus;
    uint64_t one[DIGITS_MAX], x[DIGITS_MAX], factors[DIGITS_MAX];
  } secret;
  Modulus *modulus = &secret.modulus;
  int length = 32 * number->n;
  // A column has up to 3 * count products. Montgomery's radix must be at least 8 n.
  modulus->bits = length <= 2048 ? 28 : 27;
  modulus->count = (length + 3) / modulus->bits + 1;
  modulus->mask = (1u << modulus->bits) - 1;
  modulus->inverse = negative_inverse(number->p[0]);
  to_digits(modulus->digits, number, modulus);
  mbedtls_mpi radix;
  mbedtls_mpi_init(&radix);
  bool has_failed = mbedtls_mpi_set_bit(&radix, modulus->count * modulus->bits, 1) ||
                    mbedtls_mpi_mod_mpi(&radix, &radix, number);
  to_digits(secret.one, &radix, modulus);
  to_digits(secret.x, &radix, modulus);
  mbedtls_mpi_free(&radix);
  for (int at = length - 1; at >= 0; at--)
    square(secret.x, at ? number->p[at / 32] >> at % 32 & 1 : 0, modulus, secret.factors);
  bool passes = is_one(secret.x, secret.one, modulus);
  mbedtls_platform_zeroize(&secret, sizeof secret);
  return passes || has_failed;
}

// `number` is odd, and its highest limb is not zero.
bool may_be_prime(const mbedtls_mpi *number) {
  if (number->n < 256 / 32 || number->n > 4096 / 32) return true;
  return !has_small_factor(number) && passes_fermat(number);
}
