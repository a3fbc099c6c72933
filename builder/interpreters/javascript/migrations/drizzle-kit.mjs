// Stands in for `drizzle-kit migrate`, which needs esbuild. The app's own drizzle-orm does the work.

import { fromApp, loadEnvFile, readSettings, runOnly } from "./settings.mjs";

/** @typedef {(driver: any, login: any) => any} Connect */
/** @type {Record<string, [string, string, Connect][]>} Each package, with drizzle-orm's name for it. */
const DRIVERS = {
  postgresql: [
    [
      "pg",
      "node-postgres",
      (pg, { url, ...rest }) =>
        new pg.Pool(url ? { connectionString: url, max: 1 } : { ...rest, max: 1 }),
    ],
    [
      "postgres",
      "postgres-js",
      (open, { url, ...rest }) => (url ? open(url, { max: 1 }) : open({ ...rest, max: 1 })),
    ],
  ],
  mysql: [
    ["mysql2/promise", "mysql2", (mysql, login) => mysql.createConnection(login.url ?? login)],
  ],
  sqlite: [
    [
      "better-sqlite3",
      "better-sqlite3",
      (Database, { url }) => new Database(url.replace(/^file:/, "")),
    ],
  ],
};

/** @param {string} name */
function isInstalled(name) {
  try {
    return Boolean(fromApp.resolve(name));
  } catch {
    return false;
  }
}

runOnly("drizzle-kit", "migrate", async () => {
  loadEnvFile();
  const { settings } = (await readSettings("drizzle")) ?? {};
  if (!settings?.dbCredentials)
    throw new Error("the image has no drizzle.config with `dbCredentials`");
  const { dialect, driver, dbCredentials, out = "drizzle", migrations = {} } = settings;
  const found = driver ? undefined : DRIVERS[dialect]?.find(([name]) => isInstalled(name));
  if (!found)
    throw new Error(`\`${driver ?? dialect}\` needs pg, postgres, mysql2 or better-sqlite3`);
  const [name, directory, connect] = found;
  const client = await connect(fromApp(name), dbCredentials);
  const isEarly = fromApp("drizzle-orm/version").npmVersion.startsWith("0.");
  const database = fromApp(`drizzle-orm/${directory}`).drizzle(isEarly ? client : { client });
  await fromApp(`drizzle-orm/${directory}/migrator`).migrate(database, {
    migrationsFolder: out,
    migrationsTable: migrations.table,
    migrationsSchema: migrations.schema,
  });
  await (client.end ?? client.close).call(client);
  console.log(`The database has all migrations of ${out}`);
});
