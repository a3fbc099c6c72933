//! Which shell a node's tasks get.

use skep_api::shell::REPOSITORY;
use skep_api::{Digest, Id, Image, Node};

use crate::state::View;

impl View {
    /// The loaded shells of all versions. An image of a tenant is never one.
    pub fn shells(&self) -> impl Iterator<Item = &Image> {
        self.images().filter(|image| tag(image).is_some() && image.meta.stack.is_empty())
    }

    /// Whether nodes have a shell to run, of any version.
    pub fn has_shell(&self) -> bool {
        self.shells().next().is_some()
    }

    /// The shell with this digest, which every node may fetch.
    pub fn shell_with(&self, digest: Digest) -> Option<&Image> {
        self.shells().find(|image| image.info.digest == digest)
    }

    /// The pinned image of the newest shell that is not newer than `node`, or else of the oldest.
    pub(crate) fn shell_for(&self, node: Id<Node>) -> Option<String> {
        let own = numbers(&self.node(node)?.description.engine_version);
        let all = Vec::from_iter(self.shells().map(|it| (numbers(tag(it).unwrap_or("")), it)));
        let fitting = all.iter().filter(|it| it.0 <= own).max_by_key(|it| &it.0);
        let (_, image) = fitting.or_else(|| all.iter().min_by_key(|it| &it.0))?;
        Some(format!("{}@{}", image.name, image.info.digest))
    }
}

fn tag(image: &Image) -> Option<&str> {
    image.name.strip_prefix(REPOSITORY)?.strip_prefix(':')
}

fn numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-', '+']).take(3).map_while(|part| part.parse().ok()).collect()
}
