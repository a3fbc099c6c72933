#!/bin/sh
# Compiles PostgreSQL's libpq into the working directory. Cargo downloads it, as the crate pq-src.
set -eu
here=${0%/*}
printf '%s\n' "package = { name = 'download', version = '0.0.0' }" "lib.path = 'none.rs'" \
  "dependencies.pq-src = { version = '=0.3.15', default-features = false }" '[workspace]' >Cargo.toml
"${CARGO:-cargo}" vendor --quiet --respect-source-config >/dev/null
if ! grep -q 08d29f57f03d6de963083c65bbe24f94353f6046bb206b0a1df4adbe1e4aeb8d Cargo.lock; then
  echo "pq-src 0.3.15 has another checksum than on crates.io" >&2
  exit 1
fi
source=vendor/pq-src/source/src

# The version is fixed, so each edit applies.
edit() {
  sed "$2" "$1" >edited
  mv edited "$1"
}
edit vendor/pq-src/additional_include/pg_config.h '/define PG_INT128_TYPE/d
  s/\(SIZEOF_LONG\) 8/\1 4/; s/\(SIZEOF_SIZE_T\) 8/\1 4/; s/\(SIZEOF_VOID_P\) 8/\1 4/'
edit $source/interfaces/libpq/libpq-int.h 's/ssl_in_use;/& struct tls *tls;/'
edit $source/port/timingsafe_bcmp.c 's/#ifdef USE_SSL/#if 0/'
# WASI's `sockaddr_storage` has no room for such an address.
edit $source/interfaces/libpq/fe-connect.c \
  's/hint.ai_family = AF_UNIX;/libpq_append_conn_error(conn, "Unix sockets are not supported on Skep; name the host"); goto keep_going;/'
# It is only part of a seed.
edit $source/interfaces/libpq/fe-connect.c 's/getpid()/1/'
# In the C library of Rust 1.95, this `fcntl` fails on a socket.
edit $source/port/noblock.c 's/#if !defined(WIN32)/#if 0/; s/ioctlsocket(/ioctl(/; s/<fcntl.h>/<sys\/ioctl.h>/'
: >pg_config_os.h

compile() {
  directory=$1
  shift
  for name; do
    "$here/../cc.sh" -c -Os -w -fwrapv -fno-strict-aliasing "-include$here/wasi.h" -I. -Ivendor/pq-src/additional_include \
      -I$source/include -I$source/port -I$source/interfaces/libpq -DFRONTEND -DUSE_SSL -DJSONAPI_USE_PQEXPBUFFER \
      '-DPG_VERSION="19.0"' -DPG_VERSION_NUM=190000 '-DPG_MAJORVERSION="19"' -DSTRERROR_R_INT -DSIZEOF_INTMAX_T=8 \
      -DSIZEOF_LONG_LONG=8 -DNDEBUG -D_GNU_SOURCE -D__wasilibc_use_wasip2 -D_WASI_EMULATED_SIGNAL -D__wasm_exception_handling__ \
      "$directory/$name.c"
  done
}
compile $source/interfaces/libpq fe-auth fe-auth-oauth fe-auth-scram fe-cancel fe-connect fe-exec fe-lobj fe-misc \
  fe-protocol3 fe-secure fe-trace libpq-events pqexpbuffer
compile $source/common base64 cryptohash encnames hmac ip jsonapi link-canary md5 md5_common pg_prng saslprep \
  scram-common sha1 sha2 string unicode_norm wchar
compile $source/port chklocale explicit_bzero inet_net_ntop noblock pg_bitutils pgstrcasecmp snprintf strerror timingsafe_bcmp
compile "$here" tls wasi
"$here/../ar.sh" rcs libpq.a ./*.o
rm -r vendor Cargo.* ./*.[ho]
