//! The report from which commands learn about a broker's strays, and the repairs that wait for space.
//!
//! Each line of the value has fields that tabs separate: `total` lines for each log directory and
//! class, and then as many `repair` and `stray` lines as fit into a string of the protocol.

use std::collections::BTreeMap;

use trialog_log::{LogStore, Stray, StrayKind};
use trialog_partition::follower::{Followers, deletion_id};
use trialog_partition::repair::{Repair, Repairs};
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.stray.report";
const BYTES_MAX: usize = 24_000;
const REPAIRS_MAX: usize = 10;

/// Who deletes a stray. The report lists the strays in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// An operator: an earlier release or Apache Kafka has set it aside.
    Earlier,
    /// An operator: it may have the only copy of some records.
    Kept,
    /// The broker, once other replicas have confirmed its records.
    Pending,
    /// The same, after its repair.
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
    /// The free space that it lacks.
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
    /// Why it is kept; empty during its grace period.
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

    fn of(followers: &Followers, stray: &Stray) -> Class {
        match stray.kind {
            StrayKind::Untagged => Class::Earlier,
            _ if followers.strays.needs_operator(stray) => Class::Kept,
            StrayKind::Repairing => Class::Repairing,
            _ => Class::Pending,
        }
    }
}

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// `None` from Apache Kafka or a release up to 0.6.0, and without the right to describe the
/// cluster's properties.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Option<StrayReport> {
    let mut lines = report::lines(response);
    lines.next().filter(|line| *line == KEY)?;
    let mut report = StrayReport::default();
    for line in lines {
        // A later release may add kinds of lines.
        _ = report.add(&Vec::from_iter(line.split('\t')));
    }
    Some(report)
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

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    (config, broker_epoch): (&trialog_base::config::Config, i64),
    store: &LogStore,
    followers: &Followers,
    repairs: &Repairs,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, config.node_id(), KEY, || {
        let bytes_of = |stray: &Stray| stray.size.map_or(0, |size| size.bytes);
        let obstacle_of = |id| followers.strays.obstacle(id).map(ToString::to_string);
        let classified = store
            .strays()
            .map(|stray| (Class::of(followers, stray), stray));
        let mut strays = Vec::from_iter(classified);
        strays.sort_by_key(|(class, _)| *class);
        let mut totals: BTreeMap<(usize, Class), (u64, u64)> = BTreeMap::new();
        for (class, stray) in &strays {
            let (count, bytes) = totals.entry((stray.dir, *class)).or_default();
            *count += 1;
            *bytes = bytes.saturating_add(bytes_of(stray));
        }
        let mut value = format!("{KEY}\n");
        for ((dir, class), (count, bytes)) in totals {
            let (class, path) = (class.name(), field(config.absolute_dir(dir)));
            value += &format!("total\t{class}\t{count}\t{bytes}\t{path}\n");
        }
        let waiting = repairs.new_logs().filter_map(|(log, repair)| match repair {
            Repair::AwaitingSpace {
                missing_bytes,
                stray,
            } => Some((log, stray, missing_bytes)),
            _ => None,
        });
        for (log, stray, bytes) in waiting.take(REPAIRS_MAX) {
            let Some(view) = store.view(log) else {
                continue;
            };
            let (topic, index) = (field(view.topic), view.partition);
            let obstacle = obstacle_of(stray).unwrap_or_default();
            value += &format!("repair\t{topic}-{index}\t{bytes}\t{obstacle}\n");
        }
        for (class, stray) in strays {
            if value.len() >= BYTES_MAX {
                break;
            }
            let reason = match stray.kind {
                StrayKind::Manual => {
                    "`trialog recover`, a failed move or a damaged topic id has left it".to_owned()
                }
                StrayKind::Untagged => "its name has no topic id".to_owned(),
                _ => obstacle_of(stray.id).unwrap_or_default(),
            };
            let (class, id) = (class.name(), deletion_id(broker_epoch, stray));
            let (bytes, path) = (bytes_of(stray), field(&store.path_of_stray(stray)));
            value += &format!("stray\t{class}\t{id}\t{bytes}\t{path}\t{reason}\n");
        }
        value
    })
}

/// The name of a file may have any character.
fn field(text: &str) -> String {
    text.replace(char::is_control, "?")
}
