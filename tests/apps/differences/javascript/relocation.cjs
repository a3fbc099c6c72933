// The steps of relocation.sh. Each is a task with SKEP_SQLITE_DIRECTORY=/data.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { DatabaseSync } = require("node:sqlite");

/** Returns the notes. */
function run(name, script = "", options = {}) {
  const connection = new DatabaseSync(name, options);
  connection.exec(script);
  const rows = connection.prepare("SELECT note FROM orders").all();
  connection.close();
  return rows.map((it) => it.note).join();
}

const add = (note) => `CREATE TABLE IF NOT EXISTS orders (note); INSERT INTO orders VALUES ('${note}')`;
const onVolume = (name) => fs.existsSync(`/data/${name}`);

/** Stands for an image with another version of a file. */
function ship(name, note) {
  run("/tmp/next", `DROP TABLE IF EXISTS orders; ${add(note)}`);
  const { SKEP_SQLITE_DIRECTORY } = process.env;
  delete process.env.SKEP_SQLITE_DIRECTORY;
  fs.copyFileSync("/tmp/next", name);
  Object.assign(process.env, { SKEP_SQLITE_DIRECTORY });
}

const STEPS = {
  together: () => run("shipped.bin", add("new")),
  first() {
    assert.equal(run("shipped.bin"), "done,new,new,new");
    assert.equal(run("unfinished.bin"), "done");
    assert.ok(!fs.existsSync("var/db/shop #1"));
    fs.mkdirSync("var/db", { recursive: true });
    run("file:var/db/shop%20%231?mode=rwc", add("one"));
    run("own/kept.db", add("own"));
    run("/tmp/other.db", add("other"));
    assert.deepEqual(["var/db/shop #1", "own", "tmp"].map(onVolume), [true, false, false]);
    for (const name of ["read.db", "written.db", "removed.db"]) ship(name, "old");
    assert.equal(run("read.db", "", { readOnly: true }), "old");
    assert.ok(!onVolume("read.db"));
    run("read.db");
    run("removed.db");
    run("written.db", add("mine"));

    const mode = "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL";
    const logging = new DatabaseSync("/data/logging");
    logging.exec(`${mode}; ${add("logged")}`);
    for (const suffix of ["", "-wal"]) fs.copyFileSync(`/data/logging${suffix}`, `log.db${suffix}`);
    assert.ok(fs.statSync("log.db-wal").size > 0);
    assert.equal(run("log.db"), "logged");
  },
  second() {
    const name = "var/db/shop #1";
    assert.ok(fs.existsSync(name) && fs.existsSync("var/db"));
    assert.equal(run(name, "", { readOnly: true }), "one");
    assert.equal(fs.statSync(name).size, fs.readFileSync(`/data/${name}`).length);
    fs.copyFileSync(name, "backup");
    run(name, add("two"));
    fs.renameSync(name, "renamed");
    assert.deepEqual([fs.existsSync(name), onVolume("renamed")], [false, true]);
    fs.renameSync("backup", name);
    assert.deepEqual([run(name), run("renamed"), fs.existsSync("backup")], ["one", "one,two", false]);

    for (const name of ["read.db", "written.db", "removed.db"]) ship(name, "later");
    assert.deepEqual([run("read.db"), run("written.db")], ["later", "old,mine"]);
    fs.unlinkSync("removed.db");
    assert.ok(!fs.existsSync("removed.db"));
    assert.equal(run("removed.db", add("fresh")), "fresh");
  },
  mounted() {
    assert.equal(run("mounted.db", add("mounted")), "done,mounted");
    assert.ok(!onVolume("mounted.db"));
  },
  store() {
    run("stored.db", add("stored"));
    assert.ok(!onVolume("stored.db"));
  },
  invalid: () => assert.throws(() => run("any.db"), /must be the absolute path of a writable volume/),
};
STEPS[process.argv[2]]();
