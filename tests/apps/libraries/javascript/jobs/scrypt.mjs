// Hashes passwords with Node's own functions: scrypt with its defaults, and PBKDF2.

import { pbkdf2Sync, scryptSync } from "node:crypto";

import { times, words } from "../data.mjs";

/** @param {number} scale */
export default (scale) =>
  times(scale, (user) => [
    scryptSync(words(3), `salt ${user}`, 64).toString("hex"),
    pbkdf2Sync(words(3), `salt ${user}`, 25_000, 32, "sha256").toString("hex"),
  ]);
