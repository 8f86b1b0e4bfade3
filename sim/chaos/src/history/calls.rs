//! The application's calls to its dependencies, and its marks.
//!
//! It holds their sizes, their known patterns and the hashes of the words that may be ids. It has
//! their first bytes only if the run keeps payloads.

use std::collections::BTreeMap;

use super::{Id, Process};
use crate::report::counted;

/// The oldest calls give way to further ones.
const CALLS_MAX: usize = 200_000;
/// Ids are looked for in so many first bytes of a call.
const SEARCHED_BYTES_MAX: usize = 1024;
const IDS_MAX: usize = 24;
const EXCERPT_BYTES_MAX: usize = 120;

/// The time of a call, and its number in the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallNo(u64, u64);

#[derive(Debug, Default)]
pub struct Calls {
    pub keeps_payloads: bool,
    list: BTreeMap<CallNo, Call>,
    count: u64,
}

/// A call, or a mark.
#[derive(Debug, Default)]
pub struct Call {
    pub at: u64,
    pub process: Option<Process>,
    /// A mark has none.
    pub dependency: Option<String>,
    /// The one that describes it best is the first.
    pub patterns: Vec<String>,
    /// The size of its first read, which is all that a fault at its start can know.
    pub first_bytes: u64,
    pub bytes: usize,
    /// The words that may be the id of a record.
    pub ids: Vec<Id>,
    pub outcome: CallOutcome,
    /// When a fault came at it, or at its reply.
    pub fault_at: Option<u64>,
    /// The time for which the proxy has held it or its reply.
    pub held_for: u64,
    excerpt: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CallOutcome {
    /// No reply has come.
    #[default]
    Open,
    /// The reply began at this time.
    Replied(u64),
    /// The service has replied, but the client did not get that.
    ReplyLost,
    /// The service did not get it, or not all of it.
    Dropped,
}

impl Calls {
    pub fn add(&mut self, now: u64, process: Option<Process>, dependency: Option<&str>) -> CallNo {
        self.count += 1;
        let call = Call {
            at: now,
            process,
            dependency: dependency.map(str::to_owned),
            ..Call::default()
        };
        if self.list.len() == CALLS_MAX {
            self.list.pop_first();
        }
        self.list.insert(CallNo(now, self.count), call);
        CallNo(now, self.count)
    }

    /// Adds bytes to a call. `plaintext` is empty if they are encrypted.
    pub fn extend(&mut self, no: CallNo, len: usize, plaintext: &[u8]) {
        let Some(call) = self.list.get_mut(&no) else {
            return;
        };
        let head = |max: usize| &plaintext[..plaintext.len().min(max.saturating_sub(call.bytes))];
        if self.keeps_payloads {
            call.excerpt.extend(head(EXCERPT_BYTES_MAX));
        }
        if call.dependency.is_some() {
            let ids = possible_ids(head(SEARCHED_BYTES_MAX));
            call.ids.extend(ids.take(IDS_MAX).map(Id::of));
        }
        if call.bytes == 0 {
            call.first_bytes = len as u64;
        }
        call.bytes = call.bytes.saturating_add(len);
    }

    /// `None` if later calls have displaced it.
    pub fn get_mut(&mut self, no: CallNo) -> Option<&mut Call> {
        self.list.get_mut(&no)
    }

    /// The calls from this time on, in order.
    pub fn since(&self, at: u64) -> impl DoubleEndedIterator<Item = &Call> + Clone {
        self.list.range(CallNo(at, 0)..).map(|(_, call)| call)
    }
}

impl Call {
    pub fn label(&self) -> Option<&str> {
        self.patterns.first().map(String::as_str)
    }

    /// Such as "COMMIT, 12 bytes".
    pub fn describe(&self) -> String {
        let mut parts = Vec::from_iter(self.label().map(str::to_owned));
        if self.dependency.is_some() {
            parts.push(counted(self.bytes as u64, "byte"));
        }
        if !self.excerpt.is_empty() {
            let more = if self.bytes > self.excerpt.len() {
                "…"
            } else {
                ""
            };
            parts.push(format!("\"{}{more}\"", self.excerpt.escape_ascii()));
        }
        parts.join(", ")
    }

    /// What became of a call.
    pub fn describe_outcome(&self) -> String {
        let outcome = match self.outcome {
            CallOutcome::Open => "no reply came",
            CallOutcome::Replied(_) => "the service replied",
            CallOutcome::ReplyLost => "the service replied, and the reply was lost",
            CallOutcome::Dropped => "the service never got it",
        };
        match self.held_for {
            0 => outcome.to_owned(),
            time => format!("held for {}; {outcome}", crate::report::seconds(time)),
        }
    }
}

/// The words with a digit. The last come first: they are the body of an HTTP request, or the
/// parameters of a statement. Neither the placeholder `$1` nor `HTTP/1.1` has the id 1.
fn possible_ids(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = text.rsplit(|byte| !byte.is_ascii_alphanumeric() && !b"-_.$".contains(byte));
    let words = words.filter_map(|word| match word {
        [b'$', rest @ ..] if rest.iter().all(u8::is_ascii_digit) => None,
        // In a binary protocol, `$` is the length of a UUID.
        [b'$', rest @ ..] => Some(rest),
        _ => Some(word),
    });
    words.filter(|word| word.iter().any(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_or_a_version_is_no_id() {
        let ids = Vec::from_iter(possible_ids(b"HTTP/1.1 values ($1, 17) \0$9f-2c\0"));
        assert_eq!(ids, [&b"9f-2c"[..], b"17", b"1.1"]);
    }
}
