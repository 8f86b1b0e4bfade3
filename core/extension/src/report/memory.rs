//! The report with which `trialog status` reads the memory budgets of a broker.
//!
//! The value has one line for each budget: its name, and then the numbers of [`BudgetReport`],
//! separated by spaces. A later release may add budgets and numbers. Each [`LimitReport`] adds a
//! line that begins with `limit`. The line `replicas USED CAPACITY` is about `trialog.max.replicas`.

use super::{Report, Right, Spec, Subject};

/// The memory and the limits of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryReport {
    /// Its budgets.
    pub budgets: Vec<BudgetReport>,
    /// The recent rejections.
    pub limits: Vec<LimitReport>,
    /// The usage that counts towards `trialog.max.replicas`, and the value of that limit. `None`
    /// from releases up to 0.8.0.
    pub replicas: Option<(usize, usize)>,
}

/// One budget of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BudgetReport {
    /// Its name.
    pub name: String,
    /// Its size.
    pub limit_bytes: u64,
    /// The memory that is reserved or in use.
    pub used_bytes: u64,
    /// The connections that wait for this budget.
    pub waiting: usize,
    /// How long the first of these connections has waited.
    pub wait_ms: u64,
}

/// A limit that has recently rejected requests, and the client that has filled it. A text is empty
/// if it is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitReport {
    /// The property of the limit.
    pub property: String,
    /// The time since the rejection.
    pub age_ms: u64,
    /// The client's principal.
    pub user: String,
    /// The client's address.
    pub address: String,
    /// The client's id.
    pub client_id: String,
    /// The partition, the transactional id or the group id.
    pub resource: String,
}

impl Report for MemoryReport {
    const SPEC: Spec = Spec {
        key: "trialog.memory.report",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.6.0",
        purpose: "Memory budgets, and the limits that have rejected requests, for `trialog status`",
    };

    fn encode(&self) -> String {
        let budgets = self.budgets.iter().map(BudgetReport::encode);
        let limits = self.limits.iter().map(encode_limit);
        let replicas = self
            .replicas
            .map(|(used, capacity)| format!("replicas {used} {capacity}\n"));
        budgets.chain(limits).chain(replicas).collect()
    }

    fn decode(text: &str) -> Option<MemoryReport> {
        Some(MemoryReport {
            budgets: text.lines().filter_map(BudgetReport::decode).collect(),
            limits: text.lines().filter_map(decode_limit).collect(),
            replicas: text.lines().find_map(decode_replicas),
        })
    }
}

impl BudgetReport {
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

fn decode_replicas(line: &str) -> Option<(usize, usize)> {
    let mut numbers = line.strip_prefix("replicas ")?.split(' ').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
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
