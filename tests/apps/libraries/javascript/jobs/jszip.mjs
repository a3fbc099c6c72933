// Writes an archive and reads it again. This library compresses in JavaScript.

import JSZip from "jszip";

import { markdown } from "../data.mjs";

/** @param {number} scale */
export default async function (scale) {
  const zip = new JSZip();
  const date = new Date(Date.UTC(2025, 0, 1));
  for (let file = 0; file < 3 * scale; file++) zip.file(`${file}.md`, markdown(10), { date });
  const archive = await zip.generateAsync({ type: "nodebuffer", compression: "DEFLATE" });
  const { files } = await JSZip.loadAsync(archive);
  const texts = await Promise.all(Object.values(files).map((it) => it.async("string")));
  return [archive.toString("base64"), texts];
}
