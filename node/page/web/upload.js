// Uploads a component and deploys it as a service with a URL, or updates the service of that name.

import { post } from "./ask.js";
import { h } from "./dom.js";
import { get } from "./poll.js";
import { links } from "./routes.js";
import { link, may, sorted, swarm } from "./swarm.js";
import { ownTenant } from "./tenants.js";
import { health } from "./words.js";

const NAME = { required: true, pattern: "[a-z0-9]+(-[a-z0-9]+)*", maxlength: 30, title: "Lower-case letters, digits and hyphens", autocapitalize: "none", spellcheck: "false" };

const form = { name: "", stack: "", port: "", step: "", error: "", deployed: "", warnings: /** @type {string[]} */ ([]) };

/** @param {string} name */
const serviceNamed = (name) => sorted("service").find((service) => service.name === name);

/**
 * The title and content of `#/upload`.
 * @param {() => void} changed
 */
export function upload(changed) {
  if (!may("operator")) return ["Upload a component", h("p", { class: "soft" }, "Uploading needs the role operator.")];
  const stack = link.stack ?? form.stack;
  const tag = `${ownTenant(changed)?.name ?? (stack || "STACK")}/${form.name || "NAME"}:latest`;
  const exists = serviceNamed(`${stack}_${form.name}`);
  /** @param {"name" | "stack" | "port"} field */
  const bind = (field) => ({
    value: form[field],
    /** @param {{target: HTMLInputElement}} event */
    oninput({ target }) {
      form[field] = target.value;
      changed();
    },
  });
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => {
    form.name ||= target.files?.[0]?.name.toLowerCase().replace(/\.wasm$/, "").slice(0, NAME.maxlength).match(/[a-z0-9]+/g)?.join("-") ?? "";
    changed();
  };
  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    const file = /** @type {File} */ (new FormData(event.target).get("file"));
    Object.assign(form, { step: "Uploading …", error: "", deployed: "", warnings: [] });
    changed();
    await deploy(file, stack, tag, changed).catch((error) => (form.error = error.message));
    form.step = "";
    changed();
  };
  return ["Upload a component", [
    h("form", { key: "upload", class: "deploy", onsubmit },
      h("label", null, "Component (.wasm)", h("input", { type: "file", name: "file", accept: ".wasm", required: true, onchange })),
      !link.stack && h("label", { key: "stack" }, "Stack", h("input", { ...NAME, ...bind("stack") })),
      h("label", null, "Service name", h("input", { ...NAME, ...bind("name") })),
      !exists && h("label", { key: "port" }, "Port, only if the component listens on a socket", h("input", { type: "number", min: 1, max: 65535, ...bind("port") })),
      form.error !== "" && h("p", { class: "why", role: "alert" }, form.error),
      h("button", { disabled: form.step !== "" }, form.step || (exists ? "Upload and update" : "Upload and deploy"))),
    result(changed),
    h("p", { class: "command" }, h("code", null, `skep image load FILE -t ${tag}`)),
  ]];
}

/**
 * @param {File} file
 * @param {string} stack
 * @param {string} tag
 * @param {() => void} changed
 */
async function deploy(file, stack, tag, changed) {
  const { name, port } = form;
  const { kind, digest } = await post(`/api/upload?tag=${encodeURIComponent(tag)}`, file);
  form.step = "Deploying …";
  changed();
  const [service, image] = [`${stack}_${name}`, `${tag}@${digest}`];
  let done;
  if (serviceNamed(service)) {
    done = await post("/api/act", { act: "image", service, image });
  } else {
    const rest = kind === "wasi:http/proxy" || port ? await expose(name, Number(port)) : { deploy: { restart_policy: { condition: "on-failure" } } };
    const compose = JSON.stringify({ services: { [name]: { image, ...rest } } });
    done = await post("/api/deploy", { stack, compose, then: "deploy" });
  }
  Object.assign(form, { deployed: service, warnings: done.warnings });
}

/**
 * The compose keys that give a service a URL: a route in the tenant's domain, or else a free port.
 * @param {string} name
 * @param {number} port Zero for an HTTP handler.
 */
async function expose(name, port) {
  /** @type {string | undefined} */
  const domain = link.stack ? (await get("/api/tenants")).tenants[0]?.domains[0] : undefined;
  if (!domain) return { ports: [{ target: port || 80 }] };
  /** @type {import("./routes.js").Route[]} */
  const taken = await get("/api/routes");
  const isTaken = taken.some((route) => route.name === domain);
  const host = isTaken ? ((await get(`/api/me?app=${name}`)).host ?? `${name}.${domain}`) : domain.replace("*", name);
  return { "x-skep": { routes: [port ? { host, port } : host] } };
}

/** @param {() => void} changed */
function result(changed) {
  const service = serviceNamed(form.deployed);
  if (!service) return null;
  const state = health(service, [...swarm.task.values()].filter((task) => task.service === service.id));
  return h("section", { class: "differences", "aria-label": "Result", "aria-live": "polite" },
    h("p", { class: "heading" }, h("strong", null, service.name), h("span", { class: "state", "data-is": state.is }, state.word)),
    state.why.map((line) => h("p", { class: "why", "data-is": state.is }, line)),
    state.note && h("p", { key: "note", class: "soft" }, state.note),
    form.warnings.map((warning) => h("p", { class: "soft" }, warning)),
    service.done > 0 && links(service, changed),
    h("p", { class: "links" }, h("a", { href: `#/service/${service.id}` }, "Logs and details")));
}
