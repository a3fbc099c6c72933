//! Files as users write them: settings, encodings, limits and damaged input.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod fuzz;
mod limits;
mod mistakes;
mod readings;
mod settings;

use std::io;

use skep_compose::{ComposeError, Conversion, Loaded, Options, ReadFile, SourceFile, StackSpec};

/// The files in the project's directory, `/`.
struct Files<'a>(&'a [(&'a str, &'a [u8])]);

impl ReadFile for Files<'_> {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let file = self.0.iter().find(|(name, _)| path.strip_prefix('/') == Some(name));
        Ok(file.ok_or(io::ErrorKind::NotFound)?.1.to_vec())
    }
}

fn load(texts: &[&str], files: &[(&str, &[u8])]) -> Result<Loaded, ComposeError> {
    let sources: Vec<_> = texts.iter().map(|text| SourceFile { name: "c.yml", text }).collect();
    skep_compose::load(&sources, &Options::default(), &Files(files))
}

fn deploy(texts: &[&str], files: &[(&str, &[u8])]) -> Result<StackSpec, ComposeError> {
    skep_compose::convert("s", &load(texts, files)?.project, &Conversion::default(), &Files(files))
}

/// A file with one service that has these `keys`.
fn service(keys: &str) -> String {
    format!("services: {{web: {{image: app, {keys}}}}}\n")
}
