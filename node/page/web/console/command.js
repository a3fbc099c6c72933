// A command or a temporary task that the manager runs while this page asks for its output.

import { api, restart } from "../session.js";

/** @typedef {{code?: number, reason?: string, message?: string, hint?: string | null}} End `message` means that it failed to run. */

/** The pause after output. A flood gets a longer one, which leaves the browser time for the user. */
const [PAUSE_MS, FLOOD_PAUSE_MS] = [30, 250];
export const FLOOD_BYTES = 16384;
/** A hidden tab's requests return at once. */
const HIDDEN_PAUSE_MS = 2000;

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** @param {End} failure */
export const reasonOf = ({ message, hint }) => [message, hint].filter(Boolean).join(" – ");

/**
 * @param {string} path
 * @param {object} body
 * @param {RequestInit} [options]
 * @returns {Promise<any>}
 */
async function call(path, body, options) {
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body), ...options };
  const response = await api(`/api/exec${path}`, request).catch(() => null);
  if (response?.status === 401) restart();
  const reply = await response?.json().catch(() => null);
  if (response?.ok && reply) return reply;
  throw new Error(reasonOf(reply ?? { message: "the manager is not responding" }));
}

export class Command {
  #isStopped = false;
  #id = "";
  /** Keeps the input in order. @type {Promise<unknown>} */
  #written;

  /** @param {"" | "/temporary"} path @param {object} request */
  constructor(path, request) {
    /** @type {Promise<{id: string, service: string, warnings: string[]}>} */
    this.started = call(path, request);
    this.#written = this.started.then(({ id }) => (this.#id = id), () => null);
  }

  /**
   * Passes on its output until it ends. The result is `null` after `stop`.
   * @param {(bytes: Uint8Array) => void} received
   * @returns {Promise<End | null>}
   */
  async follow(received) {
    try {
      const { id } = await this.started;
      while (!this.#isStopped) {
        const { hidden } = document;
        // A poll does not keep the session from becoming idle.
        const { output, end } = await call("/read?poll=true", { id, hidden });
        if (this.#isStopped) break;
        if (end) return end;
        if (output !== undefined) received(Uint8Array.from(atob(output), (letter) => letter.charCodeAt(0)));
        if (output?.length > FLOOD_BYTES) await sleep(FLOOD_PAUSE_MS);
        else if (!hidden || output === undefined) await sleep(hidden ? HIDDEN_PAUSE_MS : PAUSE_MS);
      }
    } catch (error) {
      if (this.#isStopped) return null;
      // Output may have been lost, so the command must not continue unseen.
      this.stop();
      return { message: /** @type {Error} */ (error).message };
    }
    return null;
  }

  /** @param {string} keys */
  write(keys) {
    const written = this.#written.then(() => this.#id && call("/write", { id: this.#id, keys }));
    this.#written = written.catch(() => null);
    return written;
  }

  /** Kills it. If the request is lost, its lease ends. */
  stop() {
    this.#isStopped = true;
    const send = (/** @type {{id: string}} */ { id }) => call("/stop", { id }, { keepalive: true });
    (this.#id ? send({ id: this.#id }) : this.started.then(send)).catch(() => null);
  }
}
