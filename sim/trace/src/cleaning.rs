//! The steps of a cleaning pass, and their descriptions.

use std::fmt;

use serde::Serialize;

use crate::phrases::list;

/// A step of a cleaning pass. `segment` is the base offset of the cleaned segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "Display describes each variant")]
pub enum Cleaning {
    SwapStarted {
        segment: i64,
        /// The offset after its last batch.
        end: i64,
        bytes: usize,
        synced_bytes: usize,
    },
    SwapCompleted {
        segment: i64,
        removed: Vec<i64>,
    },
    SwapInterrupted {
        segment: i64,
    },
    PassCompleted {
        end: i64,
        bytes_before: u64,
        bytes_after: u64,
    },
    PassFailed {
        message: String,
    },
}

impl Cleaning {
    /// The `message` of its `log` event. Scripts may match it, unlike the description.
    pub fn message(&self) -> String {
        match self {
            Self::PassCompleted { end, .. } => format!("has compacted the log below {end}"),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Cleaning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SwapStarted {
                segment,
                end,
                bytes,
                synced_bytes,
            } => {
                write!(
                    f,
                    "the cleaner starts to swap in segment {segment}, which ends at {end}: {bytes} bytes, "
                )?;
                match bytes - synced_bytes {
                    0 => f.write_str("synced"),
                    unsynced => write!(f, "{unsynced} of them UNSYNCED"),
                }
            }
            Self::SwapCompleted { segment, removed } => {
                write!(f, "the cleaner completes the swap of segment {segment}")?;
                match removed.is_empty() {
                    true => Ok(()),
                    false => write!(f, ", and has removed the segments {}", list(removed)),
                }
            }
            Self::SwapInterrupted { segment } => write!(
                f,
                "the swap of segment {segment} is INTERRUPTED: the process ends before completing it"
            ),
            Self::PassCompleted {
                end,
                bytes_before,
                bytes_after,
            } => write!(
                f,
                "the cleaner has compacted the log below {end}: {bytes_before} → {bytes_after} bytes"
            ),
            Self::PassFailed { message } => write!(f, "cannot compact the log: {message}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swap_shows_the_bytes_that_are_not_synced() {
        let started = |synced_bytes| Cleaning::SwapStarted {
            segment: 0,
            end: 9,
            bytes: 100,
            synced_bytes,
        };
        assert!(started(100).to_string().ends_with("100 bytes, synced"));
        assert!(started(60).to_string().ends_with("40 of them UNSYNCED"));
    }
}
