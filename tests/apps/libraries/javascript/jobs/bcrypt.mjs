// Hashes passwords. Skep has compiled code in place of this package.

import bcrypt from "bcryptjs";

import { times, words } from "../data.mjs";

/** @param {number} scale */
export default (scale) =>
  Promise.all(times(scale, () => bcrypt.hash(words(3), "$2b$06$abcdefghijklmnopqrstuu")));
