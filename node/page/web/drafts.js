// Where the editor's drafts are stored, and whose they are. Several users can share one browser.
//
// A key names the user's stack and the service's ID. A later tenant can have the same name, so a
// visitor's draft also has a mark of its token, which counts once the service no longer exists.

import { attempt } from "./session.js";

/**
 * @typedef {[string, {text: string | null}][]} Edits
 * @typedef {{edits?: Edits, aside?: Edits, name?: string, mark?: number, at?: number}} Stored
 * @typedef {{tenant: string, token: string}} Owner
 */

const PREFIX = "draft/";
/** Only its owner's sign-out deletes a draft, so those of visitors who never return would fill the storage. */
const ABANDONED_MS = 30 * 24 * 3_600_000;

/** @param {string} text */
export function checksum(text) {
  let sum = text.length;
  for (let at = 0; at < text.length; at++) sum = (sum * 65599 + text.charCodeAt(at)) % 68719476731;
  return sum;
}

/** @param {string | null} stack `null` for a user of the whole swarm. @param {string} service */
export const draftKey = (stack, service) => `${PREFIX}${stack ?? ""}/${service}`;

/** @param {string} prefix */
const keysWith = (prefix) => attempt(() => Object.keys(localStorage).filter((key) => key.startsWith(prefix))) ?? [];

/** @param {string} key @returns {Stored | null} */
const read = (key) => attempt(() => JSON.parse(localStorage.getItem(key) ?? "null"));

/** @param {string | null} stack */
export const draftKeys = (stack) => keysWith(draftKey(stack, ""));

/** @param {string[]} keys */
export const removeDrafts = (keys) => keys.forEach((key) => attempt(() => localStorage.removeItem(key)));

/** What a draft stores besides its edits. @param {string | null} stack @param {Owner | null} visit */
export const stamp = (stack, visit) => ({ mark: visit && visit.tenant === stack ? checksum(visit.token) : undefined, at: Date.now() });

/**
 * Takes the drafts of services that the user is known to have: those from before the visitor got
 * another token, and those of Skep 0.5.0, whose keys name only the service.
 * @param {string | null} stack
 * @param {Owner | null} visit
 * @param {string[]} services
 */
export function claimDrafts(stack, visit, services) {
  for (const service of services) {
    const [key, released] = [draftKey(stack, service), PREFIX + service];
    const stored = read(key) ?? read(released);
    if (!stored) continue;
    attempt(() => {
      localStorage.setItem(key, JSON.stringify({ ...stored, ...stamp(stack, visit) }));
      localStorage.removeItem(released);
    });
  }
}

/**
 * Gives a service that was created again the draft of its removed predecessor.
 * @param {string | null} stack
 * @param {Owner | null} visit
 * @param {{id: string, name: string}} service
 * @param {(id: string) => boolean} exists
 */
export function inheritDraft(stack, visit, { id, name }, exists) {
  const isLeft = (/** @type {string} */ key) => read(key)?.name === name && read(key)?.mark === stamp(stack, visit).mark && !exists(serviceOf(key));
  const [key, left] = [draftKey(stack, id), draftKeys(stack).find(isLeft)];
  if (!left || read(key)) return;
  attempt(() => {
    localStorage.setItem(key, JSON.stringify(read(left)));
    localStorage.removeItem(left);
  });
}

/** @param {string} key */
const serviceOf = (key) => key.slice(key.lastIndexOf("/") + 1);

/** @param {Owner} visit @returns {Record<string, Record<string, string | null>>} The changed files of each service. */
export function draftsOf({ tenant, token }) {
  const own = draftKeys(tenant).filter((key) => read(key)?.mark === checksum(token));
  return Object.fromEntries(own.map((key) => [serviceOf(key), filesOf(read(key) ?? {})]));
}

/** An edit that a reset set aside gets another name if its file was edited again. @param {Stored} stored */
function filesOf({ edits = [], aside = [] }) {
  const later = new Map(edits);
  const earlier = aside.map(([path, { text }]) => [later.has(path) ? `${path}.before-reset` : path, text]);
  return Object.fromEntries([...earlier, ...edits.map(([path, { text }]) => [path, text])]);
}

/** Deletes the drafts that other visitors left long ago. @param {Owner} visit */
export function removeAbandonedDrafts({ tenant }) {
  const isAbandoned = (/** @type {Stored | null} */ stored) => stored?.mark !== undefined && Date.now() - Number(stored.at) > ABANDONED_MS;
  removeDrafts(keysWith(PREFIX).filter((key) => !key.startsWith(draftKey(tenant, "")) && isAbandoned(read(key))));
}
