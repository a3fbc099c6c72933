// The links to the swarm's resources, in groups.

import { h } from "./dom.js";
import { problemsLink } from "./problems.js";
import { link, may } from "./swarm.js";
import { ownTenant } from "./tenants.js";

/**
 * @param {string | undefined} current The first part of the address, such as `routes`.
 * @param {() => void} changed
 */
export function navigation(current, changed) {
  /** @param {string} text */
  const to = (text, view = text.toLowerCase()) => h("a", { href: `#/${view}`, "aria-current": current === view && "page" }, text);
  const isKnown = link.state !== "opening";
  // Of the credentials for one stack, only a tenant's may list images and volumes.
  const hasNodeData = !link.stack || Boolean(ownTenant(changed));
  return h("nav", { "aria-label": "Swarm resources" },
    group("Status", problemsLink(current === "problems", changed), isKnown && link.stack && ownTenant(changed) ? to("Quotas", "tenants") : null),
    group("Traffic", to("Routes"), to("Networks")),
    group("Settings", to("Configs"), to("Secrets")),
    group("Storage", hasNodeData && [to("Images"), to("Volumes")], to("Stores"), isKnown && !link.stack && to("Backups")),
    isKnown && !link.stack && group("Hosting", to("Tenants"), may("admin") && to("Invitations", "class")),
    may("admin") && group("Access", to("Tokens"), to("Audit log", "audit")));
}

/**
 * @param {string} name
 * @param {unknown[]} links
 */
function group(name, ...links) {
  return h("div", { key: name, role: "group", "aria-label": name }, h("span", { "aria-hidden": true }, name), links);
}
