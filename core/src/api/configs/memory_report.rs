//! The DescribeConfigs with which `trialog status` reads the memory budgets of a broker.
//!
//! The value has one line for each budget: its name, and then the numbers of [`BudgetReport`],
//! separated by spaces. A later release may add budgets and numbers. Each [`LimitReport`] adds a
//! line that begins with `limit`. The line `replicas USED CAPACITY` is about `trialog.max.replicas`.

use trialog_base::config::memory::BudgetUsage;
use trialog_base::time::Instant;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

pub use trialog_coordinator::LimitReport;

const KEY: &str = "trialog.memory.report";

/// One budget of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BudgetReport {
    /// Its name.
    pub name: String,
    /// Its size.
    pub limit_bytes: u64,
    /// The memory that is reserved or in use.
    pub used_bytes: u64,
    /// The connections that wait for it.
    pub waiting: usize,
    /// How long the first of them has waited.
    pub wait_ms: u64,
}

impl BudgetReport {
    pub(crate) fn new(usage: BudgetUsage, now: Instant) -> BudgetReport {
        let wait = now.since(usage.waiting_since.unwrap_or(now));
        BudgetReport {
            name: usage.budget.name().to_owned(),
            limit_bytes: usage.limit_bytes,
            used_bytes: usage.used_bytes,
            waiting: usage.waiting,
            wait_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn encode(&self) -> String {
        let BudgetReport {
            name,
            limit_bytes,
            used_bytes,
            waiting,
            wait_ms,
        } = self;
        format!("{name} {limit_bytes} {used_bytes} {waiting} {wait_ms}\n")
    }

    fn decode(line: &str) -> Option<BudgetReport> {
        let mut fields = line.split(' ');
        Some(BudgetReport {
            name: fields.next()?.to_owned(),
            limit_bytes: fields.next()?.parse().ok()?,
            used_bytes: fields.next()?.parse().ok()?,
            waiting: fields.next()?.parse().ok()?,
            wait_ms: fields.next()?.parse().ok()?,
        })
    }
}

/// The request to send to `broker` itself.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// Empty from Apache Kafka, and without the right to describe the cluster's properties.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Vec<BudgetReport> {
    report::lines(response)
        .filter_map(BudgetReport::decode)
        .collect()
}

/// The recent rejections in the same response.
#[must_use]
pub fn read_limits(response: &DescribeConfigsResponse) -> Vec<LimitReport> {
    report::lines(response).filter_map(decode_limit).collect()
}

/// What counts towards `trialog.max.replicas`, and its value. `None` from releases up to 0.8.0.
#[must_use]
pub fn read_replicas(response: &DescribeConfigsResponse) -> Option<(usize, usize)> {
    let line = report::lines(response).find_map(|line| line.strip_prefix("replicas "))?;
    let mut numbers = line.split(' ').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    reports: impl FnOnce() -> (Vec<BudgetReport>, Vec<LimitReport>, (usize, usize)),
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || {
        let (budgets, limits, (used, capacity)) = reports();
        let budgets = budgets.iter().map(BudgetReport::encode);
        let lines = budgets.chain(limits.iter().map(encode_limit));
        lines
            .chain([format!("replicas {used} {capacity}\n")])
            .collect()
    })
}

/// The client's texts are in hexadecimal, because they may have any character.
fn encode_limit(report: &LimitReport) -> String {
    let mut line = format!("limit {} {}", report.property, report.age_ms);
    for text in [
        &report.user,
        &report.address,
        &report.client_id,
        &report.resource,
    ] {
        line.push(' ');
        line.extend(text.bytes().map(|byte| format!("{byte:02x}")));
    }
    line + "\n"
}

fn decode_limit(line: &str) -> Option<LimitReport> {
    let text = |hex: &str| {
        let pairs = (0..hex.len()).step_by(2).map(|at| hex.get(at..at + 2));
        let bytes = pairs.map(|pair| u8::from_str_radix(pair?, 16).ok());
        String::from_utf8(bytes.collect::<Option<_>>()?).ok()
    };
    let mut fields = line.strip_prefix("limit ")?.split(' ');
    Some(LimitReport {
        property: fields.next()?.to_owned(),
        age_ms: fields.next()?.parse().ok()?,
        user: text(fields.next()?)?,
        address: text(fields.next()?)?,
        client_id: text(fields.next()?)?,
        resource: text(fields.next()?)?,
    })
}
