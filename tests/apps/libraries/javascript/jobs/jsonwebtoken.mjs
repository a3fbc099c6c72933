// Signs a token for each login, and verifies it on each of ten requests: with a secret, and with RSA.

import { createPrivateKey, createPublicKey } from "node:crypto";

import jwt from "jsonwebtoken";

import { orders, times } from "../data.mjs";

const NOW = 1_750_000_000;

/** @param {bigint} value @param {bigint} modulus @returns {bigint} */
const inverse = (value, modulus) =>
  value === 1n ? 1n : modulus - (modulus * inverse(modulus % value, value) - 1n) / value;

/** A key of 2048 bits from known primes, because a search for them takes a random time. */
function fixedKey() {
  const [p, q, e] = [3n ** 646n + 314n, 3n * 7n ** 364n + 430n, 65537n];
  const d = inverse(e, (p - 1n) * (q - 1n));
  const numbers = { n: p * q, e, d, p, q, dp: d % (p - 1n), dq: d % (q - 1n), qi: inverse(q, p) };
  const key = { kty: "RSA" };
  for (const [name, value] of Object.entries(numbers)) {
    const hex = value.toString(16);
    key[name] = Buffer.from(hex.length % 2 ? `0${hex}` : hex, "hex").toString("base64url");
  }
  return createPrivateKey({ key, format: "jwk" });
}

const PRIVATE = fixedKey().export({ type: "pkcs8", format: "pem" });
const PUBLIC = createPublicKey(PRIVATE).export({ type: "spki", format: "pem" });

/** @param {number} scale */
export default function (scale) {
  const secret = "a secret that is only for this test";
  const keys = [
    ["HS256", secret, secret],
    ["RS256", PRIVATE, PUBLIC],
  ];
  return orders(5 * scale).map(({ email, customer }) =>
    keys.map(([algorithm, signing, checking]) => {
      const token = jwt.sign({ email, customer, iat: NOW }, signing, { algorithm, expiresIn: "1h" });
      const options = { algorithms: [algorithm], clockTimestamp: NOW };
      return [token, times(10, () => jwt.verify(token, checking, options))];
    }),
  );
}
