//! Passes the kind of Cargo's profile to the code. No profile for the command has debug assertions,
//! so they do not reveal it.

fn main() {
    let profile = std::env::var("PROFILE").expect("Cargo sets it");
    println!("cargo::rustc-env=BUILD_PROFILE={profile}");
    println!("cargo::rerun-if-changed=build.rs");
}
