//! Small projects that npm or pnpm installs and Node.js runs, and that Skep builds and runs.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Daemon, repository};

use crate::pages::write_files;
use crate::source_apps::{add_interpreter, shell};

const PNPM: &str = "12.31.0";
const NPM: &str = "11.13.0";
/// Prints the version of `ms`, the length of its code, and a result that a patch changes.
const APP: &str = "try {
    const code = require('fs').readFileSync(require.resolve('ms'), 'utf8');
    console.log(require('ms/package.json').version, code.length, require('ms')('1s'));
} catch (error) { console.log(error.code) }";
const PATCH: &str = "diff --git a/node_modules/ms/index.js b/node_modules/ms/index.js
--- a/node_modules/ms/index.js
+++ b/node_modules/ms/index.js
@@ -4,3 +4,3 @@
 \n-var s = 1000;
+var s = 7;
 var m = s * 60;
";
const EDIT: &str = "const fs = require('fs'), file = 'node_modules/ms/index.js';
    fs.writeFileSync(file, fs.readFileSync(file, 'utf8').replace('s = 1000', 's = 7'));";
/// Skep cannot tell what this script does, and stops.
const UNKNOWN_SCRIPT: &str = "unknown-script";

/// A name, the manager, package.json, and the end of the original's output.
fn projects() -> Vec<(&'static str, &'static str, Value, &'static str)> {
    let ms = json!({ "ms": "2.1.2" });
    let with_scripts = |scripts: Value| {
        let tools = json!({ "patch-package": "8.0.1" });
        json!({ "dependencies": ms, "devDependencies": tools, "scripts": scripts })
    };
    let edited = |script: &str| json!({ "dependencies": ms, "scripts": { "postinstall": script } });
    let engines = json!({ "packageManager": { "name": "pnpm", "version": PNPM } });
    let indirect = json!({ "postinstall": "npm run a", "a": "npm run b", "b": "patch-package" });
    let optional = json!({ "optionalDependencies": { "ms": "2.1.2", "fsevents": "2.3.3" } });
    vec![
        ("pnpm-init", "pnpm", Value::Null, " 1000"),
        ("dev-engines", "pnpm", json!({ "dependencies": ms, "devEngines": engines }), " 1000"),
        ("optional", "npm", optional.clone(), " 1000"),
        ("pnpm-optional", "pnpm", optional, " 1000"),
        ("peer", "npm", json!({ "peerDependencies": ms }), " 1000"),
        ("postinstall", "npm", with_scripts(json!({ "postinstall": "patch-package" })), " 7"),
        ("prepare", "npm", with_scripts(json!({ "prepare": "patch-package" })), " 7"),
        ("indirect", "npm", with_scripts(indirect), " 7"),
        ("program", "npm", edited("node edit.cjs"), " 7"),
        ("pnpm-patch", "pnpm", json!({ "dependencies": ms, "devEngines": engines }), " 7"),
        (UNKNOWN_SCRIPT, "npm", edited("sh edit.sh"), " 7"),
    ]
}

/// The files of a project, which has no `package.json` if `pnpm init` writes it.
fn files(name: &str, manifest: &Value) -> Vec<(String, String)> {
    let mut files = vec![("app.cjs", APP.to_owned())];
    files.extend((!manifest.is_null()).then(|| ("package.json", manifest.to_string())));
    if name == "pnpm-patch" {
        files.push(("patches/ms.patch", PATCH.replace("node_modules/ms/", "")));
        let settings = "patchedDependencies:\n  ms@2.1.2: patches/ms.patch\n";
        files.push(("pnpm-workspace.yaml", settings.to_owned()));
    } else if manifest["devDependencies"].is_object() {
        files.push(("patches/ms+2.1.2.patch", PATCH.to_owned()));
    } else if manifest["scripts"].is_object() {
        files.extend([("edit.cjs", EDIT.to_owned()), ("edit.sh", "node edit.cjs".to_owned())]);
    }
    files.into_iter().map(|(path, text)| (path.to_owned(), text)).collect()
}

#[test]
#[ignore = "run by `cargo xtask soak originals`"]
fn an_image_has_the_packages_that_npm_and_pnpm_install() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "JavaScript")?;
    let tools = repository().join("target/originals/npm").display().to_string();
    shell(&daemon, &format!("npm install --prefix '{tools}' pnpm@{PNPM} npm@{NPM} >&2"))?;
    for (name, manager, manifest, ending) in projects() {
        write_files(&daemon.dir().join(name), &files(name, &manifest))?;
        let init = if manifest.is_null() { "pnpm init; pnpm add ms@2.1.2;" } else { "" };
        // Skep gets the lock file, and neither the packages nor these managers.
        let install = format!(
            "cd {name}; PATH='{tools}/node_modules/.bin':$PATH
             {{ {init} {manager} install; }} >&2; node app.cjs; rm -rf node_modules"
        );
        let original = shell(&daemon, &install)?;
        ensure!(original.trim_end().ends_with(ending), "{name}: the original printed {original}");
        let build = format!("cd {name}; skep build -t {name} --target js:app.cjs 2>&1");
        if name == UNKNOWN_SCRIPT {
            let refused = shell(&daemon, &build.replace("skep build", "! skep build"))?;
            ensure!(refused.contains("the script `postinstall` does not run"), "{refused}");
            continue;
        }
        let said = shell(&daemon, &build)?;
        let own = shell(&daemon, &format!("skep run --rm {name} node app.cjs"))?;
        ensure!(own == original, "{name}: {own} instead of {original}{said}");
        ensure!(!said.contains("Warning"), "{name}: {said}");
    }
    Ok(())
}
