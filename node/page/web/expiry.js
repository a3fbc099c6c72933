// The end of a visitor's time: the countdown before it, and the download after it.

import { when } from "./account.js";
import { say } from "./ask.js";
import { download } from "./download.js";
import { h } from "./dom.js";
import { claimDrafts, draftsOf } from "./drafts.js";
import { poll } from "./poll.js";
import { api } from "./session.js";
import { link, may } from "./swarm.js";

/**
 * @typedef {{id: string, name: string, editable: boolean, shared: boolean, saved: number | null, failed: boolean, error: string}} VisitorService
 * @typedef {object} Visitor
 * @property {string} name
 * @property {string} invitation Empty for a tenant that was not invited.
 * @property {boolean} isInvitationRemoved A later invitation of that name does not include it.
 * @property {string} state
 * @property {number | null} expires
 * @property {number | null} deleted
 * @property {string} starter
 * @property {VisitorService[]} services
 * @property {{service: string, saved: number}[]} unusedSaves The last saves of services that were removed or have other code.
 * @typedef {{visitors: Visitor[], now: number}} Visitors
 */

/** From then on, the countdown shows seconds. */
export const WARNING_MS = 10 * 60_000;
/** The host may extend the time. */
const REFRESH_MS = 15_000;

/** @type {WeakMap<Visitors, number>} When each response was first read, by this machine's clock. */
const received = new WeakMap();
let tick = 0;
const ended = { at: -Infinity, isGone: false, visitor: /** @type {Visitor | undefined} */ (undefined) };

/** The swarm's date, because this machine's may be wrong. @param {Visitors} response */
export function nowOf(response) {
  if (!received.has(response)) received.set(response, Date.now());
  return response.now + Date.now() - Number(received.get(response));
}

/**
 * The signed-in tenant, with the milliseconds that it has left.
 * @param {() => void} changed
 * @returns {(Visitor & {left: number}) | undefined}
 */
export function ownVisitor(changed) {
  /** @type {Visitors | null} */
  const response = link.stack && may("operator") ? poll("/api/visitors", changed, REFRESH_MS).value : null;
  const [visitor] = response?.visitors ?? [];
  if (!response || !visitor) return undefined;
  const left = visitor.expires ? Math.max(0, visitor.expires - nowOf(response)) : Infinity;
  clearTimeout(tick);
  if (left < WARNING_MS) tick = setTimeout(changed, 1000);
  return { ...visitor, left };
}

/** Such as `7 h 5 min`, or `4:09` for the last minutes. @param {number} left */
export function timeLeft(left) {
  const [seconds, minutes, hours] = [1000, 60_000, 3_600_000].map((unit) => Math.floor(left / unit));
  if (left < WARNING_MS) return `${minutes}:${String(seconds % 60).padStart(2, "0")}`;
  return hours >= 48 ? `${Math.floor(hours / 24)} days` : hours > 0 ? `${hours} h ${minutes % 60} min` : `${minutes} min`;
}

/**
 * The tenant of a token, even if it has expired.
 * @param {string} token
 * @returns {Promise<Visitor | null | undefined>} `null` if the token is refused, and `undefined` if no manager responded.
 */
export async function visitorOf(token) {
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ token }) };
  const response = await api("/api/invite/status", request).catch(() => undefined);
  return response?.ok ? (await response.json()).visitors[0] : response?.status === 403 ? null : undefined;
}

/**
 * What a visitor sees in place of the session that its token no longer opens.
 * @param {{tenant: string, token: string}} visit
 * @param {() => void} changed
 * @param {() => Promise<unknown>} signIn Truthy if the token has opened a session.
 */
export function endedCard({ tenant, token }, changed, signIn) {
  if (performance.now() - ended.at > REFRESH_MS / 3) {
    ended.at = performance.now();
    setTimeout(changed, REFRESH_MS / 3 + 1);
    visitorOf(token).then(async (visitor) => {
      if (visitor?.state === "active" && (await signIn())) location.reload();
      if (visitor) claimDrafts(tenant, { tenant, token }, visitor.services.map(({ id }) => id));
      if (visitor !== undefined) Object.assign(ended, { visitor, isGone: visitor === null });
      changed();
    });
  }
  const { visitor, isGone } = ended;
  const until = visitor?.deleted ? `It is deleted ${when(visitor.deleted)}, so download it before then.` : "You can still download it.";
  const drafts = Object.keys(draftsOf({ tenant, token })).length > 0;
  return h("section", { class: "card ended", "aria-labelledby": "ended" },
    h("h2", { id: "ended" }, `The demo ${tenant} has ended.`),
    h("p", null, isGone ? "It has expired or was deleted, or its host has suspended or closed it." : visitor ? `Your code is still there. ${until}` : "Looking for your code …"),
    !isGone && h("button", { type: "button", onclick: () => saveWork(tenant, token) }, "Download your code"),
    isGone && drafts && h("button", { type: "button", onclick: () => saveDrafts(tenant, token) }, "Download your unsaved changes"),
    !isGone && h("p", { class: "soft" }, "If the host gives you more time, this page returns to your app."));
}

/** Downloads all of a tenant's projects. @param {string} tenant @param {string} token Empty to use the session, without the drafts. */
export async function saveWork(tenant, token) {
  try {
    if (!token) await download(tenant, "/api/visitors/download");
    else await download(tenant, "/api/invite/download", { token, drafts: draftsOf({ tenant, token }) }).catch(async (error) => {
      if (error.status !== 413) throw error;
      await download(tenant, "/api/invite/download", { token });
      saveDrafts(tenant, token);
    });
    say("Unpack the archive, and run `skep up` in the project's directory. If there is a MISSING.txt, it names what could not be read.");
  } catch (/** @type {any} */ error) {
    say(`Not downloaded: ${error.message}`, "bad");
  }
}

/** Saves the drafts as one text file, which needs no manager. @param {string} tenant @param {string} token */
function saveDrafts(tenant, token) {
  const files = Object.values(draftsOf({ tenant, token })).flatMap(Object.entries).filter(([, text]) => text !== null);
  const href = URL.createObjectURL(new Blob(files.map(([path, text]) => `==> ${path} <==\n${text}\n`)));
  Object.assign(document.createElement("a"), { href, download: `${tenant}-unsaved.txt` }).click();
}
