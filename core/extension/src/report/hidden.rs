//! The totals of the topics that its reader may not describe, so that a command does not take them
//! for absent. It names no topic. It needs Describe on the cluster, with which DescribeLogDirs
//! already lists every replica.
//!
//! ```text
//! topics  METADATA_OFFSET TOPICS PARTITIONS LEADERLESS UNDER_MIN_ISR UNDER_REPLICATED
//! local   UNSERVED IMPAIRED
//! broker  ID LEADS REPLICAS IN_SYNC BEHIND
//! ```

use std::collections::BTreeMap;

use super::{Report, Right, Spec, Subject};

/// The hidden topics of the entire cluster, according to one broker. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HiddenReport {
    /// The position of the reporting broker's metadata. The highest offset belongs to the newest
    /// report.
    pub metadata_offset: i64,
    /// The number of topics.
    pub topics: usize,
    /// The number of their partitions.
    pub partitions: usize,
    /// Partitions without a leader.
    pub leaderless: usize,
    /// Partitions with fewer replicas in sync than `min.insync.replicas`.
    pub under_min_isr: usize,
    /// Partitions with a replica out of sync, other than one that self-healing is adding.
    pub under_replicated: usize,
    /// Partitions that the reporting broker leads, and cannot serve.
    pub unserved: usize,
    /// The reporting broker's corrupt or read-only replicas, of any topic. The report that names
    /// them needs DescribeConfigs.
    pub impaired: usize,
    /// By the id of each broker that has a hidden replica.
    pub brokers: BTreeMap<i32, HiddenReplicas>,
}

/// The hidden replicas that are assigned to one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HiddenReplicas {
    /// The replicas that lead their partitions.
    pub leads: usize,
    /// All hidden replicas of the broker.
    pub replicas: usize,
    /// The replicas that are in their ISR.
    pub in_sync: usize,
    /// The replicas that have a leader to catch up with, unless self-healing is adding them.
    pub behind: usize,
}

impl HiddenReport {
    /// The hidden replicas of `broker`.
    #[must_use]
    pub fn on(&self, broker: i32) -> HiddenReplicas {
        self.brokers.get(&broker).copied().unwrap_or_default()
    }
}

impl Report for HiddenReport {
    const SPEC: Spec = Spec {
        key: "trialog.hidden.report",
        subject: Subject::Broker,
        right: Right::Describe,
        since: "0.9.0",
        purpose: "The totals of the topics that ACLs hide from a command",
    };

    fn encode(&self) -> String {
        let mut text = format!(
            "topics {} {} {} {} {} {}\nlocal {} {}\n",
            self.metadata_offset,
            self.topics,
            self.partitions,
            self.leaderless,
            self.under_min_isr,
            self.under_replicated,
            self.unserved,
            self.impaired
        );
        text.extend(self.brokers.iter().map(|(id, on)| {
            format!(
                "broker {id} {} {} {} {}\n",
                on.leads, on.replicas, on.in_sync, on.behind
            )
        }));
        text
    }

    fn decode(text: &str) -> Option<HiddenReport> {
        let mut lines = text.lines();
        let (offset, totals) = lines.next()?.strip_prefix("topics ")?.split_once(' ')?;
        let [
            topics,
            partitions,
            leaderless,
            under_min_isr,
            under_replicated,
        ] = counts(totals)?;
        let [unserved, impaired] = counts(lines.next()?.strip_prefix("local ")?)?;
        let brokers = lines.filter_map(|line| line.strip_prefix("broker "));
        let brokers = brokers.map(|line| {
            let (id, totals) = line.split_once(' ')?;
            let [leads, replicas, in_sync, behind] = counts(totals)?;
            let on = HiddenReplicas {
                leads,
                replicas,
                in_sync,
                behind,
            };
            Some((id.parse().ok()?, on))
        });
        Some(HiddenReport {
            metadata_offset: offset.parse().ok()?,
            topics,
            partitions,
            leaderless,
            under_min_isr,
            under_replicated,
            unserved,
            impaired,
            brokers: brokers.collect::<Option<_>>()?,
        })
    }
}

/// The first `N` numbers of `text`. They have 32 bits, so a reader's sums cannot overflow.
fn counts<const N: usize>(text: &str) -> Option<[usize; N]> {
    let numbers = text.split(' ').take(N);
    let numbers = numbers.map(|word| usize::try_from(word.parse::<u32>().ok()?).ok());
    numbers.collect::<Option<Vec<usize>>>()?.try_into().ok()
}
