//! Decides which features, imports and partitions block a migration or an upgrade. Pure.

use std::collections::BTreeMap;

use trialog_metadata::features::{self, METADATA_VERSION, METADATA_VERSION_MIN};
use trialog_terminal::output::{counted, quoted, some_of};

use super::inventory::{Inventory, Topic};
use super::{Finding, Goal, Kind, Report, settings};
use crate::imports;

/// The smallest quorum that keeps a majority while one voter is down.
const VOTERS_MIN: usize = 3;
/// 3.6-IV0. The coordinators of earlier releases cannot verify the transactions of other brokers (KIP-890).
const VERIFICATION_FROM: i16 = 12;

/// `is_rolling`: the nodes will be replaced one at a time, while the cluster serves.
pub fn check(cluster: &Inventory, is_rolling: bool) -> Report {
    let mut report = Report::default();
    if cluster.brokers.values().all(|broker| broker.is_trialog) {
        // Every release serves the features, topics and imports of the earlier ones.
        report.goal = Goal::Upgrade;
    } else {
        check_features(cluster, &mut report);
        check_imports(cluster, &mut report);
        settings::check_topics(cluster, &mut report);
    }
    settings::check_brokers(cluster, &mut report);
    if is_rolling {
        check_availability(cluster, &mut report);
    }
    report
}

fn check_features(cluster: &Inventory, report: &mut Report) {
    let tool = format!(
        "trialog cluster features --bootstrap-server {}",
        quoted(&cluster.bootstrap)
    );
    let missing = features::missing(cluster.features.iter());
    let finding = match cluster
        .features
        .iter()
        .find(|(name, _)| *name == METADATA_VERSION)
    {
        None => Finding::new(
            Kind::Feature,
            "The cluster has no metadata.version, so it uses ZooKeeper.",
            "Migrate it to KRaft with Apache Kafka 3.9.",
        ),
        Some((_, level)) if *level < METADATA_VERSION_MIN => {
            let what = format!(
                "metadata.version={level} is older than Trialog's oldest, {METADATA_VERSION_MIN}."
            );
            Finding::new(Kind::Feature, what, "Upgrade it:").with_command(format!(
                "{tool} upgrade --feature {METADATA_VERSION}={METADATA_VERSION_MIN}"
            ))
        }
        Some(_) if missing.is_empty() => return,
        Some(_) => {
            let what = format!("Trialog does not implement {}.", missing.join(", "));
            let levels = features::nearest_supported(cluster.features.iter());
            let flags = levels.map(|(name, level)| format!(" --feature {}={level}", quoted(name)));
            Finding::new(
                Kind::Feature,
                what,
                "Downgrade the features. This needs no restart:",
            )
            .with_command(format!("{tool} downgrade{}", String::from_iter(flags)))
        }
    };
    report.blockers.push(finding);
}

fn check_imports(cluster: &Inventory, report: &mut Report) {
    let bootstrap = quoted(&cluster.bootstrap);
    let exists = |name: &str| {
        cluster
            .topics
            .iter()
            .any(|topic| topic.name.as_str() == name)
    };
    for note in imports::notes(&imports::list(&cluster.imports, exists)) {
        let what = format!(
            "{} Only Trialog enforces that, so end the import before you replace a node.",
            note.what
        );
        let command = note
            .command
            .map(|command| format!("{command} --bootstrap-server {bootstrap}"));
        report.blockers.push(Finding {
            commands: Vec::from_iter(command),
            ..Finding::new(Kind::Import, what, note.to_do)
        });
    }
}

