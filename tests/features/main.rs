//! Empty on purpose: this package is a default member only for the features of its dependencies.
//!
//! Cargo unifies features over the selected packages, and the tests' dependencies enable more of
//! them than the binary's. Without this package, `tests/run` would repeat most of `cargo build`.
//! It has no library and no binary, so `cargo build` compiles neither it nor its dependencies.

fn main() {}
