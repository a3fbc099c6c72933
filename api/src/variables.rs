//! Every environment variable and build argument that Skep defines. `docs/reference/variables.md`
//! is generated from this table.
//!
//! A constant has the name of its variable, so one search also finds the interpreters' uses.

/// Defines a constant per variable, and the rows of the page.
macro_rules! variables {
    ($($title:literal {$(
        $name:ident {
            set_by: $set_by:literal,
            read_by: $read_by:literal,
            values: $values:literal,
            meaning: $meaning:literal,
        }
    )*})*) => {
        $($(#[doc = $meaning] pub const $name: &str = stringify!($name);)*)*

        #[cfg(test)]
        const SECTIONS: &[(&str, &[[&str; 5]])] =
            &[$(($title, &[$([$name, $meaning, $values, $set_by, $read_by]),*])),*];
    };
}

variables! {
"The CLI and the daemon" {
    SKEP_HOST {
        set_by: "You",
        read_by: "The CLI, the daemon",
        values: "`unix:///PATH`, `tcp://HOST:PORT` or `ssh://USER@HOST`",
        meaning: "The daemon's address, like `-H`. `skep daemon` listens on it, and refuses `ssh://`.",
    }
    SKEP_CONTEXT {
        set_by: "You, the systemd unit",
        read_by: "The CLI",
        values: "A context's name",
        meaning: "Overrides the current context. `--context`, `-H` and `SKEP_HOST` take precedence.",
    }
    SKEP_TOKEN {
        set_by: "You",
        read_by: "The CLI",
        values: "An access token",
        meaning: "The caller's credential, like `--access-token`. Contexts do not store it.",
    }
    SKEP_TLS_CA_CERT {
        set_by: "You",
        read_by: "The CLI",
        values: "A file",
        meaning: "The CA certificate to trust for `tcp://`, like `--tlscacert`. It is also the \
                  default of an invitation's `--api-ca`.",
    }
    SKEP_TLS_CERT {
        set_by: "You",
        read_by: "The CLI",
        values: "A file",
        meaning: "The certificate to present for `tcp://`, like `--tlscert`.",
    }
    SKEP_TLS_KEY {
        set_by: "You",
        read_by: "The CLI",
        values: "A file",
        meaning: "The private key of that certificate, like `--tlskey`.",
    }
    SKEP_LOG {
        set_by: "You",
        read_by: "The daemon, the node of `skep up`",
        values: "A level, or `TARGET=LEVEL`; several are separated by commas",
        meaning: "Filters the node's own log. Without a valid filter, the level is `info`, or \
                  `error` for `skep up`.",
    }
}
"Compose files of a tenant" {
    SKEP_TENANT {
        set_by: "The CLI, the web UI",
        read_by: "Compose files",
        values: "A name",
        meaning: "The tenant that deploys the file. It is also the name of its stack.",
    }
    SKEP_TENANT_HOST {
        set_by: "The CLI, the web UI",
        read_by: "Compose files",
        values: "`NAME.DOMAIN`",
        meaning: "The tenant's host name, for routes. It is set only if the swarm has a tenant domain.",
    }
    SKEP_TENANT_PORT {
        set_by: "The CLI, the web UI",
        read_by: "Compose files",
        values: "`0`",
        meaning: "A published port that selects a free one of the tenant's ports.",
    }
}
"Build arguments" {
    SKEP_DOCKERFILE {
        set_by: "You; the CLI sets `keep`",
        read_by: "The build",
        values: "`follow`, `ignore` or `keep`",
        meaning: "Whether the project's Dockerfile applies. `keep` is for a project whose last image \
                  was built without it, and ignores it while the project still builds that way.",
    }
    SKEP_ACCEPT {
        set_by: "You, in the override file of `skep up` or in the environment",
        read_by: "The build, and every command",
        values: "The keys that an error gives, separated by commas",
        meaning: "Accepts dangers: side effects that can lose data, expose it, or run other code than you wrote.",
    }
    SKEP_COPY {
        set_by: "You, the override file of `skep up`",
        read_by: "The build",
        values: "`SOURCE:/TARGET`; several are separated by commas",
        meaning: "Copies parts of the project into a Dockerfile's image, in place of bind mounts.",
    }
    SKEP_NATIVE_VERSIONS {
        set_by: "You, also in the environment",
        read_by: "A Python build",
        values: "`pinned` or `release`",
        meaning: "Whether native packages have the project's versions, or those that the release has \
                  compiled. Without it, they have the project's, unless Skep cannot build those \
                  or you accept the release's at a terminal.",
    }
}
"The environment of a build" {
    SKEP_WHEELS_URL {
        set_by: "You, `cargo xtask release`",
        read_by: "A Python build",
        values: "An `https://`, `http://` or `file://` address",
        meaning: "The directory with the release's wheels. The default is on the release's server.",
    }
    SKEP_CRATES_URL {
        set_by: "You",
        read_by: "The build of the JavaScript engine",
        values: "An address",
        meaning: "The server with the engine's sources. The default is \
                  `https://static.crates.io/crates`.",
    }
    SKEP_ENGINE_CACHE {
        set_by: "You",
        read_by: "The build of the JavaScript engine",
        values: "A directory",
        meaning: "Keeps Zig, the downloads and the object files between builds.",
    }
    SKEP_OUTPUT {
        set_by: "The build",
        read_by: "A component's build script",
        values: "A file",
        meaning: "Where the script must write the component.",
    }
}
"The environment of a task" {
    SKEP_SQLITE_DIRECTORY {
        set_by: "You; the CLI, if a project names a database",
        read_by: "The Python and JavaScript interpreters, Rust servers, the build",
        values: "A directory on a volume",
        meaning: "Holds the SQLite databases that the app opens beside its code.",
    }
    SKEP_SQLITE_STORE {
        set_by: "You",
        read_by: "The JavaScript interpreter",
        values: "`STORE`, or `FILE=STORE`; several are separated by commas",
        meaning: "Opens a store in place of a SQLite file. A store can replace only one file.",
    }
    SKEP_SNAPSHOTS {
        set_by: "You",
        read_by: "The Python interpreter",
        values: "`0` or `1`",
        meaning: "`0` turns off snapshots of the app's dependencies.",
    }
    SKEP_UWSGI_STATIC {
        set_by: "The build, from uWSGI's settings; an earlier release's override file",
        read_by: "The Python interpreter",
        values: "JSON, such as `[[\"static-map\", \"/static=/app/static\"]]`",
        meaning: "Serves static files before the app. Each pair is one of uWSGI's settings \
                  `static-map`, `check-static`, and `route` with `addheader`.",
    }
    SKEP_COMPANION {
        set_by: "The build, for a program that a start command runs beside its server",
        read_by: "The JavaScript interpreter",
        values: "`1`",
        meaning: "Lets a command do nothing but serve HTTP on its own socket.",
    }
    SKEP_CREATE_DIRECTORIES {
        set_by: "The build, from an entry script's `mkdir`",
        read_by: "The Python interpreter",
        values: "Paths, separated by colons",
        meaning: "The directories that a task creates when it starts.",
    }
    SKEP_ENTRY_SCRIPT {
        set_by: "The build, for an entry script that runs in the task",
        read_by: "The node and the shell",
        values: "JSON",
        meaning: "The script's command, and the commands at which it hands over to the server.",
    }
    SKEP_WORKING_DIRECTORY {
        set_by: "The node, for a program that the shell starts",
        read_by: "Both interpreters",
        values: "A path",
        meaning: "The directory in which the program starts, instead of the app's.",
    }
    SKEP_DOCKER_SOCKET {
        set_by: "The managers, for a service with `docker_api`",
        read_by: "Both interpreters",
        values: "A path",
        meaning: "The target of the mount of Docker's socket. A connection to it reaches the Docker API.",
    }
    SKEP_RUN_DUE {
        set_by: "The node, for a scheduled global job",
        read_by: "Your app",
        values: "Unix seconds",
        meaning: "The time at which this run was due.",
    }
}
"Internal variables" {
    SKEP_SOCKETS {
        set_by: "A daemon that restarts",
        read_by: "The next binary",
        values: "`PID:OWN:SYSTEMD`, where both lists are separated by commas",
        meaning: "The descriptors of the listening sockets. Later releases must keep reading this format.",
    }
    SKEP_RELEASE {
        set_by: "A daemon that starts a release from its data directory",
        read_by: "That release",
        values: "JSON",
        meaning: "The release's version, the terms of its trial, or why a trial failed. Later releases \
                  must keep reading this format.",
    }
    SKEP_RELOAD {
        set_by: "A daemon that restarts",
        read_by: "The next binary",
        values: "JSON",
        meaning: "The settings and the binary to return to if the restart fails. Later releases must \
                  keep reading this format.",
    }
    SKEP_DECLARED_PYTHON {
        set_by: "The build",
        read_by: "The scripts of a Python build",
        values: "A minor version, such as `9` for Python 3.9, or empty",
        meaning: "The older Python that the project declares.",
    }
    SKEP_RELEASE_WHEELS {
        set_by: "`cargo xtask release`",
        read_by: "The scripts of a Python build",
        values: "`recent`, its limit `minutes=N`, or a pin such as `psycopg2==2.9.9`; several are separated by commas",
        meaning: "The wheels to compile for a release.",
    }
    SKEP_RELEASE_WHEELS_DIRECTORY {
        set_by: "`cargo xtask release`",
        read_by: "The scripts of a Python build",
        values: "A directory",
        meaning: "Where those wheels are written.",
    }
}
}

#[cfg(test)]
mod tests {
    use super::SECTIONS;

    const HEAD: &str = "\
<!-- Generated from api/src/variables.rs by `cargo xtask fix`. -->
# Variables and build arguments

These are all the environment variables and build arguments that Skep defines.

```sh
SKEP_HOST=ssh://ann@server.example skep service ls
skep build --build-arg SKEP_DOCKERFILE=ignore
skep service update --env-add SKEP_SNAPSHOTS=0 shop_web
```

In a compose file, a build argument goes in `build.args`, and a task's variable in `environment`.
";

    fn page() -> String {
        let mut page = HEAD.to_owned();
        for (title, rows) in SECTIONS {
            page += &format!("\n## {title}\n\n| Name | Meaning | Values | Set by | Read by |\n");
            page += "|---|---|---|---|---|\n";
            for [name, cells @ ..] in *rows {
                page += &format!("| `{name}` | {} |\n", cells.join(" | "));
            }
        }
        page
    }

    #[test]
    fn the_generated_page_matches_the_table() {
        expect_test::expect_file!["../../docs/reference/variables.md"].assert_eq(&page());
    }
}
