//! The report from which `trialog cluster unregister` learns whether the controller would drop all
//! replicas of a broker. Any broker derives it from its metadata.
//!
//! Each line has a broker that is not active, the number of its replicas, and how many of those
//! are unstarted. It names no topic, so it also counts those that ACLs hide.

use std::collections::BTreeMap;

use super::{Report, Right, Spec, Subject};

/// The replicas of each registered broker that is not active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnstartedReport(pub BTreeMap<i32, ReplicaCounts>);

/// The replicas of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// All replicas that the metadata assigns to the broker.
    pub assigned: usize,
    /// The replicas that UnregisterBroker would drop.
    pub unstarted: usize,
}

impl Report for UnstartedReport {
    const SPEC: Spec = Spec {
        key: "trialog.unstarted.report",
        subject: Subject::Cluster,
        right: Right::DescribeConfigs,
        since: "0.9.0",
        purpose: "The replicas that inactive brokers have never opened, for `trialog cluster unregister`",
    };

    fn encode(&self) -> String {
        let brokers = self.0.iter();
        brokers
            .map(|(id, counts)| format!("{id} {} {}\n", counts.assigned, counts.unstarted))
            .collect()
    }

    fn decode(text: &str) -> Option<UnstartedReport> {
        let brokers = text.lines().filter_map(|line| {
            let mut fields = line.split(' ');
            let id = fields.next()?.parse().ok()?;
            let counts = ReplicaCounts {
                assigned: fields.next()?.parse().ok()?,
                unstarted: fields.next()?.parse().ok()?,
            };
            Some((id, counts))
        });
        Some(UnstartedReport(brokers.collect()))
    }
}
