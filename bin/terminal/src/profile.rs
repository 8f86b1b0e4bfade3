//! The profile with which Cargo built this binary.

/// A warning for the commands whose speed matters, without a final period.
pub fn warning() -> Option<&'static str> {
    (env!("BUILD_PROFILE") != "release").then_some(
        "not a release build, so it is slower. For production, measurements and simulations, run cargo install --locked --path bin",
    )
}

/// Warns a person that a simulation will be slow. Scripts read its stderr, so they get no warning.
pub fn warn_at_terminal() {
    use std::io::IsTerminal;

    if let Some(warning) = warning().filter(|_| std::io::stderr().is_terminal()) {
        crate::exit::say(format_args!("this command is {warning}."));
    }
}
