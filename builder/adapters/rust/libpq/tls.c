/* libpq's interface to a TLS library, on the node's session. No call waits, because libpq polls the socket itself. */

#include "postgres_fe.h"

#include "common/cryptohash.h"
#include "libpq-fe.h"
#include "libpq-int.h"

#include "session.h"

/* One TLS record. */
#define CHUNK_BYTES_MAX 16384
#define ALPN "postgresql"
#define FAIL(conn, ...) (libpq_append_conn_error(conn, __VA_ARGS__), errno = ECONNRESET, false)

struct tls {
  int32_t session;
  uint8_t state;
  OptionalFailure failure;
  PQExpBufferData plaintext, unsent;
  /* The size of a write that is encrypted but not sent. libpq repeats it. */
  size_t unreported;
};

static bool is(const char *option, const char *value) { return option && !pg_strcasecmp(option, value); }

static bool is_set(const char *option) { return option && *option; }

static List list_of(const PQExpBufferData *buffer) { return (List){buffer->data, buffer->len}; }

static void take(PQExpBuffer buffer, List bytes) {
  appendBinaryPQExpBuffer(buffer, bytes.data, bytes.size);
  release(bytes);
}

static void skip(PQExpBuffer buffer, size_t size) {
  buffer->len -= size;
  memmove(buffer->data, buffer->data + size, buffer->len);
}

static bool report(PGconn *conn, Failure failure) {
  return FAIL(conn, "SSL error: %.*s", (int)failure.message.size, failure.message.data);
}

/* Appends the file that an option names, or else that of `~/.postgresql`. Returns whether it exists.
   One that cannot be read is empty, which the node refuses. */
static bool read_file(const char *path, const char *name, PQExpBuffer content) {
  char usual[MAXPGPATH], bytes[1024];
  snprintf(usual, sizeof usual, "%s/.postgresql/%s", getenv("HOME") ?: "~", name);
  FILE *file = fopen(is_set(path) ? path : usual, "rb");
  if (!file) return errno != ENOENT && errno != ENOTDIR;
  for (size_t size; (size = fread(bytes, 1, sizeof bytes, file));) appendBinaryPQExpBuffer(content, bytes, size);
  fclose(file);
  return true;
}

/* On Linux, such a file would exist, and make every `sslmode` verify. */
static bool names_node_authorities(const char *path) {
  static const char *const FILES[] = {"/etc/ssl/certs/ca-certificates.crt", "/etc/ssl/cert.pem", "/etc/pki/tls/certs/ca-bundle.crt",
                                      "/etc/pki/tls/cert.pem", "/etc/ssl/ca-bundle.pem", "/usr/lib/ssl/cert.pem"};
  for (size_t at = 0; at < lengthof(FILES); at++)
    if (!strcmp(path, FILES[at])) return access(path, F_OK);
  return !strcmp(path, "system");
}

static bool choose_trust(PGconn *conn, Settings *settings, PQExpBuffer roots) {
  if (is_set(conn->sslcrl) || is_set(conn->sslcrldir) || read_file(NULL, "root.crl", roots))
    return FAIL(conn, "sslcrl, sslcrldir and root.crl are not supported on Skep; remove them");
  appendPQExpBufferStr(roots, "Trust: self-signed\n");
  if (conn->sslrootcert && names_node_authorities(conn->sslrootcert))
    settings->node_authorities = true;
  else if (read_file(conn->sslrootcert, "root.crt", roots))
    settings->authorities = (OptionalList){true, list_of(roots)};
  else if (conn->sslmode[0] == 'v')
    return FAIL(conn, "root certificate file \"%s\" does not exist; mount it as a secret, or trust the node's authorities with sslrootcert=system",
                is_set(conn->sslrootcert) ? conn->sslrootcert : "~/.postgresql/root.crt");
  else
    settings->verification = VERIFICATION_REPORTED;
  char *host = conn->connhost[conn->whichhost].host;
  if (is(conn->sslmode, "verify-full")) {
    if (!is_set(host)) return FAIL(conn, "host name must be specified for a verified SSL connection");
    settings->name_check = NAME_CHECK_COMMON_NAME;
  }
  if (is_set(host) && (settings->name_check || is(conn->sslsni, "1"))) settings->server_name = (OptionalList){true, {host, strlen(host)}};
  return true;
}

static bool choose_identity(PGconn *conn, Settings *settings, PQExpBuffer chain, PQExpBuffer key) {
  if (is(conn->sslcertmode, "require")) return FAIL(conn, "sslcertmode=require is not supported on Skep; remove it");
  if (is(conn->sslcertmode, "disable") || !read_file(conn->sslcert, "postgresql.crt", chain)) return true;
  const char *name = is_set(conn->sslkey) ? conn->sslkey : "~/.postgresql/postgresql.key";
  if (!read_file(conn->sslkey, "postgresql.key", key)) return FAIL(conn, "certificate present, but not private key file \"%s\"", name);
  if (strstr(key->data, "ENCRYPTED"))
    return FAIL(conn, "the encrypted private key \"%s\" is not supported on Skep; mount it unencrypted, as a secret", name);
  settings->identity = (typeof(settings->identity)){true, list_of(chain), list_of(key)};
  return true;
}

