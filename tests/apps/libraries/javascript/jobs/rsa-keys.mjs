// Generates key pairs, and checks each with a signature. The time of a search for primes is random.

import { generateKeyPairSync, sign, verify } from "node:crypto";

import { times } from "../data.mjs";

/** @param {number} scale */
export default (scale) =>
  times(scale, () => {
    const { privateKey, publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
    const pem = publicKey.export({ type: "spki", format: "pem" });
    const message = Buffer.from("a new key");
    return [pem.length, verify("sha256", message, pem, sign("sha256", message, privateKey))];
  });
