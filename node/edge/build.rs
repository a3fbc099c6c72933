//! Declares the conditions that the sources of `skep-node` test, and that never hold here.

fn main() {
    println!("cargo::rustc-check-cfg=cfg(manager)");
    println!(r#"cargo::rustc-check-cfg=cfg(feature, values("compiler"))"#);
    println!("cargo::rerun-if-changed=build.rs");
}