static void advance(struct tls *tls, const char *ciphertext, size_t size) {
  Progress progress;
  skep_tls_receive(tls->session, ciphertext, size, &progress);
  take(&tls->plaintext, progress.plaintext);
  take(&tls->unsent, progress.reply);
  tls->state = progress.state, tls->failure = progress.failure;
}

static bool start(PGconn *conn) {
  const char *highest = conn->ssl_max_protocol_version;
  if (is(highest, "TLSv1") || is(highest, "TLSv1.1"))
    return FAIL(conn, "ssl_max_protocol_version=%s is not supported on Skep; allow TLSv1.2", highest);
  if (is_set(conn->sslkeylogfile)) return FAIL(conn, "sslkeylogfile is not supported on Skep; remove it");
  List protocol = {ALPN, strlen(ALPN)};
  Settings settings = {
      .protocols = {(char *)&protocol, 1},
      .minimum_version = is(conn->ssl_min_protocol_version, "TLSv1.3") ? TLS_1_3 : TLS_1_2,
      .maximum_version = is(highest, "TLSv1.2") ? TLS_1_2 : TLS_1_3,
  };
  PQExpBufferData roots, chain, key;
  initPQExpBuffer(&roots), initPQExpBuffer(&chain), initPQExpBuffer(&key);
  Result result;
  bool is_valid = choose_trust(conn, &settings, &roots) && choose_identity(conn, &settings, &chain, &key);
  if (is_valid) skep_tls_start(&settings, &result);
  termPQExpBuffer(&roots), termPQExpBuffer(&chain), termPQExpBuffer(&key);
  if (!is_valid) return false;
  if (result.is_failure) return report(conn, result.failure), release(result.failure.message), false;
  if (!(conn->tls = calloc(1, sizeof *conn->tls))) return skep_tls_drop(result.session), FAIL(conn, "out of memory");
  conn->tls->session = result.session;
  initPQExpBuffer(&conn->tls->plaintext), initPQExpBuffer(&conn->tls->unsent);
  advance(conn->tls, "", 0);
  conn->ssl_in_use = conn->ssl_handshake_started = true;
  return true;
}

/* Returns whether nothing is left to send. libpq reports a failed write after the next read, which may have the reason. */
static bool flush(PGconn *conn) {
  for (PQExpBuffer unsent = &conn->tls->unsent; unsent->len;) {
    ssize_t size = pqsecure_raw_write(conn, unsent->data, unsent->len);
    if (size <= 0) return false;
    skip(unsent, size);
  }
  return true;
}

/* Returns 1 if something has arrived, 0 if nothing has, and -1 for an error. */
static int receive(PGconn *conn) {
  struct tls *tls = conn->tls;
  if (PQExpBufferDataBroken(tls->plaintext) || PQExpBufferDataBroken(tls->unsent)) return FAIL(conn, "out of memory") - 1;
  if (tls->failure.is_some) return report(conn, tls->failure.value) - 1;
  if (tls->state == STATE_CLOSED) return FAIL(conn, "SSL connection has been closed unexpectedly") - 1;
  char bytes[CHUNK_BYTES_MAX];
  ssize_t size = pqsecure_raw_read(conn, bytes, sizeof bytes);
  if (size < 0) return errno == EAGAIN || errno == EINTR ? 0 : -1;
  if (size == 0) return FAIL(conn, "SSL SYSCALL error: EOF detected") - 1;
  advance(tls, bytes, size);
  flush(conn);
  return 1;
}

/* Returns the server's certificate once the handshake is complete. */
static List describe(PGconn *conn, bool *has_protocol) {
  Details details;
  skep_tls_details(conn->tls->session, &details);
  if (!details.is_some) return (List){0};
  List *chain = (List *)details.certificates.data, first = details.certificates.size ? chain[0] : (List){0};
  for (size_t at = 1; at < details.certificates.size; at++) release(chain[at]);
  release(details.certificates), release(details.cipher), release(details.standard_cipher);
  if ((*has_protocol = details.protocol.is_some)) release(details.protocol.value);
  if (details.distrust.is_some) release(details.distrust.value.message);
  return first;
}

PostgresPollingStatusType pgtls_open_client(PGconn *conn) {
  /* With `sslmode=prefer`, a setting that Skep refuses must not lead to a connection without TLS. */
  if (!conn->tls && !start(conn)) return conn->allowed_enc_methods &= ~ENC_PLAINTEXT, PGRES_POLLING_FAILED;
  for (int status = 1; status >= 0; status = receive(conn)) {
    if (!flush(conn)) return PGRES_POLLING_WRITING;
    if (status == 0) return PGRES_POLLING_READING;
    if (conn->tls->state == STATE_HANDSHAKING || conn->tls->failure.is_some) continue;
    bool has_protocol = false;
    release(describe(conn, &has_protocol));
    if (has_protocol || !is(conn->sslnegotiation, "direct")) return PGRES_POLLING_OK;
    libpq_append_conn_error(conn, "direct SSL connection was established without ALPN protocol negotiation extension");
    break;
  }
  pgtls_close(conn);
  return PGRES_POLLING_FAILED;
}

