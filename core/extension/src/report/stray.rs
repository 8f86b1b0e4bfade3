//! The report from which commands learn about a broker's strays, and the repairs that wait for space.
//!
//! Each line of the value has fields that tabs separate: `total` lines for each log directory and
//! class, and then as many `repair` and `stray` lines as fit into a string of the protocol.

use super::{Report, Right, Spec, Subject, rows};

const BYTES_MAX: usize = 24_000;
/// No more strays fit, because the line of each has at least 24 bytes.
pub const STRAYS_MAX: usize = BYTES_MAX / 24;

/// How a stray gets deleted. The report lists the strays in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// By an operator, because an earlier release or Apache Kafka has set it aside.
    Earlier,
    /// By an operator, because the stray may have records that no replica has.
    Kept,
    /// By the broker, once other replicas have confirmed its records.
    Pending,
    /// As `Pending`, but only after the stray's repair has finished.
    Repairing,
}

/// The strays of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StrayReport {
    /// All strays, by log directory and class.
    pub totals: Vec<Total>,
    /// The first repairs that wait for space.
    pub repairs: Vec<WaitingRepair>,
    /// The first strays.
    pub strays: Vec<ListedStray>,
}

/// The strays of one class in one log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Total {
    pub class: Class,
    pub count: u64,
    pub bytes: u64,
    pub log_dir: String,
}

/// A repair that does not fit on its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingRepair {
    /// `TOPIC-N`.
    pub partition: String,
    /// The free space that the repair lacks.
    pub missing_bytes: u64,
    /// Why the broker deletes no segment of the corrupt log; empty if nothing prevents that.
    pub obstacle: String,
}

/// One stray.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ListedStray {
    pub class: Class,
    /// For `trialog.stray.delete`.
    pub id: String,
    pub bytes: u64,
    pub path: String,
    /// Why the stray is kept; empty during its grace period.
    pub reason: String,
}

impl Class {
    const ALL: [Class; 4] = [
        Class::Earlier,
        Class::Kept,
        Class::Pending,
        Class::Repairing,
    ];

    fn name(self) -> &'static str {
        match self {
            Class::Earlier => "earlier",
            Class::Kept => "kept",
            Class::Pending => "pending",
            Class::Repairing => "repairing",
        }
    }

    fn named(name: &str) -> Option<Class> {
        Class::ALL.into_iter().find(|class| class.name() == name)
    }
}

impl Report for StrayReport {
    const SPEC: Spec = Spec {
        key: "trialog.stray.report",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.7.0",
        purpose: "Strays, and the repairs that wait for space, for `trialog status` and `trialog cluster`",
    };

    fn encode(&self) -> String {
        let mut text = format!("{}\n", Self::SPEC.key);
        for total in &self.totals {
            let (class, path) = (total.class.name(), field(&total.log_dir));
            text += &format!("total\t{class}\t{}\t{}\t{path}\n", total.count, total.bytes);
        }
        for repair in &self.repairs {
            let (partition, bytes) = (field(&repair.partition), repair.missing_bytes);
            text += &format!("repair\t{partition}\t{bytes}\t{}\n", repair.obstacle);
        }
        for stray in &self.strays {
            if text.len() >= BYTES_MAX {
                break;
            }
            let (class, id, path) = (stray.class.name(), &stray.id, field(&stray.path));
            text += &format!(
                "stray\t{class}\t{id}\t{}\t{path}\t{}\n",
                stray.bytes, stray.reason
            );
        }
        text
    }

    fn decode(text: &str) -> Option<StrayReport> {
        let mut lines = rows(text);
        lines.next().filter(|line| *line == [Self::SPEC.key])?;
        let mut report = StrayReport::default();
        for fields in lines {
            _ = report.add(&fields);
        }
        Some(report)
    }
}

impl StrayReport {
    fn add(&mut self, fields: &[&str]) -> Option<()> {
        match *fields {
            ["total", class, count, bytes, log_dir, ..] => self.totals.push(Total {
                class: Class::named(class)?,
                count: count.parse().ok()?,
                bytes: bytes.parse().ok()?,
                log_dir: log_dir.to_owned(),
            }),
            ["repair", partition, bytes, obstacle, ..] => self.repairs.push(WaitingRepair {
                partition: partition.to_owned(),
                missing_bytes: bytes.parse().ok()?,
                obstacle: obstacle.to_owned(),
            }),
            ["stray", class, id, bytes, path, reason, ..] => self.strays.push(ListedStray {
                class: Class::named(class)?,
                id: id.to_owned(),
                bytes: bytes.parse().ok()?,
                path: path.to_owned(),
                reason: reason.to_owned(),
            }),
            _ => {}
        }
        Some(())
    }
}

/// The name of a file may have any character.
fn field(text: &str) -> String {
    text.replace(char::is_control, "?")
}
