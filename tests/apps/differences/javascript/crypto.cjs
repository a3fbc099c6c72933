// Probes of cryptography. Fixed keys give the same bytes on both sides.

const crypto = require("node:crypto");
const { text } = require("node:stream/consumers");
const util = require("node:util");

const { subtle, constants } = crypto;
const CURVES = ["prime256v1", "secp256k1", "secp384r1", "secp521r1"];
const MESSAGE = Buffer.from("a message that is longer than two blocks");

const bytes = (length, value = 7) => Buffer.alloc(length, value);
const brief = (data) => crypto.createHash("sha1").update(Buffer.from(data)).digest("base64");
const outcomes = (...all) =>
  Promise.all(
    all.map((it) =>
      Promise.resolve()
        .then(it)
        .catch((error) => `${error.name} ${error.code ?? ""}`),
    ),
  );

function ecKey(name) {
  const ecdh = crypto.createECDH(name);
  const size = { secp384r1: 48, secp521r1: 66 }[name] ?? 32;
  ecdh.setPrivateKey(bytes(size, 1));
  const point = ecdh.getPublicKey();
  const [x, y, d] = [point.subarray(1, -size), point.subarray(-size), bytes(size, 1)].map((it) =>
    it.toString("base64url"),
  );
  const crv = { prime256v1: "P-256", secp384r1: "P-384", secp521r1: "P-521" }[name] ?? name;
  return crypto.createPrivateKey({ key: { kty: "EC", crv, x, y, d }, format: "jwk" });
}

function curve25519Key(id) {
  const key = Buffer.concat([Buffer.from(`302e020100300506032b65${id}04220420`, "hex"), bytes(32)]);
  return crypto.createPrivateKey({ key, format: "der", type: "pkcs8" });
}

let rsaPair;
const rsa = () => (rsaPair ??= crypto.generateKeyPairSync("rsa", { modulusLength: 1024 }));
const fixedKeys = () => [...CURVES.map(ecKey), curve25519Key("70"), curve25519Key("6e")];

function throughCipher(name, [keyLength, ivLength], tamper = (data) => data) {
  const args = [name, bytes(keyLength), ivLength ? bytes(ivLength, 0xa6) : null];
  const [cipher, decipher] = [crypto.createCipheriv(...args), crypto.createDecipheriv(...args)];
  const hasTag = /gcm|poly/.test(name);
  if (hasTag) for (const it of [cipher, decipher]) it.setAAD(bytes(5));
  const inParts = (it, data) =>
    (/wrap/.test(name) ? [data] : [data.subarray(0, 3), data.subarray(3)]).map((part) =>
      it.update(part),
    );
  const sealed = Buffer.concat([...inParts(cipher, MESSAGE), cipher.final()]);
  if (hasTag) decipher.setAuthTag(cipher.getAuthTag());
  const opened = Buffer.concat([...inParts(decipher, tamper(sealed)), decipher.final()]);
  return [brief(sealed), hasTag && cipher.getAuthTag().toString("hex"), opened.equals(MESSAGE)];
}
const flipped = (data) => data.map((byte, at) => (at === data.length - 1 ? byte ^ 1 : byte));

/** Operands with every bit set have the longest carries. @param {number} length in bytes */
function raisesLikeBigInt(length) {
  const [n, data] = [0xfd, 0xfb].map((last) => Buffer.alloc(length, 0xff).fill(last, length - 1));
  const key = { kty: "RSA", n: n.toString("base64url"), e: "AQAB" };
  const padding = crypto.constants.RSA_NO_PADDING;
  const number = (it) => BigInt(`0x${it.toString("hex")}`);
  let power = number(data);
  for (let round = 0; round < 16; round++) power = power ** 2n % number(n);
  const result = crypto.publicEncrypt({ key, format: "jwk", padding }, data);
  return number(result) === (power * number(data)) % number(n);
}

