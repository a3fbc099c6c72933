// The pages of volumes, backups, tokens and the audit log, which load together.

export { audit, tokens } from "./access.js";
export { backups, volumes } from "./data.js";

await new Promise((onload, onerror) =>
  document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href: "/records/style.css", onload, onerror })));
