//! The profile with which Cargo built this binary.

use std::io::IsTerminal;
use std::time::Duration;

/// A warning for the commands whose speed matters, without a final period.
pub fn warning() -> Option<&'static str> {
    (env!("BUILD_PROFILE") != "release").then_some(
        "not a release build, so it is slower. For production, measurements and simulations, run cargo install --locked --path bin",
    )
}

/// Warns a person once that a simulation is slow, if the process still runs after ten seconds.
/// Scripts read its stderr, so they get no warning.
pub fn warn_if_slow() {
    if let Some(warning) = warning().filter(|_| std::io::stderr().is_terminal()) {
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_secs(10));
            crate::exit::say(format_args!("this command is {warning}."));
        });
    }
}
