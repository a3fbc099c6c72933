// Skep adds this script to the pages of an edited app. In a frame, such as the editor's preview, it reports their errors to the app's log.

(() => {
  const script = /** @type {HTMLScriptElement} */ (document.currentScript);
  script.remove();
  if (parent === window) return;

  /** An error in a timer or a loop repeats, and the first few explain the rest. */
  const REPORTS_MAX = 5;
  /** All lines must fit into one header. */
  const LINE_CHARS_MAX = 160;
  /** The lines before and after the faulty one. A template moves lines, so the editor finds them by their text. */
  const CONTEXT = 2;
  // The page may use these names for something else.
  const { fetch, URL } = window;
  const [endpoint, page] = [script.src, location.href];
  const seen = new Set();
  let sending = Promise.resolve();

  /** @param {string} message @param {URL} url @param {number} line 0 if it is unknown. */
  async function send(message, url, line) {
    const source = line ? await fetch(url, { cache: "force-cache" }).then((response) => (response.ok ? response.text() : ""), () => "") : "";
    const quoted = source.split(/\r\n?|\n/).flatMap((text, index) =>
      (source && Math.abs(index + 1 - line) <= CONTEXT ? [`${index + 1} ${text.trim().slice(0, LINE_CHARS_MAX)}`] : []));
    const title = message.replace(/^Uncaught /, "").replace(/\s+/g, " ").slice(0, 2 * LINE_CHARS_MAX);
    const text = [`${title} (${url.pathname}:${line})`, ...quoted].join("\n").replace(/\p{Surrogate}/gu, "");
    await fetch(endpoint, { cache: "no-store", headers: { "skep-page-error": encodeURIComponent(text) } });
  }

  /** @param {string} message @param {string} trace Its first address of this site, with a line, is the error's place. */
  function report(message, trace) {
    const frames = [...trace.matchAll(/(https?:\S+?):(\d+):\d+\)?$/gm)];
    const [, url = page, line = 0] = frames.find(([, url]) => url !== endpoint && url.startsWith(`${location.origin}/`)) ?? [];
    const key = `${message} ${url} ${line}`;
    if (seen.has(key) || seen.size >= REPORTS_MAX) return;
    seen.add(key);
    sending = sending.then(() => send(message, new URL(url), Number(line))).catch(() => {});
  }

  // The browser's own error for a response that is not JSON has no stack.
  const { json } = Response.prototype;
  Response.prototype.json = function () {
    const { stack } = new Error();
    return json.call(this).catch((error) => {
      throw error instanceof SyntaxError ? Object.assign(new SyntaxError(error.message), { stack }) : error;
    });
  };

  addEventListener("error", (event) => {
    const { target, message, filename, lineno, error } = event;
    if (target instanceof HTMLScriptElement) report(target.src ? `cannot load "${target.getAttribute("src")}"` : "cannot load an import", "");
    // `JSON.parse` gives the line within its text, and code that does not compile has no stack.
    else if (message) report(message, `${error?.stack}\n${filename}:${lineno}:0`);
  }, true);
  addEventListener("unhandledrejection", ({ reason }) => report(String(reason), String(reason?.stack)));
})();
