//! Images.

use super::*;

prop_compose! {
    pub(crate) fn loaded_image()(
        id in id(), meta in meta(), name in text(), info in image(),
    ) -> Image {
        Image { id, meta, name, info }
    }
}

prop_compose! {
    pub(crate) fn image()(
        (tags, imports, exports) in (texts(), texts(), texts()),
        (digest, component) in any::<([u8; 32], [u8; 32])>(),
        (size, created_secs) in any::<(u64, u64)>(),
        kind in select(vec![WorkloadKind::Command, WorkloadKind::Http]),
    ) -> ImageInfo {
        let (digest, component, size) = (Digest(digest), Digest(component), Bytes(size));
        ImageInfo { tags, digest, component, size, kind, imports, exports, created_secs }
    }
}
