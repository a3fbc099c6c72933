//! Generated Dockerfiles, built by buildah and by Skep. The images must have the same files and settings,
//! unless Skep names a line that it does not follow.
//!
//! buildah's base image is BusyBox, in which `npm run build` runs the project's script. Most images are
//! sites, whose files' names show the variables. Every tenth is an app, which also has settings.
//!
//! Debian's buildah 1.28 lacks `--exclude`, `--parents`, here-documents, `${A/b/c}` and `ARG A B`. The builder's
//! unit tests take their values from BuildKit's source.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use skep_tests::{Daemon, files_below};

use super::random::{Random, setting};
use crate::pages::write_files;
use crate::source_apps::{add_interpreter, shell};

const PAGES: &str = "usr/share/nginx/html";
const BASE: &str = r#"FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir -p /usr/share/nginx/html && printf '#!/bin/sh\nsh build.sh' >/bin/npm && chmod +x /bin/npm"#;
const BUILD: &str = "mkdir -p dist/deep; for name in a.txt a.map deep/b.map index.html; do
    echo \"built $name $A\" >dist/$name; done; cat a.txt >dist/copy.txt";
const RULES: &[(&str, &[&str])] = &[
    ("site", &["«first»FROM nginx\nWORKDIR /usr/share/nginx/html\nCOPY index.html .\n«last»"]),
    (
        "app",
        &[
            "«first»FROM node\nWORKDIR /srv/app\nCOPY . .\n«last»«setting»\nEXPOSE 80\nCMD [\"node\", \"server.js\"]\n",
        ],
    ),
    (
        "first",
        &["ARG G=«plain»\nFROM node AS build\nWORKDIR /src\nCOPY . .\n«line»\n«build»\n«line»\n"],
    ),
    ("last", &["«line»\n«from»\n«line»\n«line»\n"]),
    (
        "build",
        &[
            "RUN npm run build",
            "RUN npm run build && «change»",
            "COPY sub dist",
            "COPY sub/ dist/",
            "COPY sub dist",
        ],
    ),
    (
        "from",
        &[
            "COPY --from=build /src/dist .",
            "COPY --from=0 /src/dist «directory»",
            "COPY --from=build /src/dist/* ./",
            "COPY --from=build /src/dist/*.txt «directory»/",
            "COPY --from=build /src/dist/a.txt «file»",
        ],
    ),
    ("line", &["«copy»", "«copy»", "«variable»", "«variable»", "RUN «change» && «change»"]),
    (
        "copy",
        &[
            "COPY b.txt «file»",
            "COPY a.txt b.txt «directory»/",
            "COPY *.txt ./",
            "COPY sub «directory»",
            "ADD sub/* out/",
            "COPY a.txt \"v-«word».txt\"",
            "COPY [\"b.txt\", \"sub/../«plain».txt\"]",
            "COPY su?/deep «directory»/",
        ],
    ),
    (
        "variable",
        &[
            "ENV A=«word»",
            "ENV A=«word» B=«word»",
            "ENV B «plain» «plain»",
            "ARG G",
            "ARG H=«word»",
            "ARG GIVEN=no",
        ],
    ),
    (
        "change",
        &[
            "rm -f «file»",
            "rm -f *.map dist/*.map",
            "rm -rf «directory»",
            "touch \"t-$A-$B-$G-$H-$GIVEN\"",
            "cp index.html «file»",
            "cp -n index.html «file»",
            "mkdir -p m && cp *.html m",
            "mkdir -p n/o && touch n/o/p && mv n q$A",
            "mkdir -p r && cp -r r s",
            "mkdir -p w && touch w/x && cp -r w w$A-copy/",
            "if [ \"$A\" = x ]; then touch yes; else touch no; fi",
            "mkdir -p u && (cd u && touch v)",
        ],
    ),
    (
        "setting",
        &[
            "ENV C=\"«word» «word»\"",
            "VOLUME /data",
            "VOLUME [\"/a\", \"/b\"]",
            "ENV D='$A' E=\\$A",
        ],
    ),
    ("ignored", &["", "", "*.map", "**/*.map", "sub/*.txt", "sub/deep/*\n!sub/deep/d.txt"]),
    ("file", &["a.txt", "copy.txt", "a.map", "c.txt"]),
    ("directory", &["out", "deep", "out/inner"]),
    ("word", &["«plain»", "$A", "${B:-«plain»}", "${G}«plain»", "${GIVEN:+«plain»}", "$H"]),
    ("plain", &["x", "y", "z"]),
];

/// The text of each file, and each setting.
type Image = BTreeMap<String, String>;

