// Binds the session to this origin. Browsers send a cookie to every port of a host, and so to the
// services that tenants publish there. The cookie is useless without this key, which stays here.

const key = stored();

/** @returns {string} */
function stored() {
  const fresh = crypto.getRandomValues(new Uint32Array(4)).join("-");
  try {
    const key = localStorage.getItem("key") ?? fresh;
    localStorage.setItem("key", key);
    return key;
  } catch {
    // Without storage, the session lasts until the page is reloaded.
    return fresh;
  }
}

/**
 * The URL of an API path. The key is in the query because `EventSource` cannot send headers.
 * @param {string} path
 * @returns {string}
 */
export const api = (path) => `${path}${path.includes("?") ? "&" : "?"}key=${key}`;
