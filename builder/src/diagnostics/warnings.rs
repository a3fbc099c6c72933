//! Every warning of a build, with its class.
//!
//! An [`Effect`] is the consequence and the fix of the lines that Skep does not follow, and lists them as one entry.
//! Unless it is a note, it stops the build until the user accepts each line's key. Any other warning is a note of the table.

use std::borrow::Cow;

/// Whether an item stops the build, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Note,
    /// A danger to data.
    Data,
    /// A danger: the app would lack a step that it was written with.
    Step,
    /// A danger: the image would have other code than the project states.
    Code,
}

/// The consequence of an item, and its fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(super) class: Class,
    pub(super) consequence: &'static str,
    pub(super) fix: Cow<'static, str>,
}

impl Effect {
    pub(crate) fn with_fix(self, fix: String) -> Self {
        Self { fix: fix.into(), ..self }
    }
}

macro_rules! effects {
    ($($(#[$doc:meta])* $class:ident $name:ident = $consequence:literal, fix $fix:expr;)*) => {
        $($(#[$doc])* pub(crate) const $name: Effect =
            Effect { class: Class::$class, consequence: $consequence, fix: Cow::Borrowed($fix) };)*
    };
}

pub(crate) const PROTECT: &str =
    "protect such files in `_headers` or leave them out, and remove the setting";
const CHOOSE: &str = "correct that, or set the build argument SKEP_DOCKERFILE=ignore";
const BEFORE_BUILD: &str = "if the app needs it, do it before the build and `COPY` the result, or move it to the script `build`";

effects! {
    Data MAY_PUBLISH = "the site may publish files that were not public with that setting", fix PROTECT;
    Data UNDELETED = "the image has the files that the line would delete, and may publish them",
        fix "delete them with a plain `rm`, or in the build script";
    Data UNPROTECTED = "the files that it should protect or leave out are public", fix "correct that, or remove the rule";
    Data UNGUARDED = "the app runs without those variables or checks, and may admit any client",
        fix "set the variables in the service, make the checks in the app, and remove the setting";
    Data NO_WORKER = "the Worker does not run, and the files that it guards may be public",
        fix "correct `main` or build that file, or name the app with a build target such as `js:worker.ts` or `static:public`";
    Data LOCAL_DATABASE = "everyone who can read the image gets this machine's data",
        fix "list it in .dockerignore, or confirm it there with `!PATH`";
    /// For a service whose last image was built from its Dockerfile.
    Data ABANDONED = "the service loses the paths and variables of its last image, and may not find its data", fix CHOOSE;
    /// For a Dockerfile that the user has chosen although the service's data is elsewhere.
    Data MOVES_DATA = "the app may miss its data, and keep new data outside the volume",
        fix "mount the volume where the app keeps its data";
    Data SHOWN_SECRETS = "`service inspect` shows their values",
        fix "read them with `wasi:config`, which gets them as secrets, or move them to `configFrom`";

    Step NOT_RUN = "the app starts without that step",
        fix "remove it from the command, and run it elsewhere, or with `skep service run` if it is Python or JavaScript";
    Step UNMIGRATED = "the database may lack the app's tables", fix "";
    Step NO_SCRIPT = "the script does not run, except for the steps that it always reaches",
        fix "remove that command from the script, or replace it with Python or JavaScript";
    Step UNSET = "its argument is empty or shorter, and may mean something else",
        fix "export the variable for `skep up`, or set it in a compose file";
    Step UNCHANGED = "the image has the app without the changes of that line",
        fix "make the change in the project or in the script `build`, and remove the line";
    Step OMITTED = "the image lacks what that step provides", fix "correct the step, or do it before the build and remove it";
    Step UNINSTALLED = "the app lacks what that script provides",
        fix "install the packages before the build, or move its commands to the script `build`";
    Step NO_RELEASE = "the app starts without that step", fix "add a migration service with that name and command, or remove the line";
    Step NO_SETUP = "the app lacks that set-up, which may be its login", fix "";
    Step UNAPPLIED_RULE = "requests pass without that rule, and its commands do not run", fix "do that in the app, and remove the option";

    /// For a Dockerfile that should apply, and cannot.
    Code UNUSED_DOCKERFILE = "the project is built without that file's paths, variables and command", fix CHOOSE;
    Code LOST_OPTION = "the build may take other packages, features or settings",
        fix "state that in the project's own settings, and remove the option";
    Code GUESSED_APP = "the service may be the wrong app or lack a part, because no other program of the command runs",
        fix "give each program that must run its own service, with a `node` or `python` command";
    Code UNBUILT = "the sources run without what the build script does to them",
        fix "add the script's tools to `devDependencies`, or name the source with a build target such as `js:server.ts`";
    Code STALE_SITE = "the site has the files of an earlier build",
        fix "name the directory that the build writes, with a build target such as `static:dist`";
    Code BUILD_STAGE = "the image has files that the last stage leaves out", fix "copy that file to the last stage";
    Code UNLOCKED = "the app gets other versions of its packages than the locked ones",
        fix "correct the cause, and build again with `skep build --no-cache`";
    Code PUBLIC_SOURCE = "the app gets the public package instead of the index's", fix "make its source available in that index";
    Code NO_METADATA = "the app has no types of parameters, so it may not validate them",
        fix "add typescript 6 or earlier to `devDependencies` in package.json";

    /// For an item whose own text has both.
    Note STATED = "", fix "";
    /// For a step of which nothing is known.
    Note SKIPPED = "the app may lack what that step provides",
        fix "if it needs the step, do it before the build, or run it with `skep service run`";
    /// For a command that only waits or sets up a machine, or that another service may run.
    Note DISPENSABLE = "the app starts without that step",
        fix "if it needs the step, run it elsewhere, or with `skep service run` if it is Python or JavaScript";
    /// For a line that changes none of the app's files.
    Note NO_FILES = "the image lacks what that line would add or change", fix BEFORE_BUILD;
    /// For the Dockerfile of a site, which is compared with it all the same.
    Note CHECKED_DOCKERFILE = "the project is built without that file's paths, variables and command", fix CHOOSE;
    Note SPLIT_SCRIPT = "the script does not run, except for the steps that it always reaches",
        fix "remove that command from the script, or replace it with Python or JavaScript";
    Note GUESSED_KIND = "the service may be the wrong app or lack a part, because no other program of the command runs",
        fix "give each program that must run its own service, with a `node` or `python` command";
    Note GUESSED_MIGRATION = "it runs once for each update, in a task whose own files the server does not get",
        fix "if it writes files for the server, mount a named volume at their directory";
    Note APART = "the programs share only volumes, and reach each other by their services' names instead of localhost",
        fix "if they need more, start them in one program";
    Note UNUSED_OPTION = "the program runs without that setting",
        fix "if it needs the setting, make it in the app's code or in the service";
    Note NO_SECRET = "the step runs without that secret", fix "if it needs a variable, export that in the shell which starts the build";
    Note NO_PACKAGES = "the app cannot import those packages", fix "if it needs them, add them to the project's main dependencies";
    Note NO_MODULES = "the app cannot serve or run their files",
        fix "if it needs them, `COPY` them from a directory other than node_modules, or have a build script copy them";
    Note OTHER_DIRECTORY = "paths relative to the working directory lead elsewhere", fix "if the app has such paths, make them absolute";
    Note UNROUTED = "those requests reach the other service only through a route",
        fix "unless it has one, run `skep up --write-override`, or add `x-skep.routes`";
    Note UNAPPLIED_HEADER = "the site's responses lack that change", fix "put the rule in `_headers` or `_redirects`";
    Note UNREPLACED = "nothing does that in the proxy's place, so those requests may fail",
        fix "add `x-skep.routes` or `x-skep.static_files`, or have the app do it";
    Note UNAPPLIED_LIMIT = "requests and responses pass without that header or limit",
        fix "give the service a route with `headers`, `rate_limit` or `max_body`, or have the app do it";
    Note NO_EGRESS = "its connections would bypass that service, so the override file blocks all that leave the stack",
        fix "remove its `egress: []` there to allow them, and give it the ports that the other publishes for it";
    Note NO_VOLUMES = "the override file removes that key, so the container's files there end with it", fix "give it `volumes` of its own";
    Note MOVED_PORT = "an address with the earlier port leads nowhere",
        fix "change such addresses, or free the port and restore it in the override file";
}

/// The file, text and danger in a line from an interpreter's build scripts, which is its kind, a tab and its text. Any other line is a note.
pub(crate) fn of_script(line: &str) -> Option<(&str, &str, Effect)> {
    let (kind, text) = line.split_once('\t')?;
    let (file, effect) = match kind {
        "omitted" => ("package.json", OMITTED),
        "no-metadata" => ("tsconfig.json", NO_METADATA),
        "no-extras" => ("the dependencies", OMITTED),
        "unlocked" => ("the dependencies", UNLOCKED),
        "public-source" => ("the dependencies", PUBLIC_SOURCE),
        _ => return None,
    };
    Some((file, text, effect))
}

skep_api::warnings! {
    note unfollowed(list) = "Warning: Skep does not follow these lines:{list}";
    #[cfg(test)]
    note item(origin, text) = "Warning: {origin}: {text}";

    // The files of an image
    note private_file(kind, path) = "Leaving out the {kind} {path}: use a secret, or add `!{path}` to .dockerignore";
    note ignored_files(names) = "Leaving out what git ignores: {names}. To include a path, add `!PATH` to .dockerignore";
    note outside_link(link) = "Leaving out {link}, which links outside the project";
    note git_failed(failure) = "Warning: git cannot say what it ignores ({failure}); reading .gitignore instead";
    note unread_compose_file(error) = "Warning: {error}; list any secrets that it names in .dockerignore";
    note unread_file(error) = "Warning: {error}; leaving it out";
    note copied_database(name) = "Only a new volume starts from a copy of {name}, which git ignores; for a swarm, add `!{name}` to .dockerignore";
    note omitted_database(name) = "Leaving out the local database {name}; to start from it, add `!{name}` to .dockerignore";
    note env_file_as_secret(name, target) = "{name} stays out of the image; the service gets it as a secret at {target}";
    note env_file_omitted() = "no image has an env file; pass it to the service as a secret";
    note env_file_read(name) = "it reads {name}, which no image has; mount it as a secret";
    note env_file_of_worker() = "a Worker does not read this file; give it variables or secrets in a compose file";
    note private_spin_file(component, file) = "Warning: component `{component}`: `{file}` stays out of the image, because it may hold secrets. \
        Add it to `exclude_files`, or name it in `files` to include it.";

    // Dockerfiles
    note without_dockerfile(name, reason) = "Building {name} without its Dockerfile: {reason}";
    note kept_without_dockerfile(name) = "Building {name} without its Dockerfile, like its last image, because other paths and \
        variables could hide its data. To choose, set the build argument SKEP_DOCKERFILE to `follow` or `ignore`";
    note idle_lines(file, lines) = "{file}: without effect in a task: {lines}";
    note unexcluded(pattern, path) = "`--exclude={pattern}` does not leave out {path}, as in Docker";
    note invalid_copy(mount) = "`{mount}` is not copied: write it like `src:/app/src`";
    note missing_copy(mount) = "`{mount}` is missing, ignored or private";
    note code_added(from, to) = "the stage copies no code, so .{from} is put in {to}";
    note reserved_directory(root, home) = "the project cannot be in {root}, so it is in {home}; set another `WORKDIR`";
    note ignored_arguments(name) = "Ignoring build.args of {name}: the app reads `environment` when it starts";

    // Commands and Procfiles
    note development_mode() = "NODE_ENV is not set, so it is `development`, as this file assumes";
    note unpiped(program) = "`{program}` does not get the server's output";
    note entry_script(origin, cause) = "{origin}: the entry script runs at each task's start, for {cause}";
    note unstated_command(command) = "its command is not a server's, so a service must state it: `{command}`";
    note unread_procfile(failure, consequence) = "{failure}{consequence}";
    note misnamed_procfile(kind) = "the file is not used, because its name must be Procfile; building: {kind}";
    note unusual_space(code) = "U+{code} is read as an ordinary space or left out, which a shell would not do; type the line again";
    note invalid_process(reason, consequence) = "the line is not used: {reason}{consequence}";
    note unknown_web(reason) = "`web` is not understood: {reason}";
    note renamed_server(name) = "`{name}` starts a server, so it runs as `web`";
    note unset_variable(name) = "`{name}` is not set; add it to the service's environment";
    note unused_key(key, kind) = "`{key}` is not used; building: {kind}";
    note other_python(wanted, version) = "`{wanted}` is not available; the app runs on Python {version}";

    // Sites and Workers
    note other_host() = "its settings do not apply; put rules in `_headers` and `_redirects`";
    /// For a file or a line without a password or a restriction.
    note unused_rule(problem) = "{problem}";
    note second_wrangler_file(first) = "the file is not used, because {first} comes first";
    note invalid_wrangler_file(reason, kind) = "the file is invalid ({reason}), so its settings do not apply; building: {kind}";
    note unapplied_key(key, detail) = "`{key}` does not apply in Skep{detail}";
    note not_a_mapping(key) = "`{key}` is not used, because it is not a mapping";
    note invalid_bindings(key) = "`{key}` must list entries with a `binding` of letters, digits and `_`";
    note invalid_cron(key, cron) = "`{key}` has {cron}, which does not run; write five fields, without `L`, `W` or `#`, such as `30 2 * * MON`";
    note unscheduled_cron(command, schedule) = "the cron trigger runs only in a job with the command {command} and `x-skep.schedule: \"{schedule}\"`";

    // Components
    note unused_spin_manifest(target) = "Ignoring spin.toml: no component has the profile `{target}`, so that target is built by itself";
    note spin_targets() = "Ignoring `targets` in spin.toml: a deploy checks the components' imports";
    #[cfg(feature = "composition")]
    note unwritten(path, error) = "Warning: cannot write {path}: {error}";
    #[cfg(feature = "composition")]
    note too_many_libraries(max, import) = "Warning: the workspace has over {max} libraries, so {import} is not sought; list its library under `x-skep.libraries`";
    note unused_wash_key(key, advice) = "`{key}` has no effect{advice}";
    note unused_wash_command(line, output) = "`{line}` runs only with the build target `{output}`";
    note wash_secrets() = "the values of `secretFrom` are secrets, which `wasi:config` reads; they are not in the environment";
    note wit_not_fetched(line) = "Warning: `{line}` failed; building without it";
    note go_without_sqlite(package) = "Warning: {package} needs cgo, so it opens no database; select PostgreSQL or MySQL";
    note go_without_sockets(lack, fix) = "Warning: {lack}; {fix}";
    note componentize_js() = "Warning: with componentize-js, `request.formData()` corrupts uploaded files, a module's top level runs at build \
        time, and every edit compiles the engine again. To avoid this, use `export default {{ fetch }}`, as `skep new --lang js` does";
    note componentize_py() = "Warning: with componentize-py, a module's top level runs at build time and does not see the service's `os.environ`, \
        an interrupted upload looks complete, a crash can leave a sqlite3 file locked, and every edit compiles the interpreter again. \
        To avoid this, use WSGI or ASGI, as `skep new --lang python` does";

    // Packages
    note second_lock(first) = "it is not used, because {first} decides; delete one, or set `packageManager`";
    note second_python_lock(first) = "its versions are not used, because {first} comes first";
    note invalid_lock(error) = "it is not valid, so it is not used: {error}";
    note unlocked_package(name, range, program) = "it has no {name} {range}, which package.json requires, so that version is not locked; run `{program} install`";
    note incomplete_lock(missing) = "it lacks {missing}, which the project requires; lock it again";
    note outdated_lock(program) = "it does not fit package.json, so some versions are not locked; run `{program} install`";
    note overridden_lock() = "npm has installed other versions than it lists; check .npmrc";
    note no_manager(package, error) = "Cannot get {package}: {error}";
    note unchecked_packages(error) = "Warning: {error}";
    note kept_packages(lock, error) = "Warning: using node_modules as it is, which may differ from {lock}: {error}";
    note no_development_packages(error) = "Warning: no `devDependencies`: {error}";
    note install_option(cause, option) = "Warning: {cause}; installing with `{option}`";
    note incomplete_plan(error) = "the plan lacks the native packages: {error}";
    /// A package that is adapted, replaced or cannot run, or static files or translations that the image lacks.
    note of_python(text) = "WARNING: {text}";
    /// An import or a native addon that fails if the app reaches it.
    note of_javascript(text) = "Warning: {text}";

    // The cache
    note unwritten_cache(error) = "Warning: {error}";
    note unlocked_cache(error, subject) = "Warning: {error}; run no other build of {subject} meanwhile, or set XDG_CACHE_HOME to a writable directory";

    // Deploys
    danger lost_volume(stack, volume, target, lines) = "{stack} would lose its data at {target}, in the volume {volume} that Skep gave it",
        fix "to keep the data, add {lines}";
    danger lost_secret(service, target) = "{service} would lose the file {target}, which Skep gave it as a secret",
        fix "restore that file in the project, or give the service a secret with `target: {target}`";
}
