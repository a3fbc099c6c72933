//! The generated code of unary calls.

/// `build.rs` matches text, which a new version of tonic may change.
#[test]
fn every_unary_call_is_boxed() {
    let code = include_str!(concat!(env!("OUT_DIR"), "/skep.v2.rs"));
    let count = |text: &str| code.matches(text).count();
    let methods = count("::UnaryService<");
    assert_ne!(methods, 0);
    assert_eq!((count("unary::client("), count("unary::server(")), (methods, methods));
}
