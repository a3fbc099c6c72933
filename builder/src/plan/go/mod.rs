//! What a Go program needs to use the network, judged from the packages that `go list` reports.
//!
//! Go's library has no sockets in WASI. The files of `builder/go/` add them through Go's `-overlay`,
//! so nothing changes on disk. The build fails if an edit does not apply.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::diagnostics::{Error, Result, warnings};

/// The minor versions of Go 1 with which the edits are tested.
pub(crate) const TESTED: RangeInclusive<u32> = 22..=27;
/// The name of the file that is added to a package.
pub(crate) const ADDED: &str = "skep.go";
/// The fields of [`Package`].
pub(crate) const FIELDS: &str =
    "-json=ImportPath,Name,Dir,Standard,GoFiles,CgoFiles,IgnoredGoFiles,Deps,Module";

/// The added files of the standard library, by package.
pub(crate) const LIBRARY: [(&str, &str); 8] = [
    ("runtime", include_str!("../../../go/runtime.go")),
    ("syscall", include_str!("../../../go/syscall.go")),
    ("internal/poll", include_str!("../../../go/host.go")),
    ("net", include_str!("../../../go/net.go")),
    ("net/http", include_str!("../../../go/http.go")),
    ("os/signal", include_str!("../../../go/signal.go")),
    ("crypto/x509", include_str!("../../../go/x509.go")),
    ("time", include_str!("../../../go/time.go")),
];

/// The result of setting a socket option, and the only text that an edit may find several times.
const NO_OPTION: &str = "syscall.ENOPROTOOPT";

/// A package of the standard library, a text in it, and its replacement, in which `$0` is that text.
/// Go moves code between files, so a file follows the package only if others have the text too.
const EDITS: [[&str; 3]; 21] = [
    ["runtime", "if pp.schedtick%61 == 0 &&", "pollIfDue(); $0"],
    ["syscall", "ProcExit(128 + int32(signum))", "if !survives(signum) { $0 }"],
    ["net", "func socket(", "func inProcessSocket("],
    ["net", "type netFD struct {", "$0 isAccepted bool"],
    ["net", "newFD(\"tcp\", d)", "acceptedFD(d)"],
    ["net", "netFD) Close()", "netFD) closeDescriptor()"],
    [
        "net",
        "listenTCP(ctx context.Context, laddr *TCPAddr) (*TCPListener, error) {",
        "$0 allowListening()",
    ],
    ["net", "Resolver) lookupHost(", "Resolver) lookupHostWithDNS("],
    ["net", "Resolver) lookupIP(", "Resolver) lookupIPWithDNS("],
    ["net sockopt_fake.go", NO_OPTION, "withoutEffect($0)"],
    ["net tcpsockopt_stub.go", NO_OPTION, "withoutEffect($0)"],
    ["net/http", "conn) serve(ctx context.Context) {", "$0 noteServer(c.server)"],
    // Both would spin, because they wait for a thread.
    ["os/signal", "watchSignalLoop = loop", "watchSignalLoop = watchStop"],
    ["os/signal", "\tsignalWaitUntilIdle()", ""],
    ["crypto/x509", "func loadSystemRoots(", "func loadRootFiles("],
    ["crypto/x509", "opts.Roots = systemRootsPool()", "opts.Roots = rootsFor(opts.DNSName)"],
    ["time", "func initLocal(", "func initWithoutZone("],
    ["os/signal", "signal_ignored(uint32(sig))", "ignored[sig]"],
    ["os/signal", "signal_ignore(uint32(sig))", "ignored[sig] = true"],
    ["os/signal", "signal_enable(uint32(sig))", "delete(ignored, sig)"],
    [
        "os",
        "name, err = syscall.Sysctl(\"kern.hostname\")",
        "if name, _ = syscall.Getenv(\"HOSTNAME\"); name == \"\" { name = \"localhost\" }",
    ],
];

/// A file for the versions of a package that do not compile for WASI.
struct Gap {
    package: &'static str,
    /// The code of those versions has the first text, and lacks the second.
    signs: (&'static str, Option<&'static str>),
    /// Its name and text. It replaces a file of that name.
    file: (&'static str, &'static str),
}

