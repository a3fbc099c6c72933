//! Finds the `.wasm` files that a Dockerfile names. They are often in a directory that no other image has, such as `target`.

use std::path::Path;

use crate::formats::dockerfile::Instruction;
use crate::plan::dockerfile::files::{Context, Source};
use crate::plan::dockerfile::prebuilt::patterns;

/// Adds them to the context, unless `.dockerignore` lists them or a link leads to them. `root` is canonical.
pub(super) fn add_modules(context: &mut Context<'_>, root: &Path, instructions: &[Instruction]) {
    let start = glob::Pattern::escape(&root.to_string_lossy());
    for pattern in patterns(instructions, &context.arguments) {
        let found = glob::glob(&format!("{start}{}", pattern.display()));
        for file in found.into_iter().flatten().flatten() {
            if let Ok(path) = file.strip_prefix(root)
                && file.is_file()
                && file.canonicalize().is_ok_and(|real| real == file)
                && (context.exists)(path)
            {
                context.files.insert(Path::new("/").join(path), Source::File(path.to_owned()));
            }
        }
    }
}
