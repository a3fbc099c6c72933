//! The generated server traits, which other programs may implement.

/// The services that no release has.
const UNRELEASED: [&str; 1] = ["TaskStreams"];
/// The methods that the traits of the latest release require.
const RELEASED_METHODS: usize = 242;

#[test]
fn a_released_service_requires_no_further_method() {
    let code = include_str!(concat!(env!("OUT_DIR"), "/skep.v1.rs"));
    let traits = code.split("pub trait ").skip(1).filter_map(|text| text.split_once(':'));
    let released = traits.filter(|(name, _)| !UNRELEASED.contains(name));
    let methods = released.flat_map(|(_, text)| text.split("  async fn ").skip(1));
    let required = methods.filter(|text| text.matches([';', '{']).next() == Some(";"));
    assert_eq!(
        required.count(),
        RELEASED_METHODS,
        "add a new call to `ADDED_CALLS` in api/wire/build.rs, and a new service to `UNRELEASED`"
    );
}