const GAPS: [Gap; 6] = [
    Gap {
        package: "github.com/lib/pq",
        signs: ("userCurrent(", Some("func userCurrent(")),
        file: (ADDED, include_str!("../../../go/pq.go")),
    },
    Gap {
        package: "github.com/sirupsen/logrus",
        signs: ("isTerminal(", Some("func isTerminal(")),
        file: (ADDED, include_str!("../../../go/logrus.go")),
    },
    // gin and Echo import it.
    Gap {
        package: "github.com/mattn/go-isatty",
        signs: ("package isatty", Some("func IsTerminal(")),
        file: ("isatty_others.go", include_str!("../../../go/isatty.go")),
    },
    // Viper imports it.
    Gap {
        package: "github.com/fsnotify/fsnotify",
        signs: ("type Event struct", Some("func NewWatcher(")),
        file: (ADDED, include_str!("../../../go/fsnotify.go")),
    },
    // Prometheus's client imports it.
    Gap {
        package: "github.com/prometheus/procfs",
        signs: ("syscall.Statfs(", None),
        file: ("fs_statfs_type.go", include_str!("../../../go/procfs.go")),
    },
    // Fiber imports it.
    Gap {
        package: "github.com/valyala/fasthttp/reuseport",
        signs: ("tcplisten.Config", None),
        file: ("reuseport.go", include_str!("../../../go/reuseport.go")),
    },
];

/// A package, a text in one of its files, and its replacement, in which `$0` is that text.
const PACKAGE_EDITS: [[&str; 3]; 2] = [
    // It exits if it cannot watch its file.
    [
        "github.com/spf13/viper",
        "func (v *Viper) WatchConfig() {",
        r#"$0 println("Viper cannot watch files in a task, so changed settings need a restart"); return"#,
    ],
    // 1.5.4 and 1.6.0 compile for WASI, but the code that uses them does not.
    [
        "github.com/fsnotify/fsnotify",
        "type Watcher struct{}",
        "type Watcher struct{ Events chan Event; Errors chan error }; \
         func (*Watcher) WatchList() []string { return nil }",
    ],
];

/// A file with this call may find its project's directory from its own path.
const OWN_PATH: &str = "runtime.Caller(0)";

/// The starts of the import paths of drivers for database servers.
const DRIVERS: [&str; 3] =
    ["github.com/lib/pq", "github.com/jackc/pgx", "github.com/go-sql-driver/mysql"];

/// Without cgo, it compiles to a driver that only returns errors.
const SQLITE: &str = "github.com/mattn/go-sqlite3";

