//! Stopped brokers that keep partitions from taking writes, and the way out if they never return.

use std::collections::BTreeSet;

use trialog_base::config::topic_key::MIN_INSYNC_REPLICAS;
use trialog_client::{Client, admin};
use trialog_extension::Report;
use trialog_extension::report::unstarted::UnstartedReport;
use trialog_terminal::exit;
use trialog_terminal::output::plain;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;

/// The brokers whose replicas are out of sync in the partitions of `topic` that have a leader, but
/// fewer than `min_isr` replicas in sync.
pub fn blocking(topic: &MetadataResponseTopic, min_isr: usize) -> impl Iterator<Item = i32> {
    let blocked = topic
        .partitions
        .iter()
        .filter(move |partition| partition.leader_id >= 0 && partition.isr_nodes.len() < min_isr);
    blocked.flat_map(|partition| {
        let replicas = partition.replica_nodes.iter().copied();
        replicas.filter(|id| !partition.isr_nodes.contains(id))
    })
}

/// As in "brokers 2, 3".
pub fn named(brokers: &BTreeSet<i32>) -> String {
    let plural = if brokers.len() == 1 { "" } else { "s" };
    let ids = Vec::from_iter(brokers.iter().map(i32::to_string));
    format!("broker{plural} {}", ids.join(", "))
}

/// What to do if `brokers` do not return. Where unregistering is not enough,
/// `trialog cluster unregister` names the drain to run.
pub fn way_out(brokers: &BTreeSet<i32>) -> String {
    let commands = brokers
        .iter()
        .map(|id| format!("`trialog cluster unregister {id}`"));
    let subject = match brokers.len() {
        1 => "it is",
        _ => "they are",
    };
    format!(
        "If {subject} gone for good, run {}.",
        Vec::from_iter(commands).join(" and ")
    )
}

/// Warns if a topic that was just created takes no write with `acks=all`.
pub fn warn_of_new_topic(client: &mut Client, topic: &MetadataResponseTopic) {
    let Some(name) = &topic.name else {
        return;
    };
    if blocking(topic, usize::MAX).next().is_none() {
        return;
    }
    // The topic exists, so a user who may not read its minimum gets no error.
    let configs = client.once(|client| admin::topic_configs(client, name, true));
    let min_isr = configs.ok().and_then(|configs| {
        let text = configs.get(MIN_INSYNC_REPLICAS.name)?.as_ref()?;
        text.parse().ok()
    });
    let brokers = BTreeSet::from_iter(blocking(topic, min_isr.unwrap_or(1)));
    if !brokers.is_empty() {
        exit::say(format_args!(
            "warning: topic {} takes no write with acks=all yet. Start {}. {}",
            plain(name),
            named(&brokers),
            way_out(&brokers)
        ));
    }
}

/// Whether `broker` has exactly so many `replicas`, and the controller drops them all when it
/// unregisters the broker, because they have never been in the ISR.
pub fn has_only_unstarted(client: &mut Client, broker: i32, replicas: usize) -> bool {
    let response = client.retry(|client| client.call_any(&UnstartedReport::request("")));
    let counts = response
        .ok()
        .and_then(|response| UnstartedReport::read(&response)?.0.remove(&broker));
    counts.is_some_and(|counts| counts.assigned == replicas && counts.unstarted == replicas)
}
