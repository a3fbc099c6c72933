//! Sets `cfg(manager)`. A cargo feature cannot do that job: the released crate has a manager even
//! with `default-features = false`.

fn main() {
    println!("cargo::rustc-check-cfg=cfg(manager)");
    println!("cargo::rustc-cfg=manager");
    println!("cargo::rerun-if-changed=build.rs");
}
