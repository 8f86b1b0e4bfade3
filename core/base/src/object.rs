//! Requests to the object store of tiered storage, as part of the [boundary](crate::io).
//!
//! One effect is one request, and gets exactly one result within its timeout. The driver never retries. After an error other than
//! [`ObjectError::NotFound`] the outcome is unknown: the request may still take effect, until three times its timeout after its issue.
//! An object appears completely or not at all, and is durable and visible to every node once its write has succeeded.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use trialog_wire::Parts;

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectRequest {
    /// The object's name, relative to `trialog.remote.url`.
    pub key: String,
    /// What to do with it.
    pub op: ObjectOp,
    /// The driver reports [`ObjectError::TimedOut`] after this time.
    pub timeout: Duration,
}

/// An operation on one object. Each variant's comment names its completion.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ObjectOp {
    /// Write the object. [`ObjectDone::Done`].
    Put(Parts),
    /// Start a multipart upload. [`ObjectDone::Id`].
    CreateUpload,
    /// Write the part with this index, which starts at byte `at` of the object. [`ObjectDone::Id`].
    PutPart {
        upload: String,
        index: u32,
        at: u64,
        data: Parts,
    },
    /// Turn the parts with these ids into the object. [`ObjectDone::Done`].
    CompleteUpload { upload: String, parts: Vec<String> },
    /// Discard the parts. [`ObjectDone::Done`].
    AbortUpload { upload: String },
    /// Read a range that is not empty and starts within the object; short at its end. An empty
    /// object reads as no bytes. [`ObjectDone::Read`].
    Get(Range<u64>),
    /// Look up the object's size. [`ObjectDone::Size`].
    Head,
    /// Remove the object if it exists. [`ObjectDone::Done`].
    Delete,
}

impl ObjectOp {
    /// Its name, and the bytes that it transfers at most.
    #[must_use]
    pub fn summary(&self) -> (&'static str, u64) {
        match self {
            ObjectOp::Put(data) => ("put", data.len() as u64),
            ObjectOp::CreateUpload => ("create-upload", 0),
            ObjectOp::PutPart { data, .. } => ("put-part", data.len() as u64),
            ObjectOp::CompleteUpload { .. } => ("complete-upload", 0),
            ObjectOp::AbortUpload { .. } => ("abort-upload", 0),
            ObjectOp::Get(range) => ("get", range.end - range.start),
            ObjectOp::Head => ("head", 0),
            ObjectOp::Delete => ("delete", 0),
        }
    }
}

/// The result of a request.
pub type ObjectResult = Result<ObjectDone, ObjectError>;

/// The result of a successful request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectDone {
    /// It took effect.
    Done,
    /// The id of the new upload or part.
    Id(String),
    /// The bytes that were read.
    Read(Bytes),
    /// The object's size in bytes.
    Size(u64),
}

/// Why a request failed. It has no text, because a store's error message may quote credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectError {
    /// The object or the upload does not exist.
    NotFound,
    /// The store rejected the credentials.
    Denied,
    /// No response arrived in time.
    TimedOut,
    /// Anything else.
    Failed,
}

impl fmt::Display for ObjectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ObjectError::NotFound => "the object does not exist",
            ObjectError::Denied => "access is denied",
            ObjectError::TimedOut => "the request timed out",
            ObjectError::Failed => {
                "the store is unreachable or reported an error, or no credentials were found"
            }
        })
    }
}