const SERVER_NAMES: [&str; 7] = ["api", "apiserver", "app", "http", "rest", "server", "web"];

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Package {
    pub(crate) import_path: String,
    name: String,
    pub(crate) dir: PathBuf,
    standard: bool,
    go_files: Vec<String>,
    cgo_files: Vec<String>,
    ignored_go_files: Vec<String>,
    deps: Vec<String>,
    pub(crate) module: Module,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Module {
    /// It is the project's own.
    main: bool,
    pub(crate) path: String,
    pub(crate) dir: PathBuf,
    pub(crate) go_mod: PathBuf,
}

/// Returns a file's text.
type Read<'a> = &'a dyn Fn(&Path) -> String;

impl Package {
    /// Whether `go install` makes it the binary `name`.
    pub(crate) fn is_command(&self, name: &str) -> bool {
        self.name == "main" && self.import_path.rsplit('/').next() == Some(name)
    }

    fn texts<'a>(&'a self, names: &'a [String], read: Read<'a>) -> impl Iterator<Item = String> {
        names.iter().map(move |name| read(&self.dir.join(name)))
    }

    /// The files that [`EDITS`] change in it, by name. Their lines keep their numbers.
    pub(crate) fn edited(&self, version: &str, read: Read<'_>) -> Result<BTreeMap<&str, String>> {
        let mut edited = BTreeMap::<&str, String>::new();
        for [place, old, new] in EDITS {
            let (package, file) = place.split_once(' ').unwrap_or((place, ""));
            if package != self.import_path {
                continue;
            }
            let mut count = 0;
            for name in self.go_files.iter().filter(|it| file.is_empty() || *it == file) {
                let text = edited.get(name.as_str()).cloned();
                let text = text.unwrap_or_else(|| read(&self.dir.join(name)));
                if text.contains(old) {
                    count += text.matches(old).count();
                    edited.insert(name.as_str(), text.replace(old, &new.replace("$0", old)));
                }
            }
            if count == 0 || (count > 1 && old != NO_OPTION) {
                let ((first, last), old) = (TESTED.into_inner(), old.trim());
                let text =
                    format!("cannot adapt {package} of {version}: it has `{old}` {count} times");
                let hint =
                    format!("use Go 1.{first} to 1.{last}, such as with GOTOOLCHAIN=go1.{last}.0");
                return Err(Error::new(text).hint(hint));
            }
        }
        Ok(edited)
    }

    /// The name and text of the file that it needs for WASI.
    pub(crate) fn addition(&self, read: Read<'_>) -> Option<(&str, String)> {
        for [_, old, new] in PACKAGE_EDITS.into_iter().filter(|it| it[0] == self.import_path) {
            let mut files = self.go_files.iter().zip(self.texts(&self.go_files, read));
            if let Some((name, text)) = files.find(|(_, text)| text.contains(old)) {
                return Some((name, text.replace(old, &new.replace("$0", old))));
            }
        }
        let Gap { signs, file, .. } = GAPS.into_iter().find(|it| it.package == self.import_path)?;
        let code = String::from_iter(self.texts(&self.go_files, read));
        let has_gap = code.contains(signs.0) && signs.1.is_none_or(|it| !code.contains(it));
        has_gap.then(|| (file.0, file.1.to_owned()))
    }

    /// The project's files that ask for their own path, each with a text that states it below `home`.
    /// `-trimpath` would give them an import path, under which no file is found.
    pub(crate) fn located_files(&self, home: &Path, read: Read<'_>) -> Vec<(PathBuf, String)> {
        let inside = self.dir.strip_prefix(&self.module.dir).ok().filter(|_| self.module.main);
        let located = |name: &String| {
            let (stated, path) = (home.join(inside?).join(name), self.dir.join(name));
            let text = Some(read(&path)).filter(|it| it.contains(OWN_PATH))?;
            let text = text.trim_start_matches('\u{feff}');
            Some((path, format!("//line {}:1\n{text}", stated.display())))
        };
        self.go_files.iter().filter_map(located).collect()
    }

    /// A package whose build constraints mention cgo can do without it.
    fn needs_cgo(&self, read: Read<'_>) -> bool {
        let mentions = |text: String| {
            text.lines().any(|line| line.starts_with("//go:build") && line.contains("cgo"))
        };
        let is_optional = || {
            self.texts(&self.cgo_files, read).all(mentions)
                || self.texts(&self.ignored_go_files, read).any(mentions)
        };
        let uses_c = !self.standard && !self.cgo_files.is_empty();
        uses_c && (self.import_path == SQLITE || !is_optional())
    }
}

