// The pages that `things.js` loads on first use.

import { audit, tokens } from "./access.js";
import { backups, volumes } from "./data.js";

await new Promise((onload, onerror) =>
  document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href: "/records/style.css", onload, onerror })));

export const pages = { audit, backups, tokens, volumes };
