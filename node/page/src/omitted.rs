//! The files of a project that a download does not place under their own names.
//!
//! The author of a project is often not the user who unpacks it. A name is omitted if a program acts
//! on it as soon as that user lists, enters or opens the directory.

/// Hidden names that only list files, or that a site serves. Tools keep inventing others.
const HARMLESS_HIDDEN: [&str; 6] =
    [".assetsignore", ".dockerignore", ".gitignore", ".gitkeep", ".nojekyll", ".well-known"];
/// Editors and their language servers load code or instructions from these, and shells activate them.
const TOOL_NAMES: [&str; 10] = [
    "__pycache__",
    "agents.md",
    "cargo.toml",
    "claude.md",
    "conftest.py",
    "desktop.ini",
    "mise",
    "node_modules",
    "pyvenv.cfg",
    "venv",
];
const TOOL_PREFIXES: [&str; 4] =
    ["eslint.config.", "mise.", "prettier.config.", "stylelint.config."];
/// Workspaces of editors, and shortcuts that file managers follow.
const TOOL_SUFFIXES: [&str; 8] = [
    ".code-workspace",
    ".desktop",
    ".library-ms",
    ".lnk",
    ".scf",
    ".searchconnector-ms",
    ".sublime-project",
    ".url",
];
/// Windows opens a device for these, with any extension.
const DEVICES: [&str; 6] = ["aux", "con", "conin$", "conout$", "nul", "prn"];

/// Why the file at `path` is omitted, if it is.
pub(crate) fn reason(path: &str) -> Option<&'static str> {
    let path = path.to_lowercase();
    // Git takes any directory with this file, `objects` and `refs` for a repository.
    if path.rsplit('/').next() == Some("head") {
        return Some("git would take its directory for a repository");
    }
    path.split('/').find_map(reason_for_name)
}

/// `name` is in lower case, because many file systems ignore the case.
fn reason_for_name(name: &str) -> Option<&'static str> {
    let is_yaml = name.ends_with(".yaml") || name.ends_with(".yml");
    let is_compose = ["compose.", "docker-compose."].iter().any(|it| name.starts_with(it));
    if is_misread(name) {
        Some("a shell, a terminal or a file system would misread its name")
    } else if name.starts_with('.') && !HARMLESS_HIDDEN.contains(&name) {
        Some("git, editors, shells and package managers take settings from hidden files")
    } else if (is_yaml && is_compose) || name == "spin.toml" {
        Some("`skep up` in its directory would follow it")
    } else if TOOL_NAMES.contains(&name)
        || TOOL_PREFIXES.iter().any(|it| name.starts_with(it))
        || TOOL_SUFFIXES.iter().any(|it| name.ends_with(it))
    {
        Some("an editor, a shell or a file manager would act on it")
    } else {
        None
    }
}

fn is_misread(name: &str) -> bool {
    // macOS ignores some of these in a name, which could then be `.git`.
    let is_invisible = |it: char| {
        it.is_control()
            || matches!(it, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(it, '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    let stem = name.split('.').next().unwrap_or_default().trim_end();
    let is_port = stem.strip_prefix("com").or(stem.strip_prefix("lpt"));
    let is_digit = |text: &str| matches!(text.as_bytes(), [b'0'..=b'9']);
    // On Windows, `git~1` is another name for `.git`.
    let is_short_name = stem.len() <= 8 && stem.rsplit_once('~').is_some_and(|it| is_digit(it.1));
    name.is_empty()
        || name.starts_with(['-', ' '])
        || name.ends_with(['.', ' '])
        || name.contains(is_invisible)
        || name.contains(['\\', ':', '`', ';', '|', '<', '>', '*', '?', '"'])
        || name.contains("$(")
        || DEVICES.contains(&stem)
        || is_port.is_some_and(is_digit)
        || is_short_name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_on_which_another_program_acts_is_omitted() {
        for path in [
            ".git/config",
            "lib/.GIT/hooks/pre-commit",
            ".git",
            "\u{200c}.git/config",
            "GIT~1/config",
            "bare/HEAD",
            ".env",
            ".envrc",
            ".npmrc",
            ".vscode/tasks.json",
            ".well-known/.git/config",
            "mise.local.toml",
            "node_modules/typescript/lib/tsserver.js",
            "eslint.config.mjs",
            "app.code-workspace",
            "compose.override.yml",
            "spin.toml",
            "--checkpoint-action=exec=sh x",
            "$(id).js",
            "a\u{202e}sj.png",
            "a\u{1b}[2J",
            "../compose.yaml",
            "..\\x",
            "/etc/passwd",
            "c:x",
            "nul.txt",
            "COM1",
            "package.json.",
        ] {
            assert!(reason(path).is_some(), "{path}");
        }
    }

    #[test]
    fn ordinary_sources_keep_their_names() {
        for path in [
            "app.js",
            "package.json",
            "_headers",
            ".gitignore",
            ".well-known/security.txt",
            "routes/$id.tsx",
            "pages/[...slug].js",
            "partials/head.html",
            "head/index.html",
            "compose.js",
            "console.log.txt",
            "Bücher & Hefte (2).pdf",
        ] {
            assert_eq!(reason(path), None, "{path}");
        }
    }
}