fn buildah(directory: &Path, words: &str) -> Result<Option<String>> {
    let mut buildah = Command::new("buildah");
    buildah.arg("--root").arg(directory.join("images")).arg("--runroot").arg(directory.join("run"));
    let output = buildah
        .args(["--storage-driver", "vfs"])
        .args(words.split(' '))
        .current_dir(directory)
        .output();
    let output = output.context("buildah is not installed")?;
    Ok(output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
}

fn settings(config: &Value) -> Image {
    let variables = config["Env"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it.as_str()?.split_once('='));
    let variables = variables
        .filter(|it| it.0 != "PATH")
        .map(|(name, value)| (format!("${name}"), value.to_owned()));
    let volumes = config["Volumes"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|it| (format!("volume {}", it.0), String::new()));
    variables
        .chain(volumes)
        .chain([("directory".to_owned(), config["WorkingDir"].to_string())])
        .collect()
}

fn original(directory: &Path, top: &str) -> Result<Option<Image>> {
    let build = "bud -q --isolation chroot --pull-never --build-arg GIVEN=yes -t own -o type=local,dest=out shop";
    let Some(_) = buildah(directory, build)? else { return Ok(None) };
    let (root, mut image) = (directory.join("out").join(top), Image::new());
    for file in files_below(&root)? {
        image.insert(file.strip_prefix(&root)?.display().to_string(), fs::read_to_string(&file)?);
    }
    if top != PAGES {
        let described = buildah(directory, "inspect --type image own")?.context("no image")?;
        image.extend(settings(&serde_json::from_str::<Value>(&described)?["OCIv1"]["config"]));
    }
    fs::remove_dir_all(directory.join("out"))?;
    Ok(Some(image))
}

fn entries(archive: &[u8]) -> Result<BTreeMap<String, Vec<u8>>> {
    let (mut archive, mut all) = (tar::Archive::new(archive), BTreeMap::new());
    for entry in archive.entries()? {
        let (mut entry, mut bytes) = (entry?, Vec::new());
        entry.read_to_end(&mut bytes)?;
        let name = entry.path()?.display().to_string().trim_start_matches(['.', '/']).to_owned();
        all.extend(entry.header().entry_type().is_file().then_some((name, bytes)));
    }
    Ok(all)
}

fn own(daemon: &Daemon, top: &str) -> Result<Image> {
    shell(daemon, "skep image save own -o own.tar")?;
    let all = entries(&fs::read(daemon.dir().join("own.tar"))?)?;
    let blob = |it: &Value| {
        &all[&format!("blobs/{}", it["digest"].as_str().unwrap_or_default().replace(':', "/"))]
    };
    let index: Value = serde_json::from_slice(&all["index.json"])?;
    let manifest: Value = serde_json::from_slice(blob(&index["manifests"][0]))?;
    let layer = manifest["layers"].as_array().and_then(|it| it.last()).context("no layer")?;
    let prefix = if top == PAGES { String::new() } else { format!("{top}/") };
    let mut image = Image::new();
    for (name, bytes) in entries(blob(layer))? {
        let name = name.strip_prefix(&prefix).filter(|it| !it.starts_with(".skep/"));
        image.extend(name.map(|it| (it.to_owned(), String::from_utf8_lossy(&bytes).into_owned())));
    }
    if top != PAGES {
        image.extend(settings(
            &serde_json::from_slice::<Value>(blob(&manifest["config"]))?["skepProcess"],
        ));
    }
    Ok(image)
}

#[test]
#[ignore = "run by `cargo xtask soak originals`"]
#[expect(clippy::print_stdout, reason = "the soak reports its counts")]
fn an_image_has_the_files_and_settings_that_buildah_gives_it() -> Result<()> {
    let (daemon, first, count) =
        (Daemon::start_swarm()?, setting("SKEP_FUZZ_SEED", 1), setting("SKEP_FUZZ_CASES", 200));
    let (directory, project) = (daemon.dir(), daemon.dir().join("shop"));
    if (first..first + count).any(|it| it % 10 == 0) {
        add_interpreter(&daemon, "JavaScript")?;
    }
    let named = ["index.html", "a.txt", "b.txt", "sub/a.txt", "sub/c.map", "sub/deep/d.txt"]
        .map(|it| (it, it));
    let files = named.into_iter().chain([
        ("package.json", r#"{"scripts": {"build": "sh build.sh"}}"#),
        ("build.sh", BUILD),
        ("server.js", "require('http').createServer().listen(80);"),
        ("../base/Dockerfile", BASE),
    ]);
    write_files(
        &project,
        &Vec::from_iter(files.map(|(name, text)| (name.to_owned(), text.to_owned()))),
    )?;
    fs::copy("/bin/busybox", directory.join("base/busybox"))
        .context("busybox-static is not installed")?;
    buildah(directory, "bud -q --isolation chroot --pull-never -t nginx -t node base")?
        .context("no base image")?;
    let (mut equal, mut differences) = (0, Vec::new());
    for seed in first..first + count {
        let (rule, top) = if seed % 10 == 0 { ("«app»", "srv/app") } else { ("«site»", PAGES) };
        let mut random = Random::new(seed);
        let [text, ignored] =
            [rule, ".dockerignore\n«ignored»\n"].map(|it| random.fill(it, RULES, 9));
        fs::write(project.join("Dockerfile"), &text)?;
        fs::write(project.join(".dockerignore"), &ignored)?;
        let expected = original(directory, top)?;
        let said = shell(
            &daemon,
            "skep build -t own -f shop/Dockerfile --build-arg GIVEN=yes --build-arg SKEP_DOCKERFILE=follow shop 2>&1",
        );
        let found = said.as_ref().ok().map(|_| own(&daemon, top)).transpose()?;
        let said = said.unwrap_or_else(|error| error.to_string());
        let is_reported = [" does not run", " is not copied"].iter().any(|it| said.contains(it));
        equal += u64::from(found.is_some() && found == expected);
        if found != expected && !is_reported {
            differences.push(format!(
                "seed {seed}:\n{text}{ignored}{said}buildah: {expected:?}\nSkep:    {found:?}"
            ));
        }
    }
    println!(
        "{count} Dockerfiles: {equal} give the same image, {} differ unreported",
        differences.len()
    );
    ensure!(differences.is_empty(), "{}", differences[..differences.len().min(10)].join("\n\n"));
    ensure!(equal * 2 >= count, "most Dockerfiles fail or have a line that is not followed");
    Ok(())
}
