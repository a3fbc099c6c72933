//! Unoptimised code needs more than the default stack for nested functions.

fn main() {
    println!("cargo::rustc-link-arg=-zstack-size=4194304");
}
