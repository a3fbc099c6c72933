// Shows a picture of the project. As an image with a `data:` address, even an SVG can run nothing.

import { h } from "../dom.js";

/** @param {import("./project.js").Project} project @param {string} path */
export function picture(project, path) {
  const kind = /\.(png|jpe?g|gif|webp|avif|bmp|ico|svg)$/i.exec(path)?.[1].toLowerCase();
  if (!kind || project.draft.changes().get(path) === null) return null;
  const [type, text] = [`data:image/${kind.replace("svg", "svg+xml")}`, project.draft.text(path)];
  /** @param {HTMLImageElement} image */
  const start = (image) => {
    const failed = (/** @type {string} */ reason) => (image.alt = `No preview: ${reason}.`);
    image.onerror = () => failed("this is not a picture that the browser can show");
    if (text !== null) image.src = `${type},${encodeURIComponent(text.replace(/\p{Surrogate}/gu, ""))}`;
    else project.contentOf(path).then((data) => (image.src = `${type};base64,${data}`), (error) => failed(error.message));
  };
  return h("img", { key: `picture ${path} ${text ?? project.draft.deployed.get(path)?.digest}`, class: "picture", alt: `Preview of ${path}`, start });
}
