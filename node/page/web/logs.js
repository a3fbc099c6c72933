// What tasks write, as they write it.

import { h } from "./dom.js";
import { subscribe } from "./stream.js";
import { swarm } from "./swarm.js";
import { hue, taskName } from "./words.js";

/** Lines that are kept: a browser shows no more without slowing down. */
const LINES_MAX = 3000;
/** What is drawn at once. A flood of output then waits, and leaves the browser time for the user. */
const [BATCH_LINES_MAX, BATCH_CHARS_MAX] = [200, 20000];
const PAUSE_MS = 100;
/** Colours and the like, which terminals understand. */
const ESCAPES = /\x1b\[[0-9;?]*[A-Za-z]/g;
const TIME = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
const CLOCK = new Intl.DateTimeFormat("en", TIME);
const CALENDAR = new Intl.DateTimeFormat("en", { month: "short", day: "numeric", ...TIME });
const FULL = new Intl.DateTimeFormat(undefined, { dateStyle: "short", timeStyle: "medium" });

/** `hooks.decorate` turns the text of a line into a text or an element. `hooks.read` gets all lines, even those that are skipped. */
export function logs(query, command, hooks = {}) {
  return h("section", { key: `logs ${query}`, class: "logs", "aria-labelledby": "logs" },
    h("h3", { id: "logs" }, "Logs"),
    h("input", { type: "search", placeholder: "Filter lines …", "aria-label": "Filter lines", oninput: filter }),
    h("div", { class: "lines", role: "log", "aria-labelledby": "logs", tabindex: 0, start: (box) => follow(box, query, hooks) }),
    h("p", { class: "command" }, h("code", null, command)));
}

function follow(box, query, { decorate, read }) {
  // Lines, and the texts of notes.
  let waiting = [];
  let [skipped, timer] = [0, 0];
  const draw = () => {
    timer = 0;
    if (waiting.length === 0) return;
    const began = performance.now();
    const wanted = box.parentElement?.querySelector("input").value ?? "";
    const atEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 40;
    if (skipped > 0) box.append(note(`${skipped} lines came too fast to be shown.`));
    skipped = 0;
    for (let count = 0, chars = 0; waiting.length > 0 && count < BATCH_LINES_MAX && chars < BATCH_CHARS_MAX; count++) {
      const next = waiting.shift();
      chars += next.text?.length ?? 0;
      box.append(next.task === undefined ? note(next) : line(next, wanted, decorate));
    }
    for (let extra = box.childElementCount - LINES_MAX; extra > 0; extra--) box.firstElementChild.remove();
    if (atEnd) box.scrollTop = box.scrollHeight;
    timer = setTimeout(draw, PAUSE_MS + 4 * (performance.now() - began));
  };
  const add = (items) => {
    waiting = waiting.concat(items);
    skipped += waiting.splice(0, waiting.length - LINES_MAX).length;
    if (!timer) draw();
  };
  const noted = new Set();
  const notes = (texts) => texts.filter((text) => !noted.has(text) && noted.add(text));
  const event = (type, data, { isPoll }) => {
    if (type === "message") {
      const { lines, warnings } = JSON.parse(data);
      for (const each of lines) each.text = each.text.replace(ESCAPES, "");
      read?.(lines);
      add([...lines, ...notes(warnings)]);
    } else if (type === "broken") {
      add(notes([data]));
    } else if (type === "end" && !isPoll) {
      close();
      add(["End of log."]);
    }
  };
  const close = subscribe(`/api/logs?${query}`, { event, resumes: true });
  return () => {
    close();
    clearTimeout(timer);
  };
}

function line({ task, at, stderr, text }, wanted, decorate = String) {
  const element = document.createElement("p");
  const row = swarm.task.get(task);
  const from = document.createElement("span");
  from.className = "from";
  from.style.setProperty("--hue", hue(task));
  from.textContent = row ? taskName(row).replace(/^.*_/, "") : task.slice(0, 6);
  const time = document.createElement("time");
  const date = new Date(at);
  time.dateTime = date.toISOString();
  time.title = FULL.format(date);
  time.textContent = (date.toDateString() === new Date().toDateString() ? CLOCK : CALENDAR).format(date);
  element.append(time, from, decorate(text));
  element.classList.toggle("stderr", stderr);
  element.hidden = !element.textContent.toLowerCase().includes(wanted.toLowerCase());
  return element;
}

function note(text) {
  const element = document.createElement("p");
  element.className = "note";
  element.textContent = text;
  return element;
}

function filter({ target }) {
  const wanted = target.value.toLowerCase();
  for (const element of target.parentElement.querySelectorAll(".lines p")) {
    element.hidden = !element.textContent.toLowerCase().includes(wanted);
  }
}
