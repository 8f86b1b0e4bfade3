//! Warns if consumer groups, transactions or share groups depend on a single broker.
//!
//! As in `replication`, that is no problem of the moment, so the exit code stays 0.

use trialog_base::config::replication::{FACTOR, MIN_ISR};

use super::cluster::{Cluster, Problem};
use super::{Probes, Responses};
use crate::state_topics::{self, GROWTH_STOPS_WRITES, Replication, Settings, StateTopic, Weakness};

const BEFORE_CREATION: &str = "Remove that property from the brokers' files, and restart them, before a client first needs the topic.";

pub fn check(cluster: &mut Cluster, responses: &Responses, probes: &Probes) {
    if responses.cluster.brokers.len() < FACTOR {
        return;
    }
    let settings = Vec::from_iter(probes.values().flatten().map(|probe| &probe.state_topics));
    for topic in &state_topics::ALL {
        let note = match replication(topic, responses) {
            Some(replication) => of_existing(topic, replication, &settings),
            None => before_creation(topic, &settings),
        };
        cluster.notes.extend(note);
    }
}

/// That of the partition with the fewest replicas. `None` if the topic does not exist, or is hidden.
fn replication(topic: &StateTopic, responses: &Responses) -> Option<Replication> {
    let mut topics = responses.metadata.topics.iter();
    let found = topics.find(|found| found.name.as_deref() == Some(topic.name))?;
    let partitions = found.partitions.iter();
    let replicas = partitions.map(|partition| partition.replica_nodes.len());
    let replicas = replicas.min()?;
    // A minimum that the user may not read counts as one that causes no warning.
    let min_isr = responses.min_in_sync.get(topic.name).copied();
    Some(Replication {
        replicas,
        min_isr: min_isr.unwrap_or(replicas.saturating_sub(1)),
    })
}

fn before_creation(topic: &StateTopic, settings: &[&Settings]) -> Option<Problem> {
    let mut brokers = settings.iter();
    let warning = brokers.find_map(|settings| settings.warning_before_creation(topic))?;
    Some(Problem {
        what: format!("Warning: {warning}."),
        to_do: BEFORE_CREATION.to_owned(),
    })
}

fn of_existing(
    topic: &StateTopic,
    replication: Replication,
    settings: &[&Settings],
) -> Option<Problem> {
    let unknown = Settings::default();
    let first = settings.first().copied().unwrap_or(&unknown);
    let weakness = first.weakness(replication)?;
    let Replication { replicas, min_isr } = replication;
    let name = topic.name;
    let set_min_isr = format!("`trialog topic alter {name} -X min.insync.replicas={MIN_ISR}`");
    let outage = if min_isr > replicas {
        format!(", but {GROWTH_STOPS_WRITES}")
    } else {
        String::new()
    };
    let add_replicas = format!(
        "`trialog cluster rebalance --replication-factor {FACTOR} --topic {name}` adds replicas{outage}."
    );
    let (fact, to_do) = match weakness {
        Weakness::OneReplica => ("has one replica".to_owned(), add_replicas),
        Weakness::NoSpareReplica => (
            format!("needs all its {replicas} replicas in sync"),
            if replicas < FACTOR && min_isr < FACTOR {
                add_replicas
            } else if replicas < FACTOR {
                format!("{add_replicas} Then run {set_min_isr}.")
            } else {
                format!("{set_min_isr} lets it do without one.")
            },
        ),
        Weakness::MinIsrOfOne => (
            "needs only one replica in sync".to_owned(),
            format!("{set_min_isr} prevents that."),
        ),
    };
    let (key, value) = match weakness {
        Weakness::OneReplica => (topic.factor, replicas),
        Weakness::NoSpareReplica | Weakness::MinIsrOfOne => (topic.min_isr, min_isr),
    };
    // The topic keeps what it was created with, whatever the files say now.
    let is_configured = settings.iter().any(|each| each.value(key) == Some(value));
    let origin = if is_configured {
        format!(" ({})", topic.setting(weakness, replication))
    } else {
        String::new()
    };
    Some(Problem {
        what: format!(
            "Warning: {name} {fact}{origin}, so {}.",
            topic.consequence(weakness)
        ),
        to_do,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topics::{OFFSETS, SHARE_STATE, TRANSACTIONS};

    fn settings(values: &[(&str, usize)]) -> Settings {
        let values = values
            .iter()
            .map(|(name, value)| ((*name).to_owned(), *value));
        Settings(values.collect())
    }

    #[test]
    fn a_minimum_isr_is_named_if_it_is_too_high_or_an_exception() {
        let min_isr = TRANSACTIONS.min_isr.name;
        let warning = |replicas, own, others| {
            let settings = settings(&[(min_isr, own), ("min.insync.replicas", others)]);
            let replication = Replication {
                replicas,
                min_isr: own,
            };
            of_existing(&TRANSACTIONS, replication, &[&settings]).map(|note| note.what)
        };
        let strict = warning(3, 3, 2).expect("a warning");
        assert!(strict.contains("(transaction.state.log.min.isr=3), so one dead broker stops"));
        let loose = warning(3, 1, 2).expect("a warning");
        assert!(loose.contains("(transaction.state.log.min.isr=1), so a failed disk can lose"));
        for (replicas, own, others) in [(3, 2, 2), (3, 1, 1), (2, 1, 2)] {
            assert_eq!(warning(replicas, own, others), None);
        }
    }

    #[test]
    fn the_default_minimum_adapts_only_for_the_offsets_topic() {
        for (topic, is_weak) in [(OFFSETS, false), (SHARE_STATE, true)] {
            let settings = settings(&[(topic.factor.name, 2), (topic.min_isr.name, 2)]);
            assert_eq!(before_creation(&topic, &[&settings]).is_some(), is_weak);
        }
    }
}