fn check_availability(cluster: &Inventory, report: &mut Report) {
    let bootstrap = quoted(&cluster.bootstrap);
    // `matches` takes a partition's topic, its number of replicas and the size of its ISR.
    let partitions = |matches: fn(&Topic, usize, usize) -> bool| {
        let mut names = Vec::new();
        for topic in &cluster.topics {
            let found = topic.partitions.iter().filter(|partition| {
                matches(
                    topic,
                    partition.replica_nodes.len(),
                    partition.isr_nodes.len(),
                )
            });
            names.extend(
                found.map(|partition| format!("{}-{}", topic.name, partition.partition_index)),
            );
        }
        (!names.is_empty()).then(|| (counted(names.len(), "partition"), some_of(&names)))
    };
    // Such a partition pauses during any restart, so an upgrade is no worse than the last one.
    let without_spare = match report.goal {
        Goal::Migration => &mut report.blockers,
        Goal::Upgrade => &mut report.warnings,
    };
    if let Some((count, names)) = partitions(|_, replicas, _| replicas == 1) {
        let what = format!(
            "Stopping a broker takes partitions with one replica offline ({count}): {names}."
        );
        without_spare.push(add_replicas(cluster, what, |_, replicas| replicas == 1));
    }
    if let Some((count, names)) =
        partitions(|topic, replicas, _| replicas > 1 && replicas <= topic.min_isr)
    {
        let what = format!(
            "Stopping a broker fails writes with acks=all where min.insync.replicas needs every replica ({count}): {names}."
        );
        without_spare.push(add_replicas(cluster, what, |topic, replicas| {
            replicas > 1 && replicas <= topic.min_isr
        }));
    }
    if let Some((count, names)) = partitions(|_, replicas, in_sync| in_sync < replicas) {
        let what = format!("Replicas are out of sync ({count}): {names}.");
        let finding = Finding::new(
            Kind::Availability,
            what,
            "Stop no node until they have caught up. This shows why they lag:",
        );
        report
            .blockers
            .push(finding.with_command(format!("trialog status --bootstrap-server {bootstrap}")));
    }
    let mut levels = cluster.features.iter();
    if levels.any(|(name, level)| *name == METADATA_VERSION && *level < VERIFICATION_FROM) {
        report.warnings.push(Finding::new(
            Kind::Feature,
            "The brokers may be older than Kafka 3.6. Then transactional writes to Trialog brokers fail while the cluster is mixed.",
            "Upgrade Kafka first, or start Trialog with transaction.partition.verification.enable=false until the last broker is replaced.",
        ));
    }
    if (1..VOTERS_MIN).contains(&cluster.voters.len()) {
        report.warnings.push(Finding::new(
            Kind::Availability,
            format!("The quorum has {}, so no controller is active while one is replaced.", counted(cluster.voters.len(), "voter")),
            "Partitions get no new leaders and topics cannot change meanwhile. Three voters avoid that.",
        ));
    }
}

/// The finding for the topics with a partition whose number of replicas `is_short`. Its commands never remove a replica.
fn add_replicas(cluster: &Inventory, what: String, is_short: fn(&Topic, usize) -> bool) -> Finding {
    let mut by_factor: BTreeMap<usize, String> = BTreeMap::new();
    for topic in &cluster.topics {
        let counts = topic
            .partitions
            .iter()
            .map(|partition| partition.replica_nodes.len());
        if counts.clone().any(|replicas| is_short(topic, replicas)) {
            let factor = counts.fold(topic.min_isr.max(1) + 1, usize::max);
            *by_factor.entry(factor).or_default() += &format!(" --topic {}", quoted(&topic.name));
        }
    }
    if let Some(factor) = by_factor
        .keys()
        .last()
        .filter(|factor| **factor > cluster.brokers.len())
    {
        let to_do = format!(
            "Grow the cluster to {factor} brokers and add replicas, or accept the downtime and pass --offline."
        );
        return Finding::new(Kind::Availability, what, to_do);
    }
    let bootstrap = quoted(&cluster.bootstrap);
    let commands = by_factor.iter().map(|(factor, topics)| {
        format!("trialog cluster rebalance --bootstrap-server {bootstrap} --replication-factor {factor}{topics}")
    });
    Finding {
        commands: commands.collect(),
        ..Finding::new(
            Kind::Availability,
            what,
            "Add replicas, or accept the downtime and pass --offline:",
        )
    }
}
