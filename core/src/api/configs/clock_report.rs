//! The report with which brokers compare their wall clocks, and `trialog status` finds a wrong one.
//! It reveals only the time, so it needs no permission.
//!
//! The value has a line for each field of [`ClockReport`], with times in milliseconds since 1970.

use trialog_base::time::WallMs;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.clock.report";
/// Over 100,000 years. No clock shows more, and sums of such times cannot overflow.
pub(crate) const TIME_MS_MAX: u64 = 1 << 52;

/// The wall clock of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockReport {
    /// The clock of its machine.
    pub wall: WallMs,
    /// The same without its recent forward jumps.
    pub steady: WallMs,
    /// What is wrong with it, in sentences for the operator.
    pub warning: Option<String>,
}

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// `None` if the broker has no such report.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Option<ClockReport> {
    let time = |line: &str| {
        let ms: i64 = line.parse().ok()?;
        (ms.unsigned_abs() <= TIME_MS_MAX).then_some(WallMs(ms))
    };
    let mut lines = report::lines(response);
    Some(ClockReport {
        wall: time(lines.next()?)?,
        steady: time(lines.next()?)?,
        warning: lines.next().map(str::to_owned),
    })
}

pub(crate) fn is_requested(request: &DescribeConfigsRequest, node_id: i32) -> bool {
    report::handle(request, node_id, KEY, String::new).is_some()
}

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    clock: impl FnOnce() -> ClockReport,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || {
        let clock = clock();
        let warning = clock.warning.unwrap_or_default();
        format!("{}\n{}\n{warning}", clock.wall.0, clock.steady.0)
    })
}
