//! The steps of a log's recovery, and their descriptions.

use std::fmt;

use serde::Serialize;

use crate::phrases::list;

/// Longer lists of segments are abbreviated.
const SEGMENTS_MAX: usize = 8;

/// A step of a log's recovery. Segments are given by their base offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "Display describes each variant")]
pub enum Recovery {
    SwapCompleted {
        segment: i64,
        /// The offset after its last batch.
        end: i64,
        removed: Vec<i64>,
        /// The segments that remain.
        segments: Vec<i64>,
    },
    Opened {
        segments: Vec<i64>,
        scanned: Vec<i64>,
        truncated_bytes: u64,
        start: i64,
        end: i64,
    },
    Failed {
        segments: Vec<i64>,
        scanned: Vec<i64>,
    },
}

fn abbreviated(segments: &[i64]) -> String {
    match segments {
        [first, .., last] if segments.len() > SEGMENTS_MAX => {
            format!("[{first}, {} more, {last}]", segments.len() - 2)
        }
        _ => list(segments),
    }
}

fn scan(segments: &[i64], scanned: &[i64]) -> String {
    match (segments, scanned) {
        ([], _) => "finds no segment".to_owned(),
        (_, []) => format!("reads nothing from the segments {}", abbreviated(segments)),
        _ if scanned == segments => format!("scans the segments {}", abbreviated(segments)),
        _ => format!(
            "scans {} of the segments {}",
            abbreviated(scanned),
            abbreviated(segments)
        ),
    }
}

impl Recovery {
    /// The `message` of its `log` event. Scripts may match it, unlike the description.
    pub fn message(&self) -> String {
        match self {
            Self::Opened { start, end, .. } => {
                format!("recovers the log: start {start}, end {end}")
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SwapCompleted {
                segment,
                end,
                removed,
                segments,
            } => {
                let removed = match removed.is_empty() {
                    true => "no segment".to_owned(),
                    false => format!("the segments {}", abbreviated(removed)),
                };
                let next = segments.iter().find(|base| *base > segment);
                write!(
                    f,
                    "recovery completes the interrupted swap of segment {segment}, which ends at {end}, and removes {removed}"
                )?;
                match next {
                    Some(next) if next < end => write!(f, "; segment {next} OVERLAPS it"),
                    Some(next) => write!(f, "; the next segment is {next}"),
                    None => Ok(()),
                }
            }
            Self::Opened {
                segments,
                scanned,
                truncated_bytes,
                start,
                end,
            } => {
                write!(f, "recovery {}", scan(segments, scanned))?;
                if *truncated_bytes > 0 {
                    write!(f, ", and TRUNCATES {truncated_bytes} bytes")?;
                }
                write!(f, ": start {start}, end {end}")
            }
            Self::Failed { segments, scanned } => {
                write!(f, "recovery {}, and fails", scan(segments, scanned))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completed_swap_shows_a_segment_that_overlaps_it() {
        let completed = |next| Recovery::SwapCompleted {
            segment: 0,
            end: 9,
            removed: Vec::new(),
            segments: vec![0, next],
        };
        assert!(completed(9).to_string().ends_with("the next segment is 9"));
        assert!(completed(5).to_string().ends_with("segment 5 OVERLAPS it"));
    }
}
