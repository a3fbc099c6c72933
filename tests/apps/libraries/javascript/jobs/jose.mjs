// Signs, verifies and encrypts session tokens through `crypto.subtle`.

import { EncryptJWT, generateKeyPair, jwtDecrypt, jwtVerify, SignJWT } from "jose";

import { orders } from "../data.mjs";

/** @param {number} scale */
export default async function (scale) {
  const results = [];
  const users = orders(20 * scale).map(({ email, customer }) => ({ email, customer }));
  for (const alg of ["ES256", "EdDSA"]) {
    const { privateKey, publicKey } = await generateKeyPair(alg);
    for (const user of users) {
      const token = await new SignJWT(user).setProtectedHeader({ alg }).sign(privateKey);
      results.push((await jwtVerify(token, publicKey)).payload);
    }
  }
  const secret = new Uint8Array(32).fill(7);
  for (const user of users) {
    const header = { alg: "dir", enc: "A256GCM" };
    const token = await new EncryptJWT(user).setProtectedHeader(header).encrypt(secret);
    results.push(token.length, (await jwtDecrypt(token, secret)).payload);
  }
  return results;
}
