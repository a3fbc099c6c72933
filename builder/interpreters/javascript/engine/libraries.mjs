// The C libraries behind the native modules, and their settings.

import fs from "node:fs";

import { compile, crate } from "./toolchain.mjs";

// `cargo xtask audit` reads these versions.
const MBED_TLS = {
  name: "mbedtls-rs-sys",
  version: "0.4.0",
  sha256: "5586017fce4c3567499b09f109eab0408578f0f36d24decf7d946450f5087c0e",
  directory: "mbedtls",
  patch: "engine/mbedtls.patch",
};
const SQLITE = {
  name: "libsqlite3-sys",
  version: "0.41.0",
  sha256: "7afda52a0fe64b054cb7027592478e1121f85e3a81cb767e9920eeb4578572aa",
  directory: "sqlite3",
};
const ZLIB = {
  name: "libz-sys",
  version: "1.1.33",
  sha256: "fee3f59f4321dab0c78d828942e7aa09d0bd8ad6e78a501977e6bf3d02938045",
  directory: "src/zlib",
};
const BROTLI = {
  name: "compu-brotli-sys",
  version: "1.2.1",
  sha256: "8e5441340e35589c9723079f484dd22c1d76956c11bded050db8bebc9eab4895",
  directory: "brotli/c",
};
const ZSTD = {
  name: "zstd-sys",
  version: "2.2.1+zstd.1.6.0",
  sha256: "f2942abde77c8e89708627091e1001f664c8f50e4979ca99d0d30a4ee5f40127",
  directory: "zstd/lib",
};

/** @param {string} text */
const words = (text) => text.trim().split(/\s+/);
/** @param {string} prefix @param {string} names */
const defines = (prefix, names) => words(names).map((name) => `-D${prefix}${name}`);

/** A standard header stands in for the default settings, which turn on all of TLS. */
const MBED_TLS_SETTINGS = defines(
  "MBEDTLS_",
  `CONFIG_FILE=<stddef.h> AES_C AES_ROM_TABLES ASN1_PARSE_C ASN1_WRITE_C BASE64_C BIGNUM_C CHACHA20_C
   CHACHAPOLY_C CIPHER_C CIPHER_MODE_CBC CIPHER_MODE_CFB CIPHER_MODE_CTR CIPHER_MODE_OFB
   CIPHER_MODE_WITH_PADDING CIPHER_PADDING_PKCS7 DES_C ECDH_C ECDSA_C ECP_C ECP_DP_SECP256K1_ENABLED
   ECP_DP_SECP256R1_ENABLED ECP_DP_SECP384R1_ENABLED ECP_DP_SECP521R1_ENABLED ECP_NIST_OPTIM ERROR_C
   GCM_C GENPRIME HKDF_C MD5_C MD_C NIST_KW_C OID_C PEM_PARSE_C PKCS1_V15 PKCS1_V21 PKCS5_C PK_C
   PK_PARSE_C PK_PARSE_EC_COMPRESSED PK_WRITE_C POLY1305_C RIPEMD160_C RSA_C RSA_GEN_KEY_MIN_BITS=512
   SHA1_C SHA224_C SHA256_C SHA384_C SHA3_C SHA512_C MPI_WINDOW_SIZE=5`,
);
const MBED_TLS_ARITHMETIC = words("aes bignum bignum_core chacha20 ecp_curves gcm poly1305");
const MBED_TLS_REST = words(
  `asn1parse asn1write base64 chachapoly cipher cipher_wrap constant_time des ecdh ecdsa ecp error hkdf
   md md5 nist_kw oid pem pk pk_ecc pk_wrap pkcs5 pkparse pkwrite platform_util ripemd160 rsa
   rsa_alt_helpers sha1 sha256 sha3 sha512`,
);

/** The features that Node.js and better-sqlite3 have in common. sqlite.c has `sqlite_local_time`. */
const SQLITE_SETTINGS = [
  ...defines(
    "SQLITE_",
    `DEFAULT_FOREIGN_KEYS=1 DEFAULT_MEMSTATUS=0 DQS=0 ENABLE_COLUMN_METADATA ENABLE_FTS3
     ENABLE_FTS3_PARENTHESIS ENABLE_FTS5 ENABLE_MATH_FUNCTIONS ENABLE_RTREE OMIT_DEPRECATED
     OMIT_LOAD_EXTENSION OMIT_SHARED_CACHE TEMP_STORE=3 THREADSAFE=0 USE_URI=1`,
  ),
  ...defines("", "HAVE_LOCALTIME_R HAVE_USLEEP localtime_r=sqlite_local_time"),
];

/** The higher levels then use the search of the lower ones, which takes a third of the code. */
const ZSTD_SETTINGS = defines(
  "ZSTD_",
  `NO_INLINE NO_TRACE FORCE_DECOMPRESS_SEQUENCES_SHORT
   ${words("GREEDY LAZY LAZY2 BTLAZY2 BTOPT BTULTRA")
     .map((it) => `EXCLUDE_${it}_BLOCK_COMPRESSOR`)
     .join(" ")}`,
);

/** @param {string} directory @param {string} parts its subdirectories */
const sourcesIn = (directory, parts) =>
  words(parts)
    .flatMap((part) =>
      fs.readdirSync(`${directory}/${part}`).map((it) => `${directory}/${part}/${it}`),
    )
    .filter((file) => file.endsWith(".c"))
    .sort();

/** Every node compiles the engine, so only the inner loops are optimised for speed. */
const SMALL = "-Os";

/** Returns the objects, and the flags for the files that include the libraries' headers. */
export function buildLibraries() {
  const [mbed, sqlite, zlib, brotli, zstd] = [MBED_TLS, SQLITE, ZLIB, BROTLI, ZSTD].map(crate);
  const mbedFlags = ["-isystem", `${mbed}/include`, ...MBED_TLS_SETTINGS];
  const brotliFlags = ["-isystem", `${brotli}/include`];
  const objects = [
    compile(`${sqlite}/sqlite3.c`, [SMALL, ...SQLITE_SETTINGS]),
    ...MBED_TLS_ARITHMETIC.map((name) => compile(`${mbed}/library/${name}.c`, mbedFlags)),
    ...MBED_TLS_REST.map((name) => compile(`${mbed}/library/${name}.c`, [SMALL, ...mbedFlags])),
    ...words("adler32 crc32 deflate inffast inflate inftrees trees zutil").map((name) =>
      compile(`${zlib}/${name}.c`),
    ),
    ...sourcesIn(brotli, "common dec enc").map((file) => compile(file, [SMALL, ...brotliFlags])),
    ...sourcesIn(zstd, "common compress decompress").map((file) =>
      compile(file, [SMALL, ...ZSTD_SETTINGS]),
    ),
  ];
  const others = [sqlite, zlib, zstd].flatMap((it) => ["-isystem", it]);
  return { objects, flags: [...mbedFlags, ...brotliFlags, ...others] };
}
