//! The packages whose commands a JavaScript app runs, and the `devDependencies` that its image has.
//!
//! `pack/development.mjs` adds those that the app imports.

use serde_json::{Value, json};

use super::follow::is_among;
use super::launch::{self, Step};
use crate::diagnostics::{Effect, warnings};
use crate::facts::Facts;

/// The commands that work without further processes, with their packages.
const COMMANDS: [(&str, &str); 13] = [
    ("db-migrate", "db-migrate"),
    ("drizzle-kit", "drizzle-orm"),
    ("fastify", "fastify-cli"),
    ("knex", "knex"),
    ("micro", "micro"),
    ("migrate-mongo", "migrate-mongo"),
    ("node-pg-migrate", "node-pg-migrate"),
    ("prisma", "@prisma/client"),
    ("react-router-serve", "@react-router/serve"),
    ("remix-serve", "@remix-run/serve"),
    ("sequelize", "sequelize-cli"),
    ("sequelize-cli", "sequelize-cli"),
    ("typeorm", "typeorm"),
];
/// The image has a stand-in for one command of each of these, which needs one of the drivers.
const STAND_INS: [(&[&str], &[&str]); 2] = [
    (
        &["prisma", "migrate", "deploy"],
        &["@prisma/adapter-pg", "@prisma/adapter-mariadb", "@prisma/adapter-better-sqlite3"],
    ),
    (&["drizzle-kit", "migrate"], &["pg", "postgres", "mysql2", "better-sqlite3"]),
];

/// The commands that only turn the project's files into others, with their packages.
const GENERATORS: [(&str, &str); 11] = [
    ("apidoc", "apidoc"),
    ("browserify", "browserify"),
    ("esbuild", "esbuild"),
    ("lessc", "less"),
    ("postcss", "postcss-cli"),
    ("prisma", "@prisma/client"),
    ("rollup", "rollup"),
    ("sass", "sass"),
    ("stylus", "stylus"),
    ("tailwindcss", "tailwindcss"),
    ("webpack", "webpack"),
];
/// Another package loads each of these by a name in the app's settings, so no import shows the need.
const PLUGINS: &str = "better-sqlite3 db-migrate-mysql db-migrate-pg ejs hbs mariadb mysql mysql2 pg \
    pg-hstore pino-pretty pug sqlite3 tedious";
/// A package with one of these in its name tests, checks or compiles code, which no task does.
const DEVELOPER_TOOLS: &str = "ava babel biomejs c8 chai cli commitlint concurrently cypress electron eslint \
    esbuild grunt gulp husky jasmine jest karma lint loader mocha next nodemon nx nyc playwright postcss \
    prettier prisma puppeteer rimraf rollup sass schematics sinon standard storybook stylelint supertest swc \
    tailwindcss tap testing ts tsup tsx turbo types typescript vite vitest webpack wrangler xo";

/// The project's package with this program, if a task can run it.
pub(super) fn package_of(facts: &Facts, file: &str) -> Option<&'static str> {
    let path = file.strip_prefix("node_modules/")?;
    let has = |(command, package): &(&str, &str)| {
        facts.package.lists(package)
            && (path.starts_with(&format!("{package}/")) || path == format!(".bin/{command}"))
    };
    COMMANDS.into_iter().find(has).map(|(_, package)| package)
}

/// Whether the step needs more of a migration tool than its stand-in has.
pub(super) fn exceeds_stand_in(facts: &Facts, step: &Step) -> bool {
    STAND_INS.iter().any(|(words, drivers)| {
        step.program() == words[0]
            && !(step.texts()[1..].starts_with(&words[1..])
                && drivers.iter().any(|it| facts.package.lists(it)))
    })
}

/// The effect of leaving out a step of a service's command.
pub(super) fn effect_without(step: &Step) -> Effect {
    let changes_tables = |word: &&str| ["migrate", "db", "push"].contains(word);
    let is_tool = STAND_INS.iter().any(|it| it.0[0] == step.program());
    if !(is_tool && step.texts().iter().any(changes_tables)) {
        return warnings::NOT_RUN;
    }
    warnings::UNMIGRATED.with_fix(format!(
        "run `skep port-forward DATABASE_SERVICE PORT`, and then `npx {}` on this machine, with \
         localhost in the database's address",
        step.shown()
    ))
}

/// A step before the server as `pack/development.mjs` runs it, if it only writes the server's files.
pub(super) fn generator(facts: &Facts, step: &Step) -> Option<Value> {
    let (command, package) = GENERATORS.into_iter().find(|it| it.0 == step.program())?;
    let (words, (mut variables, open)) = (step.texts(), step.split_variables());
    if command == "prisma" {
        step.has("generate").then_some(())?;
        // Its settings may require one, although it does not connect.
        variables.insert(0, ("DATABASE_URL".into(), "postgresql://localhost/unused".into()));
    }
    let stays =
        |it: &&str| ["-w", "-cw", "serve", "watch"].contains(it) || it.starts_with("--watch");
    let is_fixed = open.is_empty() && !step.words.iter().any(|word| word.is_expanded);
    let is_plain = is_fixed && step.directory.is_empty() && !words.iter().any(stays);
    (is_plain && !launch::is_built(facts, step) && facts.package.lists(package))
        .then(|| json!({ "command": command, "words": words[1..], "variables": variables }))
}

/// The packages that an image has whether or not they are imported. `words` are those of its commands.
pub(super) fn dependencies<'a>(
    facts: &Facts,
    words: impl Iterator<Item = &'a String>,
    is_development: bool,
    has_development: bool,
) -> Vec<String> {
    let listed = facts.package.dependencies().chain(facts.package.optional_dependencies());
    let mut all = Vec::from_iter(listed.map(|it| it.0.to_owned()));
    let plugins = PLUGINS.split_whitespace().filter(|it| is_development && facts.package.lists(it));
    let is_tool = |name: &str| {
        name.split(['@', '/', '-', '.']).any(|it| is_among(DEVELOPER_TOOLS, it))
            || GENERATORS.iter().any(|it| it.1 == name && it.0 != "prisma")
    };
    let others = facts.package.build_dependencies().map(|it| it.0);
    let others = others.filter(|name| has_development && !is_tool(name));
    for name in words.filter_map(|word| package_of(facts, word)).chain(plugins).chain(others) {
        if !all.iter().any(|it| it == name) {
            all.push(name.to_owned());
        }
    }
    all
}
