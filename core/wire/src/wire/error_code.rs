//! Kafka's error codes.

use std::fmt;

/// The error code of a response. An unknown code, from a newer peer, is kept as it is.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub i16);

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "ErrorCode({})", self.0),
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// How often each error code occurs in a message, without allocating. NONE is not counted, nor is a fifth distinct code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorCounts([(ErrorCode, u32); 4]);

impl ErrorCounts {
    /// Counts `code` `count` more times.
    #[inline]
    pub fn add(&mut self, code: ErrorCode, count: u32) {
        if code != ErrorCode::NONE
            && let Some(slot) = self.0.iter_mut().find(|slot| slot.0 == code || slot.1 == 0)
        {
            *slot = (code, slot.1.saturating_add(count));
        }
    }

    /// The codes and their counts, in order of first occurrence.
    pub fn iter(&self) -> impl Iterator<Item = (ErrorCode, u32)> {
        self.0.into_iter().filter(|(_, count)| *count > 0)
    }

    /// True if the message has no error.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0[0].1 == 0
    }
}

include!(concat!(env!("OUT_DIR"), "/errors.rs"));

#[cfg(test)]
mod tests {
    use super::ErrorCode;

    #[test]
    fn codes_have_names_and_say_whether_to_retry() {
        assert_eq!(ErrorCode::NOT_LEADER_OR_FOLLOWER.0, 6);
        assert!(ErrorCode::NOT_LEADER_OR_FOLLOWER.is_retriable());
        assert!(!ErrorCode::NONE.is_retriable());
        assert_eq!(ErrorCode(-1), ErrorCode::UNKNOWN_SERVER_ERROR);
        assert_eq!(
            format!("{:?} {}", ErrorCode(4242), ErrorCode::NONE),
            "ErrorCode(4242) NONE"
        );
    }
}