module.exports = {
  "RSA's arithmetic": () => [64, 65, 92, 128, 256, 260].map(raisesLikeBigInt),
  "a key's text in each role"() {
    const text = rsa().privateKey.export({ type: "pkcs8", format: "pem" });
    const readers = [crypto.createPublicKey, crypto.createPrivateKey];
    const types = [...readers, ...readers].map((read) => read(text).type);
    const data = Buffer.from(text);
    crypto.createPrivateKey(data);
    try {
      return crypto.createPrivateKey(data.fill(0));
    } catch {
      return types;
    }
  },
  "further hashes": () =>
    ["sha3-256", "sha512-256", "blake2b512", "blake2s256", "ripemd160", "RSA-SHA384"].map(
      (name) => [
        brief(crypto.createHash(name).update("a").copy().update(bytes(300)).digest()),
        brief(crypto.createHmac(name, bytes(200)).update("a").digest()),
      ],
    ),
  SHAKE: () => crypto.createHash("shake256", { outputLength: 5 }).update("a").digest("hex"),
  "a hash and a cipher as streams": () =>
    Promise.all(
      [crypto.createHash("md5"), crypto.createCipheriv("aes-128-cbc", bytes(16), bytes(16))].map(
        (it) => text(it.end("a").setEncoding("hex")),
      ),
    ),
  ciphers: () =>
    Object.entries({
      "aes-256-cbc": [32, 16],
      "aes-128-ecb": [16, 0],
      "aes-192-ctr": [24, 16],
      "aes-128-cfb": [16, 16],
      "aes-128-ofb": [16, 16],
      "aes-256-gcm": [32, 12],
      "aes-128-gcm": [16, 32],
      "aes128-wrap": [16, 8],
      "chacha20-poly1305": [32, 12],
      "des-ede3-cbc": [24, 8],
    }).map(([name, sizes]) => throughCipher(name, sizes)),
  "a cipher's text": () =>
    ["base64", "base64url", "hex"].map((encoding) => {
      const cipher = crypto.createCipheriv("aes-128-cbc", bytes(16), bytes(16));
      return cipher.update("é".repeat(9), "utf8", encoding) + cipher.final(encoding);
    }),
  "bad input to a cipher": () =>
    outcomes(
      () => throughCipher("aes-128-gcm", [16, 12], flipped),
      () => throughCipher("chacha20-poly1305", [32, 12], flipped),
      () => throughCipher("aes-128-cbc", [16, 16], flipped),
      () => throughCipher("aes-128-cbc", [15, 16]),
      () => throughCipher("aes-128-cbc", [16, 15]),
      () => crypto.createDecipheriv("aes-128-gcm", bytes(16), bytes(12)).final(),
      () => crypto.createDecipheriv("aes-128-gcm", bytes(16), bytes(12)).setAuthTag(bytes(0)),
    ),
  "the forms of keys": () =>
    fixedKeys().map((key) => [
      key.asymmetricKeyDetails,
      brief(key.export({ type: "pkcs8", format: "pem" })),
      brief(crypto.createPublicKey(key).export({ type: "spki", format: "pem" })),
      brief(JSON.stringify(Object.entries(key.export({ format: "jwk" })).sort())),
    ]),
  "keys that are written and read": () =>
    [rsa().privateKey, ...fixedKeys()].map((key) =>
      [
        { format: "jwk" },
        { format: "pem", type: { rsa: "pkcs1", ec: "sec1" }[key.asymmetricKeyType] ?? "pkcs8" },
        { format: "der", type: "pkcs8", cipher: "aes-256-cbc", passphrase: "secret" },
      ].map((form) => crypto.createPrivateKey({ key: key.export(form), ...form }).equals(key)),
    ),
  signatures: () =>
    [
      ["sha256", { key: rsa().privateKey }],
      ["sha256", { key: rsa().privateKey, padding: constants.RSA_PKCS1_PSS_PADDING }],
      ["sha384", { key: ecKey("prime256v1"), dsaEncoding: "ieee-p1363" }],
      ...CURVES.map((name) => ["sha256", { key: ecKey(name) }]),
      [null, { key: curve25519Key("70") }],
    ].map(([hash, key]) => {
      const signature = crypto.sign(hash, MESSAGE, key);
      const wrong = [flipped(signature), Buffer.concat([signature, bytes(1, 0)]), bytes(0)];
      return [signature, ...wrong].map((it) => crypto.verify(hash, MESSAGE, key, it));
    }),
  "a signature in parts": () => {
    const signature = crypto
      .createSign("RSA-SHA256")
      .update("a")
      .update("b")
      .sign(rsa().privateKey, "hex");
    return crypto.createVerify("sha256").update("ab").verify(rsa().publicKey, signature, "hex");
  },
  Ed25519: () => brief(crypto.sign(null, MESSAGE, curve25519Key("70"))),
  "RSA's encryption": () => [
    `${crypto.privateDecrypt(rsa().privateKey, crypto.publicEncrypt(rsa().publicKey, MESSAGE))}`,
    `${crypto.publicDecrypt(rsa().publicKey, crypto.privateEncrypt(rsa().privateKey, MESSAGE))}`,
  ],
  "key agreement": () =>
    [...CURVES.map(ecKey), curve25519Key("6e")].map((privateKey) =>
      brief(crypto.diffieHellman({ privateKey, publicKey: crypto.createPublicKey(privateKey) })),
    ),
  "bad keys": () =>
    outcomes(
      () => crypto.createPublicKey("not a key"),
      () => crypto.sign("sha256", MESSAGE, rsa().publicKey),
      () => crypto.createHmac("sha256", rsa().publicKey),
      () => crypto.createECDH("prime256v1").setPrivateKey(bytes(32, 0)),
      () => crypto.createECDH("prime256v1").setPrivateKey(bytes(32)).computeSecret(bytes(65, 4)),
    ),
  "the types of keys": () =>
    [rsa().publicKey, {}].map((it) => [util.types.isKeyObject(it), util.types.isCryptoKey(it)]),
  "a counter that wraps": async () => {
    const key = await subtle.importKey("raw", bytes(16), "AES-CTR", false, ["encrypt"]);
    return brief(
      await subtle.encrypt({ name: "AES-CTR", counter: bytes(16, 255), length: 4 }, key, MESSAGE),
    );
  },
  "a derived key that wraps another": async () => {
    const curve = { name: "ECDH", namedCurve: "P-384" };
    const own = await subtle.importKey(
      "jwk",
      ecKey("secp384r1").export({ format: "jwk" }),
      curve,
      false,
      ["deriveKey"],
    );
    const spki = crypto.createPublicKey(ecKey("secp384r1")).export({ type: "spki", format: "der" });
    const agreement = { ...curve, public: await subtle.importKey("spki", spki, curve, true, []) };
    const key = await subtle.deriveKey(agreement, own, { name: "AES-KW", length: 256 }, true, [
      "wrapKey",
    ]);
    return [{ ...key.algorithm }, brief(await subtle.wrapKey("raw", key, key, "AES-KW"))];
  },
  "the misuse of a CryptoKey": async () => {
    const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
    const { publicKey } = await subtle.generateKey(algorithm, false, ["sign", "verify"]);
    const jwk = await subtle.exportKey("jwk", publicKey);
    return outcomes(
      () => subtle.sign(algorithm, publicKey, MESSAGE),
      () => subtle.importKey("jwk", jwk, algorithm, true, ["sign"]).catch(() => "refused"),
      () => subtle.importKey("jwk", { ...jwk, y: jwk.x }, algorithm, true, ["verify"]),
      () => subtle.importKey("jwk", jwk, { ...algorithm, namedCurve: "P-384" }, true, ["verify"]),
    );
  },
  async "many random bytes"() {
    const size = 2 ** 21 + 100;
    const all = [
      crypto.randomBytes(size),
      await util.promisify(crypto.randomBytes)(size),
      crypto.randomFillSync(Buffer.alloc(size + 64), 0, size),
      await util.promisify(crypto.randomFill)(Buffer.alloc(size), 64),
      crypto.generateKeySync("hmac", { length: size * 8 }).export(),
    ];
    const isRandom = (part) => part.some(Boolean);
    return all.map((it) => [it.length, isRandom(it.subarray(0, 64)), isRandom(it.subarray(-64))]);
  },
  "the limit of getRandomValues": () =>
    outcomes(
      () => crypto.getRandomValues(new Uint32Array(16384)).length,
      () => crypto.getRandomValues(new Uint32Array(16385)).length,
    ),
  "crypto.getDiffieHellman": () => crypto.getDiffieHellman("modp14").getGenerator("hex"),
  ed448: () => crypto.generateKeyPairSync("ed448").publicKey.type,
  "rsa-pss": () => crypto.generateKeyPairSync("rsa-pss", { modulusLength: 512 }).publicKey.type,
  "crypto.getCiphers": () => crypto.getCiphers().includes("aes-128-ccm"),
};
