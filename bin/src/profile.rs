//! The profile with which Cargo built this binary.

/// A warning for the commands whose speed matters, without a final period.
pub fn warning() -> Option<&'static str> {
    (env!("BUILD_PROFILE") != "release").then_some(
        "not a release build, so it is slower. For production and measurements, build it with cargo build --release -p trialog",
    )
}
