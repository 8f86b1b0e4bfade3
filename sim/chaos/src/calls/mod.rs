//! The boundary between a run and the proxy in front of the application's dependencies.
//!
//! The proxy knows no protocol. A *call* is the bytes that a client sends until its service sends
//! some, which are the *reply*. A *mark* is a line of the application's output that the user has
//! selected. It stands for a call to something that has no socket, and cannot be held.

mod patterns;

use regex::bytes::Regex;

pub use patterns::validate_pattern;
pub(crate) use patterns::{Patterns, Scan, is_reading_verb, is_verb};

/// The dependencies and marks of a run.
#[derive(Clone, Debug, Default)]
pub struct CallSettings {
    /// The name of each dependency. The driver refers to one by its index.
    pub dependencies: Vec<String>,
    /// The drawn faults prefer the calls that have these patterns.
    pub patterns: Vec<String>,
    /// A line of output that matches one of these is a mark. Its first group is a record's id.
    pub marks: Vec<Regex>,
}

/// A connection of the application to a dependency. The driver numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallConn(pub u64);

/// What the proxy does when the reply to a call begins. It forwards the rest without a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyMode {
    /// It reports the reply, and forwards it.
    Report,
    /// It reports the reply, and waits for [`CallOutput::ForwardReply`].
    Hold,
}

/// A task for the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutput {
    /// Send the client's waiting bytes to the service.
    Forward(CallConn, ReplyMode),
    /// Send the service's waiting bytes to the client.
    ForwardReply(CallConn),
    /// Drop the waiting bytes, and reset the client's connection. The service gets an orderly close.
    Reset(CallConn),
    /// Refuse the connections to the dependency with this index.
    StopListening(usize),
    /// Accept them again.
    Listen(usize),
}

/// The environment variable that has the address of this dependency.
#[must_use]
pub fn variable_of(dependency: &str) -> String {
    let name = dependency.to_ascii_uppercase().replace('-', "_");
    format!("TRIALOG_DEPENDENCY_{name}")
}
