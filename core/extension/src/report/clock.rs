//! The report with which brokers compare their wall clocks, and `trialog status` finds a wrong one.
//! It reveals only the time, so it needs no permission.
//!
//! The value has a line for each field of [`ClockReport`], with times in milliseconds since 1970.

use super::{Report, Right, Spec, Subject};

/// Over 100,000 years. No clock shows more, and sums of such times cannot overflow.
pub const TIME_MS_MAX: u64 = 1 << 52;

/// The wall clock of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockReport {
    /// The clock of the broker's machine.
    pub wall_ms: i64,
    /// The machine's clock without its recent forward jumps.
    pub steady_ms: i64,
    /// What is wrong with the clock, in sentences for the operator.
    pub warning: Option<String>,
}

impl Report for ClockReport {
    const SPEC: Spec = Spec {
        key: "trialog.clock.report",
        subject: Subject::Broker,
        right: Right::None,
        since: "0.8.0",
        purpose: "The wall clock, which brokers compare with each other",
    };

    fn encode(&self) -> String {
        let warning = self.warning.as_deref().unwrap_or_default();
        format!("{}\n{}\n{warning}", self.wall_ms, self.steady_ms)
    }

    fn decode(text: &str) -> Option<ClockReport> {
        let time = |line: &str| {
            line.parse()
                .ok()
                .filter(|ms: &i64| ms.unsigned_abs() <= TIME_MS_MAX)
        };
        let mut lines = text.lines();
        Some(ClockReport {
            wall_ms: time(lines.next()?)?,
            steady_ms: time(lines.next()?)?,
            warning: lines.next().map(str::to_owned),
        })
    }
}
