/* `skep:tls/client@0.1.0` in the canonical ABI. A result's lists belong to the caller. */

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

typedef struct {
  char *data;
  size_t size;
} List;

typedef struct {
  bool is_some;
  List value;
} OptionalList;

enum { TLS_1_2, TLS_1_3 };
enum { VERIFICATION_REQUIRED, VERIFICATION_REPORTED };
enum { NAME_CHECK_OFF, NAME_CHECK_ALTERNATIVE_NAMES, NAME_CHECK_COMMON_NAME };
enum { STATE_HANDSHAKING, STATE_OPEN, STATE_CLOSED };

typedef struct {
  OptionalList server_name;
  bool node_authorities;
  OptionalList authorities;
  uint8_t verification, name_check;
  struct {
    bool is_some;
    List chain, key;
  } identity;
  List protocols;
  uint8_t minimum_version, maximum_version;
  OptionalList ciphers;
} Settings;

typedef struct {
  uint8_t kind;
  List message;
  uint8_t has_alert, alert;
} Failure;

typedef struct {
  bool is_some;
  Failure value;
} OptionalFailure;

typedef struct {
  bool is_failure;
  union {
    int32_t session;
    List bytes;
    Failure failure;
  };
} Result;

typedef struct {
  List plaintext, reply;
  uint8_t state;
  OptionalFailure failure;
} Progress;

typedef struct {
  bool is_some;
  struct {
    uint8_t version;
    List cipher, standard_cipher;
    OptionalList protocol;
    List certificates;
    OptionalFailure distrust;
  };
} Details;

#define IMPORT(name) __attribute__((import_module("skep:tls/client@0.1.0"), import_name(name)))
IMPORT("[static]session.start") void skep_tls_start(const Settings *settings, Result *result);
IMPORT("[method]session.receive") void skep_tls_receive(int32_t session, const void *data, size_t size, Progress *progress);
IMPORT("[method]session.send") void skep_tls_send(int32_t session, const void *data, size_t size, Result *result);
IMPORT("[method]session.close") void skep_tls_close(int32_t session, List *ciphertext);
IMPORT("[method]session.details") void skep_tls_details(int32_t session, Details *details);
IMPORT("[resource-drop]session") void skep_tls_drop(int32_t session);

/* Like wasi-libc's own bindings, this relies on `cabi_realloc` using `malloc`. An empty list has no memory. */
static inline void release(List list) {
  if (list.size) free(list.data);
}
