// The progress of a service's update: its stages, how many nodes run each version, and which failed.

import { post, say } from "../ask.js";
import { confirmed } from "../confirm.js";
import { h } from "../dom.js";
import { badge, command, panel } from "../parts.js";
import { poll } from "../poll.js";
import { may } from "../swarm.js";
import { image, plural } from "../words.js";

/**
 * @typedef {{version: number, image: string, role: string, running: number, notRunning: number, offline: number}} Version
 * @typedef {{task: string, node: string, slot: number, reason: string}} Failure
 * @typedef {{id: string, name: string, mode: string, update?: {state: string} | null}} Service
 * @typedef {object} Rollout
 * @property {boolean} global
 * @property {string} state
 * @property {string} message
 * @property {string[]} stages
 * @property {number} stage
 * @property {boolean} canAbort
 * @property {Version[]} versions
 * @property {Failure[]} failures
 * @property {number} failed
 */

/**
 * The roll-out of a service, unless its last update completed.
 * @param {Service} service
 * @param {() => void} changed
 */
export function rollout(service, changed) {
  if (!service.update || (service.update.state === "completed" && service.mode !== "global")) return null;
  /** @type {import("../poll.js").Polled<Rollout>} */
  const polled = poll(`/api/rollout?service=${service.id}`, changed, 2000);
  const status = polled.value;
  if (!status || status.state === "completed" || (status.state === "rollback_completed" && status.failed === 0)) return null;
  /** @param {Rollout} next */
  const show = (next) => {
    polled.value = next;
    changed();
  };
  const { state, stages, stage, versions, failures, failed } = status;
  const unit = status.global ? "node" : "replica";
  return panel("Roll-out",
    h("p", null, badge(/paused|blocked|rollback|reverted/.test(state) ? "bad" : "busy", state.replace("_", " ")), ` ${status.message}`),
    stage > 0 && h("ol", { "aria-label": "Stages" }, stages.map((rules, index) =>
      index + 1 === stage ? h("li", { "aria-current": "step" }, h("strong", null, rules)) : h("li", { class: "soft" }, rules, index < stage && " (passed)"))),
    h("ul", { class: "versions", "aria-label": "Versions" }, versions.map((version) => versionRow(version, unit))),
    failed > 0 && h("ul", { class: "why", "aria-label": "Failures" },
      failures.map(({ task, node, slot, reason }) => h("li", { key: task },
        h("a", { href: `#/task/${task}` }, status.global ? node : `Replica ${slot}${node && ` on ${node}`}`), `: ${reason}`)),
      failed > failures.length && h("li", null, `and ${failed - failures.length} more`)),
    may("operator") && actions(service, status, show),
    command(`skep service rollout status ${service.name}`));
}

/**
 * @param {Version} version
 * @param {string} unit
 */
function versionRow({ version, image: name, role, running, notRunning, offline }, unit) {
  return h("li", { key: version },
    h("p", null, h("strong", null, image(name)), h("span", { class: "soft" }, ` ${role}, version ${version}`)),
    h("p", { class: "soft" }, `${plural(running, unit)} running`, notRunning > 0 && ` · ${notRunning} not running`, offline > 0 && ` · ${offline} offline`));
}

/**
 * @param {Service} service
 * @param {Rollout} status
 * @param {(next: Rollout) => void} show
 */
function actions({ id, name }, { state, stage, stages, canAbort }, show) {
  /**
   * @param {string} action
   * @param {{act: string, force?: boolean}} request
   * @param {string} [text] The consequence to confirm.
   */
  const button = (action, request, text) => {
    const onclick = async () => {
      if (text && !(await confirmed({ title: `${action}: ${name}?`, text, action }))) return;
      await post("/api/rollout", { ...request, service: id }).then(show, (error) => say(error.message, "bad"));
    };
    return h("button", { key: action, type: "button", class: text && "quiet", onclick }, action);
  };
  const canSkip = stage > 0 && (stage < stages.length || state === "paused");
  return h("p", { class: "actions" },
    state === "awaiting_promotion"
      ? button("Promote", { act: "promote" })
      : canSkip && button("Promote anyway", { act: "promote", force: true }, `Stage ${stage} has not passed. The new version will spread further.`),
    canAbort && button("Abort", { act: "abort" }, "The service returns to the last version that was rolled out completely."));
}