/// The minor version in a text such as `go1.26.3` or `go1.27rc1`.
pub(crate) fn minor_version(version: &str) -> Option<u32> {
    version.strip_prefix("go1.")?.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

/// Any other program is built with Go's own library, and so runs on any host.
pub(crate) fn needs_edits(packages: &[Package]) -> bool {
    packages.iter().any(|it| ["net", "os/signal"].contains(&it.import_path.as_str()))
}

/// Whether a module can open a TCP listener. Go keeps the names of all linked functions.
pub(crate) fn listens(module: &[u8]) -> bool {
    let name = b"net.(*sysListener).listenTCP";
    module.windows(name.len()).any(|it| it == name)
}

/// `packages` were listed with cgo turned on. Returns a warning if SQLite is only one of the drivers.
pub(crate) fn check_cgo(packages: &[Package], read: Read<'_>) -> Result<Option<skep_api::Note>> {
    let found = packages.iter().filter(|it| it.needs_cgo(read));
    let names = Vec::from_iter(found.map(|it| it.import_path.as_str()));
    let is_driver = |it: &Package| DRIVERS.iter().any(|name| it.import_path.starts_with(name));
    if names.is_empty() {
        return Ok(None);
    } else if names == [SQLITE] && packages.iter().any(is_driver) {
        return Ok(Some(warnings::go_without_sqlite(SQLITE)));
    }
    let hint = match names.contains(&SQLITE) {
        true => "use PostgreSQL or MySQL, whose drivers are written in Go",
        false => "use a package that is written in Go",
    };
    let names = names.join(" and ");
    Err(Error::new(format!("cgo, which Go lacks for WebAssembly, is needed by {names}")).hint(hint))
}

pub(crate) fn is_main(source: &str) -> bool {
    source.lines().any(|line| line.split_whitespace().take(2).eq(["package", "main"]))
}

/// Of a module's packages, the only command, the only one that uses HTTP, or the only one of those
/// that is named like a server.
pub(crate) fn main_package(packages: &[Package]) -> Result<&Package> {
    let all = Vec::from_iter(packages.iter().filter(|it| it.name == "main"));
    let uses_http = |it: &&Package| it.deps.iter().any(|name| name == "net/http");
    let servers = Vec::from_iter(all.iter().copied().filter(uses_http));
    let has_usual_name =
        |it: &&Package| SERVER_NAMES.iter().any(|name| Path::new(&it.import_path).ends_with(name));
    let named = Vec::from_iter(servers.iter().copied().filter(has_usual_name));
    match (&all[..], &servers[..], &named[..]) {
        ([only], ..) | (_, [only], _) | (.., [only]) => Ok(only),
        ([], ..) => Err(Error::new("the Go module has no package `main`").hint("add a command")),
        _ => {
            let names = Vec::from_iter(all.iter().map(|it| it.import_path.as_str())).join(", ");
            Err(Error::new(format!("the Go module has several commands: {names}"))
                .hint("name one's directory with --target or `build.target`"))
        }
    }
}

/// Whether a running program may open this file of its project.
pub(crate) fn is_data(path: &Path) -> bool {
    let is_code = path.extension().is_some_and(|it| it == "go" || it == "wasm");
    let others = ["go.mod", "go.sum", "vendor", "dev", "proc", "run", "sys", "tmp"];
    !is_code && !others.iter().any(|it| path.starts_with(it))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each file's name is its text.
    fn read(path: &Path) -> String {
        path.display().to_string()
    }

    fn packages(list: serde_json::Value) -> Vec<Package> {
        serde_json::from_value(list).unwrap()
    }

    #[test]
    fn cgo_is_refused_unless_the_package_can_do_without() {
        let (with, without) = ("//go:build cgo", "//go:build !cgo");
        for (name, c, ignored, is_refused) in [
            ("a.test/b", "c", "", true),
            ("a.test/b", with, "", false),
            ("a.test/b", "c", without, false),
            (SQLITE, with, without, true),
        ] {
            let list = json!([{"ImportPath": name, "CgoFiles": [c], "IgnoredGoFiles": [ignored]}]);
            let error = check_cgo(&packages(list), &read).err();
            assert_eq!(error.is_some_and(|it| it.message.ends_with(name)), is_refused, "{c}");
        }
    }

    #[test]
    fn sqlite_beside_another_driver_is_a_warning() {
        let sqlite = json!({"ImportPath": SQLITE, "CgoFiles": ["c"]});
        let list = packages(json!([sqlite, {"ImportPath": "github.com/jackc/pgx/v5"}]));
        assert!(check_cgo(&list, &read).unwrap().unwrap().contains(SQLITE));
    }

    #[test]
    fn a_file_is_added_only_to_versions_with_the_gap() {
        for Gap { package, signs: (sign, cure), file } in GAPS {
            let added = |code: &[&str]| {
                let list = packages(json!([{"ImportPath": package, "GoFiles": code}]));
                list[0].addition(&read).map(|(name, _)| name == file.0)
            };
            assert_eq!((added(&[sign]), added(&[])), (Some(true), None), "{package}");
            assert_eq!(cure.and_then(|cure| added(&[sign, cure])), None, "{package}");
        }
    }

    #[test]
    fn a_packages_edit_finds_its_file_and_keeps_its_lines() {
        let added = ["{ println(\"Viper cannot watch", "Events chan Event"];
        for ([package, old, _], added) in PACKAGE_EDITS.into_iter().zip(added) {
            let file = format!("{old}\nrest");
            let list = packages(json!([{"ImportPath": package, "GoFiles": ["other", file]}]));
            let (name, text) = list[0].addition(&read).unwrap();
            assert!(name == file && text.contains(added), "{text}");
            assert_eq!(Vec::from_iter(text.lines().skip(1)), ["rest"]);
        }
    }

    #[test]
    fn only_the_projects_files_are_told_their_path() {
        for (is_main, code, count) in [(true, OWN_PATH, 1), (false, OWN_PATH, 0), (true, "", 0)] {
            let module = json!({"Main": is_main, "Dir": "/p"});
            let list = packages(json!([{"Dir": "/p/a", "GoFiles": ["b.go"], "Module": module}]));
            let found = list[0].located_files("/app".as_ref(), &|_| code.to_owned());
            let expected = (PathBuf::from("/p/a/b.go"), format!("//line /app/a/b.go:1\n{code}"));
            assert_eq!(found, vec![expected; count]);
        }
    }

    #[test]
    fn only_a_module_that_links_a_listener_is_a_server() {
        assert!(listens(b"\0net.(*sysListener).listenTCP\0"));
        assert!(!listens(b"\0net.(*sysDialer).dialTCP\0net.(*sysListener).listenUDP\0"));
    }

    #[test]
    fn an_edit_must_match_once_in_any_file_of_its_package() {
        let edited = |package: &str, files: &[&str]| {
            let list = packages(json!([{"ImportPath": package, "GoFiles": files}]));
            let edited = list[0].edited("go1.99", &read).map_err(|it| it.message)?;
            Ok::<_, String>(Vec::from_iter(edited.into_values()).join("|"))
        };
        let (load, pool) = ("func loadSystemRoots()", "opts.Roots = systemRootsPool()");
        let new = ["func loadRootFiles()", "opts.Roots = rootsFor(opts.DNSName)"];
        assert_eq!(edited("crypto/x509", &[load, pool, "other"]), Ok(new.join("|")));
        assert_eq!(edited("crypto/x509", &[&format!("{load} {pool}")]), Ok(new.join(" ")));
        for (files, count) in [(&[pool][..], 0), (&[load, pool, "func loadSystemRoots(a)"][..], 2)]
        {
            let error = edited("crypto/x509", files).unwrap_err();
            assert!(error.ends_with(&format!("`func loadSystemRoots(` {count} times")), "{error}");
        }
        assert_eq!(edited("crypto", &[load]), Ok(String::new()));

        let own = EDITS.iter().filter(|it| it[0] == "net").map(|it| it[1]);
        let code = String::from_iter(own.chain([NO_OPTION]));
        let files = ["other.go", "sockopt_fake.go", "tcpsockopt_stub.go"];
        let list = packages(json!([{"ImportPath": "net", "GoFiles": files}]));
        let text =
            |it: &Path| if it.ends_with(files[0]) { code.clone() } else { NO_OPTION.repeat(2) };
        let net = list[0].edited("go1.99", &text).unwrap();
        assert_eq!(files.map(|it| net[it].matches("withoutEffect(").count()), [0, 2, 2]);
        let versions = ["go1.20", "go1.26.3", "go1.27rc1", "devel"].map(minor_version);
        assert_eq!(versions, [Some(20), Some(26), Some(27), None]);
    }

    #[test]
    fn the_only_command_or_server_is_built() {
        let tool = json!({"ImportPath": "tool", "Name": "main"});
        let server = json!({"ImportPath": "server", "Name": "main", "Deps": ["net/http"]});
        let seed = json!({"ImportPath": "seed", "Name": "main", "Deps": ["net/http"]});
        for (list, expected) in [
            (json!([tool, seed]), Some("seed")),
            (json!([seed, server]), Some("server")),
            (json!([tool, {"Name": "library"}]), Some("tool")),
            (json!([server, server]), None),
            (json!([]), None),
        ] {
            let list = packages(list);
            assert_eq!(main_package(&list).ok().map(|it| it.import_path.as_str()), expected);
        }
    }
}
