use serde_json::json;

use super::*;

fn app(scripts: &serde_json::Value) -> (Box<JavaScriptApp>, Report) {
    let tools = json!({ "jest": "1", "sass": "1", "sequelize-cli": "1", "typeorm": "1" });
    let package = json!({ "scripts": scripts, "devDependencies": tools });
    match plan_in(project(&format!("package.json>{package}|app.js>|job.ts>")).path(), "") {
        (Ok(Plan::JavaScript(app, _)), report) => (app, report),
        _ => panic!("{scripts} is no app"),
    }
}

#[test]
fn a_script_gets_its_env_file_and_the_development_package_of_its_command() {
    for (script, words, packages) in [
        ("npx sequelize db:migrate", "node_modules/.bin/sequelize db:migrate", "sequelize-cli"),
        ("yarn typeorm-ts-node-commonjs run", "node_modules/.bin/typeorm run", "typeorm"),
        (
            "env-cmd -- ts-node -r tsconfig-paths/register ./node_modules/typeorm/cli.js run",
            "--import env-override:.env node_modules/typeorm/cli.js run",
            "typeorm",
        ),
        ("env-cmd -f .env.b tsx job.ts", "--import env-override:.env.b job.ts", ""),
        (
            "node --env-file=a --env-file b job.ts",
            "--import env-file:a --import env-file:b job.ts",
            "",
        ),
        ("ts-node-dev job.ts -- -d a", "job.ts -d a", ""),
        ("node job.ts -- -d a", "job.ts -- -d a", ""),
        ("env-cmd -e staging node job.ts", "", ""),
        ("knex migrate:latest", "", ""),
        ("jest", "", ""),
    ] {
        let (app, _) = app(&json!({ "job": script }));
        assert_eq!(app.scripts.get("job").map(|it| it.join(" ")).unwrap_or_default(), words);
        // Unlike the others, it is named like no tool, so every image has it.
        let mut others = app.dependencies.clone();
        others.retain(|it| it != "typeorm" || packages == "typeorm");
        assert_eq!(others.join(" "), packages, "{script}");
    }
}

#[test]
fn a_tool_before_the_server_is_run_by_the_build_or_named() {
    for (before, runs) in [
        ("sass a:b", true),
        ("sass --watch a:b", false),
        ("sass $(ls)", false),
        ("lessc a b", false),
    ] {
        let (app, report) = app(&json!({ "start": format!("{before} && node app.js") }));
        assert_eq!(app.options.generators.len(), usize::from(runs), "{before}");
        assert_eq!(report.messages().concat().contains("does not run"), !runs, "{before}");
    }
}

#[test]
fn the_names_of_an_env_template_have_no_part_of_a_value() {
    let text = "# OLD=1\nexport A=2\nKEY=\"first\nc2VjcmV0==\n\"\nB = '3'\n";
    assert_eq!(env_templates::only_names(text), "A=\nKEY=\nB=\n");
}
