//! The permissions of the APIs, with the results of Kafka's `KafkaApis` and `ControllerApis`.
//!
//! Each row of the API table names a [`Permission`], which the pipeline checks just before the handler runs. A permission either rejects
//! the request, or removes its forbidden parts and leaves their errors in the context, from where they join the response. So a handler
//! sees only what the client may do.
//!
//! A request does not name everything that it reads. Fetch sessions, topic listings and regular expressions therefore check their topics
//! in their handlers, and the `filter_` functions here remove what a coordinator's response must not show.

pub mod admin;
mod cluster;
mod denied;
mod gate;
pub mod groups;
pub mod records;
pub mod share;
pub mod streams;
pub mod transactions;

use std::fmt;

use trialog_wire::Request;

pub use cluster::Cluster;
pub use denied::Denied;
pub use gate::{ENTRIES_MAX as DENIED_ENTRIES_MAX, Gate, TooManyErrors};

/// The permission that a client needs for requests of type `R`. It displays as its entry in the API reference.
pub trait Permission<R: Request>: fmt::Display {
    /// Removes the forbidden parts of `request`, or returns the response that rejects all of it.
    fn check(&self, gate: &mut Gate, request: &mut R) -> Checked<R>;
}

/// `Err` has the response to a request that its handler must not see.
pub type Checked<R> = Result<(), <R as Request>::Response>;

/// Every client may send the request.
pub struct Open;

/// The handler checks each resource that it puts in the response. The text describes the permission.
pub struct InHandler(pub &'static str);

/// A permission that depends on the request's content: its description and its check.
pub struct Rule<R: Request>(&'static str, fn(&mut Gate, &mut R) -> Checked<R>);

impl<R: Request> Permission<R> for Open {
    fn check(&self, _: &mut Gate, _: &mut R) -> Checked<R> {
        Ok(())
    }
}

impl<R: Request> Permission<R> for InHandler {
    fn check(&self, _: &mut Gate, _: &mut R) -> Checked<R> {
        Ok(())
    }
}

impl<R: Request> Permission<R> for Rule<R> {
    fn check(&self, gate: &mut Gate, request: &mut R) -> Checked<R> {
        self.1(gate, request)
    }
}

impl fmt::Display for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("None")
    }
}

impl fmt::Display for InHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl<R: Request> fmt::Display for Rule<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
