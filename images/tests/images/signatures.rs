//! The places in a repository where signatures are found.

use base64::Engine as _;
use rcgen::SigningKey as _;
use serde_json::json;
use skep_api::SigningKey;
use skep_images::Auth;

use crate::fake::{Fake, MANIFEST, digest, ok, status};
use crate::wasm::{TestStore, plain};

#[tokio::test]
async fn a_signature_of_the_image_or_its_index_is_found_by_tag_or_as_a_referrer() {
    let pair = rcgen::KeyPair::generate().expect("a key");
    let keys = [SigningKey::parse(&pair.public_key_pem()).expect("P-256")];
    let index = |digest: &str| {
        let platform = json!({"architecture": "wasm", "os": "wasip2"});
        let entry =
            json!({"mediaType": MANIFEST, "digest": digest, "size": 1, "platform": platform});
        json!({"schemaVersion": 2, "manifests": [entry]}).to_string()
    };
    let (image, node) = (digest(b"image"), TestStore::new(plain()));
    for subject in [image.clone(), digest(index(&image).as_bytes())] {
        let claim = json!({"critical": {
            "type": "cosign container image signature", "image": {"docker-manifest-digest": subject},
        }}).to_string();
        let signature =
            base64::prelude::BASE64_STANDARD.encode(pair.sign(claim.as_bytes()).expect("signed"));
        let manifest = json!({"layers": [{
            "mediaType": "application/vnd.dev.cosign.simplesigning.v1+json",
            "digest": digest(claim.as_bytes()),
            "annotations": {"dev.cosignproject.cosign/signature": signature},
        }]})
        .to_string();
        let (tag, referrer) = (subject.replace(':', "-"), digest(manifest.as_bytes()));
        for place in [
            (format!("manifests/{tag}.sig"), manifest.clone()),
            (format!("manifests/{tag}"), index(&referrer)),
            (format!("referrers/{subject}"), index(&referrer)),
        ] {
            let files = [
                place.clone(),
                ("manifests/latest".to_owned(), index(&image)),
                (referrer.clone(), manifest.clone()),
                (digest(claim.as_bytes()), claim.clone()),
            ];
            let fake = Fake::start(move |request| {
                let file = files.iter().find(|(path, _)| request.path.ends_with(path));
                file.map_or_else(|| status("404 No", ""), |(_, body)| ok(MANIFEST, body.as_bytes()))
            })
            .await;
            for (pinned, expected) in [(&image, true), (&digest(b"another"), false)] {
                let (name, pinned) = (format!("{}/web", fake.host), pinned.parse().expect("valid"));
                let signed = node.store.is_signed(&name, pinned, &Auth::FromConfig, &keys).await;
                assert_eq!(signed.expect("checked"), expected, "{}", place.0);
            }
        }
    }
}
