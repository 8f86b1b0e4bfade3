//! The tidy rules: conventions of the source tree that the compiler does not check.
//!
//! Each rule is a pure function from text to complaints, so a unit test can show that it fails on a small bad sample. No rule
//! reads a file: `tests/tests/repository/tidy.rs` walks the tree. Rules for code ignore comments, and most ignore literals.

mod closed_enums;
mod code;
mod extensions;
mod finished;
mod imports;
mod log_layers;
mod mutants;
mod packages;
mod portable;
mod restrictions;
mod violations;

pub use closed_enums::closed_enums;
pub use extensions::extensions_in_one_package;
pub use finished::{finished, used};
pub use imports::import_direction;
pub use log_layers::log_layers;
pub use mutants::mutants_apart;
pub use packages::{TOP_LEVEL, layout, node_independence, package_direction};
pub use portable::portable;
pub use restrictions::{deterministic_crate, restricted_words};
pub use violations::violations_in_words;

/// A violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Complaint {
    /// The path from the repository's root, with a line number if there is one.
    pub location: String,
    /// The problem, and how to fix it.
    pub message: String,
}

pub(crate) fn complaint(location: impl Into<String>, message: impl Into<String>) -> Complaint {
    Complaint {
        location: location.into(),
        message: message.into(),
    }
}

/// Whether `path` is a source of the node's state machine: of a package in `core`, other than the protocol and SASL libraries.
pub fn is_core_source(path: &str) -> bool {
    let is_library = path.starts_with("core/wire/") || path.starts_with("core/sasl/");
    path.starts_with("core/") && path.contains("/src/") && !is_library
}

fn is_deterministic(path: &str) -> bool {
    let is_simulator = path.starts_with("sim/")
        && path.contains("/src/")
        && !path.starts_with("sim/testkit/")
        && !path.starts_with("sim/examples/");
    is_core_source(path) || is_simulator
}

fn is_product_source(path: &str) -> bool {
    let is_driver_or_command = path.starts_with("net/") || path.starts_with("bin/");
    is_deterministic(path) || (is_driver_or_command && path.contains("/src/"))
}

#[cfg(test)]
fn locations(complaints: &[Complaint]) -> Vec<&str> {
    complaints.iter().map(|c| c.location.as_str()).collect()
}
