//! What `trialog sim` and `trialog chaos` share: the settings of a run, its result, and the replay
//! of a saved run or a recording.
#![forbid(unsafe_code)]

pub mod events;
#[allow(missing_docs)]
pub mod record;
pub mod recording;
pub mod saved_run;
pub mod source;

use std::str::FromStr;

use trialog_sim::clock::MILLISECOND;
use trialog_sim::{NODES_MAX, Nanos};

/// A length of simulated time in whole milliseconds, written as in a plan: `500ms`, `1.5s`, `2m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The milliseconds.
    pub ms: u64,
}

impl Span {
    /// The same length in nanoseconds.
    pub fn nanos(self) -> u64 {
        self.ms * MILLISECOND
    }
}

impl FromStr for Span {
    type Err = String;
    fn from_str(text: &str) -> Result<Span, String> {
        let Nanos(nanos) = text.parse()?;
        match nanos > 0 && nanos.is_multiple_of(MILLISECOND) {
            true => Ok(Span {
                ms: nanos / MILLISECOND,
            }),
            false => Err("expected whole milliseconds, from 1ms to 24h".to_owned()),
        }
    }
}

/// How many nodes a world may have.
pub fn nodes(text: &str) -> Result<usize, String> {
    let nodes = text
        .parse()
        .ok()
        .filter(|nodes| (1..=NODES_MAX).contains(nodes));
    nodes.ok_or_else(|| format!("a simulation has 1 to {NODES_MAX} nodes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_as_people_write_them() {
        assert_eq!("60s".parse(), Ok(Span { ms: 60_000 }));
        assert_eq!("5ms".parse(), Ok(Span { ms: 5 }));
        assert_eq!("2m".parse(), Ok(Span { ms: 120_000 }));
        assert_eq!("1.5s".parse(), Ok(Span { ms: 1500 }));
        assert_eq!("1h".parse(), Ok(Span { ms: 3_600_000 }));
        for wrong in [
            "",
            "60",
            "s",
            "25h",
            "1500us",
            "0s",
            "99999999999999m",
            "-1s",
        ] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
    }
}
