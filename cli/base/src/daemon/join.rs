//! The daemon's settings for joining a swarm, and for its addresses there.

use serde::{Deserialize, Serialize};
use skep_api::SecretBytes;
use skep_daemon::JoinSettings;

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
    pub(super) fn with(self, file: &Settings) -> JoinSettings {
        let mut managers = self.join;
        match &file.join {
            Some(Managers::One(addr)) => managers.push(addr.clone()),
            Some(Managers::Many(addrs)) => managers.extend_from_slice(addrs),
            None => {}
        }
        let (token, token_file) = match (self.join_token, self.join_token_file) {
            (None, None) => (file.join_token.clone(), file.join_token_file.clone()),
            flags => flags,
        };
        JoinSettings {
            managers,
            token: token.map(|token| SecretBytes::new(token.into_bytes())),
            token_file,
            advertise_addr: self.advertise_addr.or_else(|| file.advertise_addr.clone()),
            listen_addr: self.listen_addr.or_else(|| file.listen_addr.clone()),
        }
    }
}
