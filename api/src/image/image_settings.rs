//! What a node tells a build about an earlier image.

use serde::{Deserialize, Serialize};

use crate::Record;

/// Accompanies the response of `GetImage`, for an interpreted app or a component.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ImageSettings {
    /// The image has the paths and variables of a Dockerfile.
    pub has_dockerfile: bool,
}

impl Record for ImageSettings {
    const KIND: &'static str = "image-settings";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_json_is_stable() {
        let json = serde_json::to_string(&ImageSettings::default()).unwrap();
        assert_eq!(json, r#"{"has_dockerfile":false}"#);
    }
}
