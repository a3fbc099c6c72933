// Binds the session to this origin. Browsers share cookies between all ports of a host, and so with
// the services that tenants publish there. The cookie is useless without the key, which stays here,
// and a tab keeps its own copy of the session's secret in case a site overwrites the cookie.

/**
 * Runs an operation on storage, which the browser may deny. The session then lasts until a reload.
 * @template T
 * @param {() => T} operation
 * @returns {T | null}
 */
export function attempt(operation) {
  try {
    return operation();
  } catch {
    return null;
  }
}

/** @returns {string} */
function renewKey() {
  const fresh = crypto.getRandomValues(new Uint32Array(4)).join("-");
  attempt(() => localStorage.setItem("key", fresh));
  return fresh;
}

const key = attempt(() => localStorage.getItem("key")) ?? renewKey();
let secret = attempt(() => sessionStorage.getItem("secret"));
let isClosing = false;

/**
 * Calls the API. The credentials stay out of the URL, which proxies log; `node/page/src/auth/credentials.rs` describes their header.
 * @param {string} path
 * @param {RequestInit} [options]
 * @returns {Promise<Response>}
 */
export function api(path, options = {}) {
  const headers = new Headers(options.headers);
  headers.set("last-event-id", `key=${key}${secret ? `&session=${secret}` : ""};${headers.get("last-event-id") ?? ""}`);
  return fetch(path, { ...options, headers });
}

/**
 * Keeps the session's secret if `response` has it.
 * @param {Response} response
 */
export function remember(response) {
  const issued = response.headers.get("skep-session");
  if (!issued || isClosing) return;
  secret = issued;
  attempt(() => sessionStorage.setItem("secret", issued));
}

/** Whether this tab has had a session. */
export const hasSession = () => secret !== null;

/** Whether the document is about to be replaced, and must not be rendered again. */
export const closing = () => isClosing;

function clear() {
  isClosing = true;
  attempt(() => sessionStorage.removeItem("secret"));
  document.body.replaceChildren();
}

/** Replaces the document, so that nothing that the user entered or saw remains in any module. */
export function restart() {
  if (isClosing) return;
  clear();
  if (location.hash.startsWith("#/code/")) location.reload();
  else location.replace("/");
}

/** Ends the session. The new key also signs this browser out if the manager cannot be reached. */
export async function signOut() {
  clear();
  renewKey();
  await api("/api/session", { method: "DELETE", keepalive: true, signal: AbortSignal.timeout(5000) }).catch(() => null);
  // The next visitor needs the invitation.
  if (location.pathname === "/invite") location.reload();
  else location.replace("/");
}

// Another tab has signed out.
window.addEventListener("storage", (event) => {
  if (event.storageArea === localStorage && localStorage.getItem("key") !== key) restart();
});
// The session may have ended while the document was in the back-forward cache.
window.addEventListener("pageshow", (event) => {
  if (!event.persisted) return;
  document.body.replaceChildren();
  location.reload();
});
