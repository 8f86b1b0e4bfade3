//! Empty on purpose: `cargo units-of` names this package only for the features of its dependencies.
//!
//! Cargo unifies features over the selected packages, so `cargo test -p trialog-group` would build most dependencies a second time.
//! Selecting this package too gives the features of the whole workspace. It has no library, so `--lib` builds nothing for it.

fn main() {}
