// Probes of SQLite in read-only directories. python/volumes.py has the same, with the same outcomes.
//
// The arguments are a directory, and the same directory mounted read-only. A third makes this one of
// several tasks.

const fs = require("node:fs");
const { DatabaseSync } = require("node:sqlite");

const [writable, protectedDirectory, ...role] = process.argv.slice(2);
const ROWS = `CREATE TABLE orders (note); WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)
  INSERT INTO orders SELECT zeroblob(100) FROM n`;
const SPILL = "PRAGMA cache_size = 2; BEGIN IMMEDIATE; UPDATE orders SET note = 'unfinished'";
const COUNT = "SELECT count(*) FROM orders";
const UNFINISHED = `${COUNT} WHERE note = 'unfinished'`;
const ADD = "INSERT INTO orders VALUES (1)";

function writer(name, script = "", timeout = 0) {
  const connection = new DatabaseSync(`${writable}/${name}`, { timeout });
  connection.exec(script);
  return connection;
}

const reader = (name, directory = protectedDirectory, timeout = 0) =>
  new DatabaseSync(`${directory}/${name}`, { readOnly: true, timeout });

/** The first value of the last statement, or SQLite's primary code. */
function outcome(connect, script) {
  try {
    const connection = connect instanceof DatabaseSync ? connect : connect();
    const [row] = script
      .split(";")
      .map((statement) => connection.prepare(statement).all())
      .at(-1);
    return row ? Object.values(row)[0] : "ok";
  } catch (error) {
    return `error ${error.errcode & 255}`;
  }
}

const outcomes = (...steps) => steps.map((step) => outcome(...step));

function copy(name, target, ...suffixes) {
  for (const suffix of ["", ...suffixes])
    fs.copyFileSync(`${writable}/${name}${suffix}`, `${writable}/${target}${suffix}`);
}

const PROBES = {
  commits() {
    const [one, two] = [writer("commits", ROWS), reader("commits")];
    return [
      ...outcomes([two, COUNT], [one, ADD], [two, COUNT], [one, `BEGIN; ${ADD}`], [two, COUNT]),
      ...outcomes([one, "COMMIT"], [two, COUNT], [two, ADD]),
    ];
  },
  "a transaction beyond the cache"() {
    const [one, two] = [writer("spills", `${ROWS}; ${SPILL}`), reader("spills")];
    return outcomes([two, UNFINISHED], [one, "ROLLBACK"], [two, UNFINISHED]);
  },
  "readers before a commit"() {
    const [one, two, three] = [writer("readers", ROWS), reader("readers"), reader("readers")];
    return [
      ...outcomes([two, `BEGIN; ${COUNT}`], [three, `BEGIN; ${COUNT}`], [one, `BEGIN; ${ADD}`]),
      ...outcomes([two, "COMMIT"], [one, "COMMIT"], [two, COUNT], [three, "COMMIT"]),
      ...outcomes([one, "COMMIT"], [two, COUNT]),
    ];
  },
  "a hot journal"() {
    const crashed = writer("crashed", `${ROWS}; ${SPILL}`);
    copy("crashed", "hot", "-journal");
    crashed.close();
    const two = reader("hot");
    return outcomes([two, UNFINISHED], [writer("hot"), UNFINISHED], [two, UNFINISHED]);
  },
  "a log"() {
    const mode = "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL";
    const logging = writer("logging", `${mode}; ${ROWS}`);
    copy("logging", "logged", "-wal");
    logging.close();
    return outcome(() => reader("logged"), COUNT);
  },
  "a writer that asks for a log"() {
    const [one, two] = [writer("wanted", `PRAGMA journal_mode = WAL; ${ROWS}`), reader("wanted")];
    return outcomes([two, COUNT], [one, ADD], [two, COUNT]);
  },
  "journal_mode=WAL"() {
    writer("left", ROWS).close();
    fs.writeFileSync(`${writable}/left`, fs.readFileSync(`${writable}/left`).fill(2, 18, 20));
    return outcome(() => reader("left"), COUNT);
  },
  "BEGIN IMMEDIATE"() {
    writer("original", ROWS).close();
    copy("original", "copy");
    const [one, two] = [writer("copy"), reader("copy")];
    return outcomes(
      [two, `BEGIN; ${COUNT}`],
      [one, "BEGIN IMMEDIATE"],
      [two, "COMMIT"],
      [one, ADD],
    );
  },
  "the image": () =>
    ["shipped.bin", "unfinished.bin"].map((name) => outcome(reader(name, __dirname), UNFINISHED)),
};

const ROLES = {
  create: () => outcome(writer("shared", ROWS), COUNT),
  write() {
    const one = writer("shared", "", 300_000);
    const all = Array.from({ length: 4 }, () => outcome(one, `${SPILL}; ROLLBACK; ${ADD}`));
    return [...new Set(all)].sort();
  },
  /** Until two writers have ended. */
  read() {
    const [two, seen] = [reader("shared", protectedDirectory, 300_000), new Set([0])];
    while (outcome(two, COUNT) < 1008) seen.add(outcome(two, UNFINISHED));
    return [[...seen].sort(), outcome(two, COUNT)];
  },
};

const chosen = role.length > 0 ? { [role.join(" ")]: ROLES[role[0]] } : PROBES;
for (const [name, probe] of Object.entries(chosen))
  console.log(`${name}\t${JSON.stringify(probe())}`);
