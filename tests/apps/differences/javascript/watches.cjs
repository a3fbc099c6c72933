// Watching files.

const { on, once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");

/** Gives `work` a new directory with the file `a`. */
const inDirectory = (work) => async () => {
  const directory = fs.mkdtempSync(`${os.tmpdir()}/watch-`);
  fs.writeFileSync(`${directory}/a`, "abc");
  try {
    return await work(directory);
  } finally {
    fs.rmSync(directory, { recursive: true });
  }
};

/** The events before the one for `last`. */
async function eventsUntil(watcher, last) {
  const events = [];
  for await (const [change, name] of on(watcher, "change")) {
    if (name === last) break;
    events.push(`${change} ${name}`);
  }
  watcher.close();
  return events;
}

module.exports = {
  "the events of a directory": inDirectory((directory) => {
    const watcher = fs.watch(directory);
    fs.writeFileSync(`${directory}/a`, "def");
    fs.writeFileSync(`${directory}/b`, "new");
    fs.renameSync(`${directory}/b`, `${directory}/c`);
    fs.unlinkSync(`${directory}/a`);
    fs.mkdirSync(`${directory}/d`);
    fs.writeFileSync(`${directory}/d/below`, "new");
    fs.readFileSync(`${directory}/c`);
    fs.mkdirSync(`${directory}/end`);
    return eventsUntil(watcher, "end");
  }),
  "a write to a watched file's descriptor": inDirectory((directory) => {
    const [fd, watcher] = [fs.openSync(`${directory}/a`, "a"), fs.watch(`${directory}/a`, "hex")];
    fs.writeSync(fd, "d");
    fs.closeSync(fd);
    return once(watcher, "change").finally(() => watcher.close());
  }),
  // On Skep, only a scan finds what is written through another path.
  "fs.watch": inDirectory((directory) => {
    fs.symlinkSync(".", `${directory}/link`);
    const watcher = fs.watch(directory);
    fs.mkdirSync(`${directory}/link/brief`);
    fs.rmdirSync(`${directory}/link/brief`);
    fs.mkdirSync(`${directory}/link/end`);
    return eventsUntil(watcher, "end");
  }),
  "a recursive watch": inDirectory(async (directory) => {
    fs.mkdirSync(`${directory}/b`);
    const watcher = fs.watch(directory, { recursive: true });
    const timer = setInterval(() => fs.appendFileSync(`${directory}/b/c`, "c"), 10);
    await eventsUntil(watcher, "b/c");
    clearInterval(timer);
  }),
  "watching a missing file": () => fs.watch("/missing"),
  "fs.promises.watch": inDirectory(async (directory) => {
    const controller = new AbortController();
    const changes = fs.promises.watch(directory, { signal: controller.signal });
    setImmediate(() => fs.appendFileSync(`${directory}/a`, "d"));
    const { value } = await changes.next();
    controller.abort();
    return [{ ...value }, await changes.next().catch((error) => error.name)];
  }),
  "fs.watchFile": inDirectory(async (directory) => {
    const file = `${directory}/b`;
    const watcher = fs.watchFile(file, { interval: 5 }, () => {});
    const sizes = [];
    for (const step of [() => {}, () => fs.renameSync(`${directory}/a`, file), fs.unlinkSync]) {
      step(file);
      sizes.push((await once(watcher, "change")).map((it) => [it.size, it.isFile()]));
    }
    fs.unwatchFile(file);
    return sizes;
  }),
};
