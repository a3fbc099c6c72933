// Encrypts and decrypts records with AES-GCM, and gives each a checksum and a signature.

import { createCipheriv, createDecipheriv, createHash, createHmac } from "node:crypto";

import { orders } from "../data.mjs";

const KEY = Buffer.alloc(32, "key");

/** @param {number} scale */
export default (scale) =>
  orders(400 * scale).map((order) => {
    const text = JSON.stringify(order);
    const iv = createHash("sha256").update(text).digest().subarray(0, 12);
    const cipher = createCipheriv("aes-256-gcm", KEY, iv);
    const stored = Buffer.concat([cipher.update(text, "utf8"), cipher.final()]).toString("base64");
    const decipher = createDecipheriv("aes-256-gcm", KEY, iv).setAuthTag(cipher.getAuthTag());
    const { id } = JSON.parse(decipher.update(stored, "base64", "utf8") + decipher.final("utf8"));
    return [id, createHmac("sha256", KEY).update(stored).digest("base64url")];
  });
