//! Packs a static site, from a directory or from the editor.
//!
//! Its `_headers` and `_redirects` are stored under names that no release serves, with each password
//! replaced by a hash. The salt comes from the site's other files, so the same sources give the same
//! image.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::pbkdf2;
use skep_api::site_rules::{
    self, FILE_MAX, HASH_PREFIX, HASH_ROUNDS, HEADERS, REDIRECTS, SiteRules, User, is_rule_file,
    stored_name,
};
use tar::Builder;

use super::pack::append_all;
use super::sources::append_entry;
use super::{SourceFiles, invalid};
use crate::blobs::digest_of;
use crate::{FilesSource, ImageError};

const RULE_FILES: [&str; 2] = [HEADERS, REDIRECTS];

/// The layer of a site.
pub(crate) struct PackedSite {
    pub(crate) layer: Vec<u8>,
    /// Whether a node that knows no rules would serve it differently.
    pub(crate) has_rules: bool,
    /// Whether such a node would expose something.
    pub(crate) protects: bool,
}

impl PackedSite {
    /// Blocks.
    pub(crate) fn of_directory(root: &Path) -> Result<Self, ImageError> {
        let paths = RULE_FILES.map(|name| {
            let candidates = [root.join(name), root.join(stored_name(name))];
            candidates.iter().find(|path| path.is_file()).and_then(|path| path.canonicalize().ok())
        });
        let read = |path: &Path| read_rules(path).map_err(ImageError::io("read", path));
        let [headers, redirects] = paths.each_ref().map(|it| it.as_deref().map(read).transpose());
        let (mut archive, mut names) = (Builder::new(Vec::new()), Vec::new());
        append_all(&mut archive, &[FilesSource::new(root, "/")], &mut |from, to| {
            let name = to.to_string_lossy().into_owned();
            // A link may give the rules another name.
            let holds_rules = is_rule_file(&name) || paths.iter().flatten().any(|it| it == from);
            names.push(name);
            !holds_rules || from.is_dir()
        })?;
        Self::finish(archive, &names, [headers?, redirects?]).map_err(ImageError::io("pack", root))
    }

    /// Blocks.
    pub(crate) fn of_sources(mut files: SourceFiles, directories: &[String]) -> io::Result<Self> {
        files.reveal_rules();
        let contents = RULE_FILES.map(|name| files.0.remove(name));
        let mut archive = Builder::new(Vec::new());
        files.append_to(&mut archive, "", directories)?;
        let names = Vec::from_iter(files.0.into_keys());
        let mut packed = Self::finish(archive, &names, contents)?;
        // The editor loses no file, and a released node would serve these.
        packed.protects |= names.iter().any(|name| is_rule_file(name));
        Ok(packed)
    }

    fn finish(
        mut archive: Builder<Vec<u8>>,
        names: &[String],
        [headers, redirects]: [Option<Vec<u8>>; 2],
    ) -> io::Result<Self> {
        let content = std::cell::LazyCell::new(|| digest_of(archive.get_ref()));
        let headers = headers.map(|it| site_rules::seal(&it, |user| hash(user, &content.0)));
        let texts = [headers, redirects.map(|bytes| site_rules::text_of(&bytes))];
        for (name, text) in RULE_FILES.iter().zip(&texts) {
            if let Some(text) = text {
                append_entry(&mut archive, &stored_name(name), Some(text.as_bytes()))?;
            }
        }
        let [headers, redirects] = texts.map(Option::unwrap_or_default);
        let rules = SiteRules::parse(headers.as_bytes(), redirects.as_bytes());
        let protects = rules.protects(names.iter().map(String::as_str));
        Ok(Self { layer: archive.into_inner()?, has_rules: !rules.is_empty(), protects })
    }
}

impl SourceFiles {
    /// Gives a site's stored rule files the names that its author knows.
    pub(crate) fn reveal_rules(&mut self) {
        for name in RULE_FILES {
            if let Some(content) = self.0.remove(&stored_name(name)) {
                self.0.entry(name.to_owned()).or_insert(content);
            }
        }
    }

    /// `FILE:LINE: PROBLEM` for each line of a site's rules that is not followed.
    pub(crate) fn rule_warnings(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|(name, _)| is_rule_file(name)).flat_map(|(name, bytes)| {
            let lines = site_rules::explain(name, bytes).into_iter();
            lines.filter_map(move |it| Some(format!("{name}:{}: {}", it.number, it.problem?)))
        })
    }
}

fn read_rules(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX.0 + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MAX.0 {
        return Err(invalid(format!("it is larger than {FILE_MAX}; remove some rules")));
    }
    Ok(bytes)
}

fn hash(user: &User, content: &[u8]) -> String {
    let salt = digest_of(&[content, user.name.as_bytes()].concat());
    let (salt, mut hash) = (&salt.0[..16], [0; 32]);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        HASH_ROUNDS,
        salt,
        user.password.as_bytes(),
        &mut hash,
    );
    format!("{HASH_PREFIX}{}${}", STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(hash))
}
