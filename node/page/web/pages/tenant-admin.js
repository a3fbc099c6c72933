// An administrator's forms: create, suspend, resume, extend and remove a tenant.

import { copyable } from "../account.js";
import { post } from "../ask.js";
import { change, changeButton } from "../confirm.js";
import { h } from "../dom.js";
import { poll } from "../poll.js";
import { removeButton } from "../removal.js";
import { may } from "../swarm.js";

const TEXT = { autocomplete: "off", autocapitalize: "none", spellcheck: "false" };
const HOURS = { "1 hour": 1, "8 hours": 8, "1 day": 24, "7 days": 168, "30 days": 720 };

const form = { error: "", name: "", token: "", warnings: /** @type {string[]} */ ([]) };

// A token is shown once.
window.addEventListener("hashchange", () => Object.assign(form, { error: "", token: "" }));

/** @param {() => void} changed */
export function newTenant(changed) {
  if (!may("admin")) return null;
  /** @type {string[]} */
  const templates = poll("/api/tenants/templates", changed, 60000).value ?? [];
  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    const fields = event.target;
    const data = new FormData(fields);
    const value = (/** @type {string} */ key) => String(data.get(key) ?? "").trim();
    const settings = Object.fromEntries(["template", "expires", "delete-after"].filter(value).map((key) => [key, value(key)]));
    try {
      Object.assign(form, await post("/api/tenants", { name: value("name"), settings }), { name: value("name"), error: "" });
      fields.reset();
    } catch (error) {
      form.error = /** @type {Error} */ (error).message;
    }
    changed();
  };
  return h("details", { key: "new", class: "create" },
    h("summary", null, "Create a tenant"),
    h("form", { class: "deploy", onsubmit },
      h("label", null, "Tenant name", h("input", { ...TEXT, name: "name", required: true })),
      templates.length > 0 && h("label", { key: "template" }, "Template",
        h("select", { name: "template" }, h("option", { value: "" }, "None"), templates.map((name) => h("option", { key: name }, name)))),
      h("label", null, "Expires", h("input", { ...TEXT, name: "expires", placeholder: "Optional: 8h, 30d or 2040-06-30" })),
      h("label", null, "Delete this long after it expires", h("input", { ...TEXT, name: "delete-after", placeholder: "Optional: 1h or 7d" })),
      form.error !== "" && h("p", { class: "why", role: "alert" }, form.error),
      h("button", null, "Create tenant")),
    form.token !== "" && h("section", { class: "differences", "aria-label": "New tenant" },
      h("p", { role: "status" }, h("strong", null, `Created ${form.name}.`), " It signs in with this token, which is shown only now."),
      copyable(form.token, "token"),
      form.warnings.map((warning) => h("p", { class: "soft" }, warning))));
}

/** @param {{name: string, state: string}} tenant */
export function tenantButtons({ name, state }) {
  return may("admin") && h("p", { class: "actions" },
    state === "active" && changeButton("Suspend", { act: "suspend", tenant: name, suspended: true }, { title: `Suspend tenant ${name}?`, action: "Suspend tenant" }),
    state === "suspended" && changeButton("Resume", { act: "suspend", tenant: name, suspended: false }),
    removeButton("tenant", name, { next: "#/tenants" }));
}

/** @param {{name: string, state: string, expires: number | null}} tenant */
export function tenantExpiry({ name, state, expires }) {
  const isExpired = state === "expired";
  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const hours = Number(new FormData(event.target).get("hours"));
    // Neither form depends on this machine's clock.
    const next = hours === 0 ? "never" : expires && !isExpired ? new Date(expires + hours * 3600000).toISOString() : `${hours}h`;
    return change("/api/act", { act: "expire", tenants: [{ name, expires: next, resume: isExpired }] });
  };
  return may("admin") && h("form", { key: "extend", class: "inline", onsubmit },
    h("label", null, expires ? "Extend by" : "Expire in", h("select", { name: "hours" },
      Object.entries(HOURS).map(([text, value]) => h("option", { value }, text)),
      expires && h("option", { value: "0" }, "no limit"))),
    h("button", { class: "quiet" }, isExpired ? "Extend and resume" : expires ? "Extend" : "Set expiry"));
}