void pgtls_close(PGconn *conn) {
  struct tls *tls = conn->tls;
  if (!tls) return;
  List last;
  skep_tls_close(tls->session, &last);
  take(&tls->unsent, last);
  /* A failure must not count against the next attempt to connect. */
  send(conn->sock, tls->unsent.data, tls->unsent.len, MSG_NOSIGNAL);
  skep_tls_drop(tls->session);
  if (tls->failure.is_some) release(tls->failure.value.message);
  termPQExpBuffer(&tls->plaintext), termPQExpBuffer(&tls->unsent);
  free(tls);
  conn->tls = NULL;
  conn->ssl_in_use = conn->ssl_handshake_started = false;
}

ssize_t pgtls_read(PGconn *conn, void *buffer, size_t size) {
  PQExpBuffer plaintext = &conn->tls->plaintext;
  while (!plaintext->len) {
    int status = receive(conn);
    if (status <= 0) return status;
  }
  size = Min(size, plaintext->len);
  memcpy(buffer, plaintext->data, size);
  skip(plaintext, size);
  return size;
}

ssize_t pgtls_bytes_pending(PGconn *conn) { return conn->tls->plaintext.len; }

ssize_t pgtls_write(PGconn *conn, const void *buffer, size_t size) {
  struct tls *tls = conn->tls;
  if (!tls->unreported) {
    Result result;
    size = Min(size, CHUNK_BYTES_MAX);
    skep_tls_send(tls->session, buffer, size, &result);
    if (result.is_failure) return report(conn, result.failure), release(result.failure.message), -1;
    take(&tls->unsent, result.bytes);
    if (PQExpBufferDataBroken(tls->unsent)) return FAIL(conn, "out of memory") - 1;
    tls->unreported = size;
  }
  if (!flush(conn)) return 0;
  size = tls->unreported, tls->unreported = 0;
  return size;
}

/* The content of the first element in DER. */
static List content(List der) {
  const uint8_t *bytes = (const uint8_t *)der.data;
  if (der.size < 2) return (List){der.data, 0};
  size_t start = Min(der.size, 2 + (bytes[1] > 127 ? bytes[1] & 127 : 0)), size = bytes[1] > 127 ? 0 : bytes[1];
  for (size_t at = 2; at < start; at++) size = size << 8 | bytes[at];
  return (List){der.data + start, Min(size, der.size - start)};
}

#define RSA "\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01"
#define ECDSA "\x06\x08\x2a\x86\x48\xce\x3d\x04\x03"
#define SHA2 "\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02"
/* The object identifiers of signature algorithms. RFC 5929 replaces MD5 and SHA-1. */
static const struct {
  pg_cryptohash_type type;
  size_t size;
  const char *identifiers[7];
} HASHES[] = {
    {PG_SHA224, 28, {RSA "\x0e", ECDSA "\x01", SHA2 "\x04"}},
    {PG_SHA256, 32, {RSA "\x04", RSA "\x05", RSA "\x0b", "\x06\x07\x2a\x86\x48\xce\x3d\x04\x01", ECDSA "\x02", SHA2 "\x01"}},
    {PG_SHA384, 48, {RSA "\x0c", ECDSA "\x03", SHA2 "\x02"}},
    {PG_SHA512, 64, {RSA "\x0d", ECDSA "\x04", SHA2 "\x03"}},
};

static char *hash(pg_cryptohash_type type, size_t size, List bytes) {
  pg_cryptohash_ctx *context = pg_cryptohash_create(type);
  uint8 *digest = malloc(size);
  if (!digest || pg_cryptohash_init(context) || pg_cryptohash_update(context, (uint8 *)bytes.data, bytes.size) ||
      pg_cryptohash_final(context, digest, size))
    free(digest), digest = NULL;
  pg_cryptohash_free(context);
  return (char *)digest;
}

/* For SCRAM's channel binding. */
char *pgtls_get_peer_certificate_hash(PGconn *conn, size_t *size) {
  bool has_protocol;
  List certificate = describe(conn, &has_protocol), parts = content(certificate), signed_part = content(parts);
  char *next = signed_part.data + signed_part.size, *digest = NULL;
  List algorithm = content((List){next, parts.data + parts.size - next});
  for (size_t at = 0; at < lengthof(HASHES); at++)
    for (const char *const *identifier = HASHES[at].identifiers; *identifier && !digest; identifier++)
      if (memmem(algorithm.data, algorithm.size, *identifier, strlen(*identifier)))
        digest = hash(HASHES[at].type, *size = HASHES[at].size, certificate);
  release(certificate);
  if (!digest) libpq_append_conn_error(conn, "could not find the digest of the server's certificate; set channel_binding=disable");
  return digest;
}
