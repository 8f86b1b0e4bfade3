//! The report with which `trialog status` finds the replicas that need attention, although they
//! serve and the metadata shows nothing.
//!
//! The value has one line for each concern: its name, the number of replicas, and the first few.
//! Another line names the brokers that the read-only replicas wait for.

use super::{Report, Right, Spec, Subject};

const AWAITED: &str = "awaited";

/// The concerns of one broker. A reader gets only the concerns that at least one replica has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport(pub Vec<ConcernReport>);

/// Why a replica needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// The replica has a corrupt batch or a hole, and is not being repaired yet.
    Damaged,
    /// The replica had a corrupt batch, and that segment is being verified again.
    Suspect,
    /// The replica is elected, and takes no writes before it has compared its log.
    ReadOnly,
    /// The replica has set aside records that its leader lacked.
    TailSetAside,
}

/// The replicas of one broker that have a concern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConcernReport {
    /// The concern.
    pub concern: Concern,
    /// The number of replicas.
    pub count: usize,
    /// The first few, as `TOPIC-N`.
    pub examples: Vec<String>,
    /// The brokers that these replicas wait for. Empty from a release before 0.8.0.
    pub awaited: Vec<i32>,
}

impl Concern {
    /// All concerns, in the order of the report.
    pub const ALL: [Concern; 4] = [
        Concern::Damaged,
        Concern::Suspect,
        Concern::ReadOnly,
        Concern::TailSetAside,
    ];

    fn name(self) -> &'static str {
        match self {
            Concern::Damaged => "damaged",
            Concern::Suspect => "suspect",
            Concern::ReadOnly => "read-only",
            Concern::TailSetAside => "tail-set-aside",
        }
    }
}

impl Report for ReplicaReport {
    const SPEC: Spec = Spec {
        key: "trialog.replica.report",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.6.0",
        purpose: "Corrupt and read-only replicas, for `trialog status`",
    };

    fn encode(&self) -> String {
        let mut text = String::new();
        for row in &self.0 {
            text += &format!("{} {}", row.concern.name(), row.count);
            text.extend(row.examples.iter().map(|name| format!(" {name}")));
            text.push('\n');
        }
        text += AWAITED;
        let awaited = self.0.iter().flat_map(|row| &row.awaited);
        text.extend(awaited.map(|id| format!(" {id}")));
        text + "\n"
    }

    fn decode(text: &str) -> Option<ReplicaReport> {
        let awaited = text.lines().find_map(|line| line.strip_prefix(AWAITED));
        let awaited = awaited.unwrap_or_default().split_whitespace();
        let awaited = Vec::from_iter(awaited.filter_map(|id| id.parse().ok()));
        let decode = |line: &str| {
            let mut words = line.split_whitespace();
            let name = words.next()?;
            let concern = Concern::ALL
                .into_iter()
                .find(|known| known.name() == name)?;
            Some(ConcernReport {
                concern,
                awaited: if concern == Concern::ReadOnly {
                    awaited.clone()
                } else {
                    Vec::new()
                },
                count: words.next()?.parse().ok().filter(|count| *count > 0)?,
                examples: words.map(str::to_owned).collect(),
            })
        };
        Some(ReplicaReport(text.lines().filter_map(decode).collect()))
    }
}
