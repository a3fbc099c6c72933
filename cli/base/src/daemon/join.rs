//! The daemon's settings for joining a swarm, and for its addresses there.

use serde::{Deserialize, Serialize};
use skep_api::SecretBytes;
use skep_daemon::NodeOptions;

use super::Settings;
use crate::args::JoinFlags;

/// The value of `join` in a config file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "`join` must be a manager's address or a list of them")]
pub(super) enum Managers {
    One(String),
    Many(Vec<String>),
}

impl JoinFlags {
    pub(super) fn apply(self, file: &Settings, options: &mut NodeOptions) {
        options.join = self.join;
        match &file.join {
            Some(Managers::One(addr)) => options.join.push(addr.clone()),
            Some(Managers::Many(addrs)) => options.join.extend_from_slice(addrs),
            None => {}
        }
        let (token, token_file) = match (self.join_token, self.join_token_file) {
            (None, None) => (file.join_token.clone(), file.join_token_file.clone()),
            flags => flags,
        };
        options.join_token = token.map(|token| SecretBytes::new(token.into_bytes()));
        options.join_token_file = token_file;
        options.advertise_addr = self.advertise_addr.or_else(|| file.advertise_addr.clone());
        options.listen_addr = self.listen_addr.or_else(|| file.listen_addr.clone());
    }
}
