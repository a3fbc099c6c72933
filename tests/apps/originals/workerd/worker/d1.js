export function d1(db) {
  const rows = (text, ...values) =>
    db
      .prepare(text)
      .bind(...values)
      .raw();
  const bound = (value) => () => rows("SELECT typeof(?1), quote(?1), ?1", value);
  const facts = ({ success, results, meta }) => [success, results, meta.changes];
  /** Whether `work` fails, and the rows that it leaves. */
  const effect = (work) => async () => {
    await rows("DELETE FROM items WHERE name <> 'tea'");
    const failure = await work().then(
      () => "ok",
      (error) => /^D1_\w+/.exec(error.message)?.[0],
    );
    return [failure, await rows("SELECT name, cents FROM items ORDER BY name")];
  };
  const add = (name, cents = 1) => `INSERT INTO items (name, cents) VALUES ('${name}', ${cents})`;
  const script = (text, ...values) => effect(() => rows(text, ...values));
  const batch = (...texts) => effect(() => db.batch(texts.map((it) => db.prepare(it))));
  const message = (text, part) => () => rows(text).catch((error) => part.exec(error.message)?.[0]);
  return {
    "D1 migrations": () => rows("SELECT id, name FROM d1_migrations ORDER BY id"),
    "D1 migrated rows": () => rows("SELECT * FROM log"),

    "D1 whole number": bound(100),
    "D1 fraction": bound(0.5),
    "D1 large number": bound(2 ** 60),
    "D1 negative zero": bound(-0),
    "D1 NaN": bound(NaN),
    "D1 Infinity": bound(Infinity),
    "D1 boolean": bound(true),
    "D1 null": bound(null),
    "D1 text": bound("é 😀 '"),
    "D1 bytes": bound(Uint8Array.of(1, 255)),
    "D1 no bytes": bound([]),
    "D1 array": bound([1, 2.5]),
    "D1 array of texts": bound(["1"]),
    "D1 ArrayBuffer": bound(Uint8Array.of(1, 2).buffer),
    "D1 wide array": bound(Uint16Array.of(1, 258)),
    "D1 DataView": bound(new DataView(new ArrayBuffer(2))),
    "D1 undefined": bound(undefined),
    "D1 BigInt": bound(1n),
    "D1 Date": bound(new Date(0)),
    "D1 division": () => rows("SELECT cents / ?, cents % ?, ? || '' FROM items", 100, 100, 7),
    "D1 affinity": () =>
      rows(
        "INSERT INTO kinds VALUES (?1, ?1, ?1, ?1, ?1) RETURNING quote(i), quote(t), quote(r), quote(n), quote(b)",
        5,
      ),
    "D1 number as a limit": () => rows("SELECT name FROM items WHERE id = ? LIMIT ?", 1, 1),
    "D1 number in JSON": () => rows("SELECT json_array(?), substr('abc', ?)", 1, 2),
    "D1 extreme results": () => rows("SELECT 9007199254740993, 9e999, -9e999, -0.0, x''"),
    "D1 numbered parameters": () => rows("SELECT ?2, ?1", "a", "b"),
    "D1 named parameters": () => rows("SELECT :a, :a, @b", "a", "b"),
    "D1 too few parameters": () => rows("SELECT ?, ?", 1),
    "D1 too many parameters": () => rows("SELECT ?", 1, 2),
    "D1 quoted text": () => rows('SELECT "a text"'),

    "D1 script": () => rows("SELECT 1; SELECT 2 AS b, ';' /* ; */;"),
    "D1 script that fails": script(`${add("jam")}; ${add("tea")}`),
    "D1 script with a syntax error": script(`${add("jam")}; nonsense`),
    "D1 script with parameters": script(`${add("jam")}; ${add("oil", "?")};`, 3),
    "D1 script with early parameters": script(`${add("jam", "?")}; ${add("oil", "?")}`, 3),
    "D1 script that creates a table": () => rows("CREATE TABLE a (b); SELECT ?, * FROM a", 1),
    "D1 script with a trigger": script(
      `CREATE TRIGGER doubled AFTER INSERT ON items BEGIN
         UPDATE items SET cents = CASE WHEN 1 THEN cents * 2 END WHERE id = new.id; SELECT 1;
       END; ${add("jam", 2)}; DROP TRIGGER doubled`,
    ),
    "D1 deferred keys": () =>
      rows(`PRAGMA defer_foreign_keys = ON; INSERT INTO orders VALUES (9);
        INSERT INTO items VALUES (9, 'late', 1); DELETE FROM orders RETURNING item`),
    "D1 foreign keys stay on": script("PRAGMA foreign_keys = OFF; INSERT INTO orders VALUES (99)"),
    "D1 OR FAIL": script("INSERT OR FAIL INTO items (name) VALUES ('jam'), ('tea')"),
    async "RAISE(FAIL)"() {
      await rows("INSERT INTO guarded VALUES (1), (2)").catch(() => {});
      return rows("SELECT * FROM guarded");
    },
    "D1 BEGIN": script(`/* a */ BEGIN; ${add("jam")}; COMMIT`),
    "D1 COMMIT in a script": script(`${add("jam")}; COMMIT; ${add("tea")}`),
    "D1 SAVEPOINT": script(`${add("jam")}; SAVEPOINT a`),
    "D1 no statement": () => rows(" -- nothing"),
    "SELECT 1; -- comment": () => rows("SELECT 1; -- one"),
    "D1 empty statement": () => rows("SELECT 1;; SELECT 2"),

    "D1 batch": async () => {
      const texts = [add("rye"), "SELECT 1 AS a", `${add("oat")}; UPDATE items SET cents = cents`];
      await rows("DELETE FROM items WHERE name <> 'tea'");
      return (await db.batch(texts.map((it) => db.prepare(it)))).map(facts);
    },
    "D1 batch that fails": batch(add("jam"), add("tea")),
    "D1 batch with COMMIT": batch(add("jam"), "COMMIT", add("tea")),
    "D1 batch with a comment": async () =>
      (await db.batch([db.prepare("-- a"), db.prepare("SELECT 1 AS a")])).map(facts),
    "D1 empty batch": batch(),
    "D1 exec": async () => (await db.exec("SELECT 1\n\n-- a\nSELECT 2; SELECT 3\n")).count,
    "D1 exec that fails": effect(() => db.exec(`${add("jam")}\n${add("tea")}`)),
    "D1 exec with BEGIN": effect(() => db.exec(`BEGIN\n${add("jam")}\nCOMMIT`)),
    "D1 exec across lines": () => db.exec("SELECT\n1"),

    "D1 run": async () => facts(await db.prepare(`${add("fig")} RETURNING name`).run()),
    "D1 row ID": async () => (await db.prepare(add("nut")).run()).meta.last_row_id,
    "D1 first": () =>
      Promise.all([
        db.prepare("SELECT 1 AS a, 2 AS a").first(),
        db.prepare("SELECT NULL AS a").first("a"),
        db.prepare("SELECT 1 WHERE 0").first("a"),
      ]),
    "D1 missing column": () => db.prepare("SELECT 1 AS a").first("b"),
    "D1 column names": () => db.prepare("SELECT 1 AS a, 2 WHERE 0").raw({ columnNames: true }),
    "D1 statement's fields": () => {
      const { statement, params } = db.prepare("SELECT ?, ?").bind(true, "a");
      return [statement, params];
    },
    "D1 session": () => db.withSession().prepare("SELECT 1 AS a").first(),
    "D1 unique message": message(add("tea"), /^.*SQLITE_CONSTRAINT\b/),
    "D1 foreign key message": message("INSERT INTO orders VALUES (99)", /^.*_CONSTRAINT\b/),
    "D1 missing table message": message("SELECT * FROM missing", /^.*missing/),
    "error.message": message("SELECT FROM", /.*/),

    "meta.rows_read": async () => (await db.prepare("SELECT * FROM items").all()).meta.rows_read,
    "meta.last_row_id": async () => (await db.prepare("SELECT 1").all()).meta.last_row_id,
    "meta.changed_db": async () => (await db.prepare("CREATE TABLE b (c)").run()).meta.changed_db,
    getBookmark: async () => {
      const session = db.withSession();
      await session.prepare("SELECT 1").run();
      return typeof session.getBookmark();
    },
    "sqlite_version()": async () => (await rows("SELECT sqlite_version()")).length,
    "?101": async () => (await rows(`SELECT ?101`, ...Array(101).fill(1))).length,
  };
}
