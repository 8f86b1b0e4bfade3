//! Small values for the properties that set timeouts, intervals and size limits, so that a short run reaches those limits.
//!
//! The properties come from Kafka's table, selected by the unit in their names. `LEFT_OUT` lists the exceptions and their reasons.

use trialog_base::config::effective::is_effective;
use trialog_base::config::table::{self, Kind, Property};

/// The prefixes of properties that are not drawn here.
const LEFT_OUT: [&str; 48] = [
    // They are drawn with self-healing.
    "trialog.balance.",
    // They are drawn with tiered storage, and must be consistent with each other.
    "local.",
    "log.local.",
    "log.remote.",
    "remote.",
    "trialog.remote.",
    // They stop the node.
    "log.dir.failure.timeout.ms",
    "server.max.startup.time.ms",
    // They only shift or slow down work that every run does. `tests/chore property-sweep` sets them.
    "controller.quorum.fetch.max.bytes",
    "controller.quorum.fetch.snapshot.max.bytes",
    "log.initial.task.delay.ms",
    "producer.id.expiration.check.interval.ms",
    // The workload sets it for each topic.
    "internal.segment.bytes",
    // They weaken the guarantee of acks=all, so only one topic draws them.
    "flush.",
    "log.flush.interval.",
    "log.flush.scheduler.",
    // The checker knows these only if they were set at a topic's creation.
    "log.retention.bytes",
    "log.retention.ms",
    "max.message.bytes",
    "message.max.bytes",
    "retention.",
    // They are drawn with the compacted topic, and must be consistent with each other.
    "delete.retention.ms",
    "log.cleaner.",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    // The clocks of clients and nodes differ by more than these values.
    "log.message.timestamp.",
    "message.timestamp.",
    // They are drawn with the groups, whose checker depends on them.
    "group.",
    "offset.metadata.max.bytes",
    "offsets.commit.timeout.ms",
    "offsets.retention.",
    // These accept values below the minimum segment size of a topic, so the internal topic could not be created.
    "offsets.topic.segment.bytes",
    "share.coordinator.state.topic.segment.bytes",
    // They are drawn to suit the transactional clients.
    "add.partitions.to.txn.",
    "transaction",
    // It is drawn with the producers, because duplicates are detected only until it expires.
    "producer.id.expiration.ms",
    // Nodes need enough time for heartbeats and elections.
    "broker.",
    "controller.",
    // Each acks=all write would wait half a second for the next one, and no client would finish in time.
    "replica.fetch.min.bytes",
    // The socket timeout must not be less than the fetch wait.
    "replica.fetch.wait.max.ms",
    "replica.socket.timeout.ms",
    // The requests of clients must fit.
    "queued.max.request.bytes",
    "socket.request.max.bytes",
    // The members of all groups must fit.
    "trialog.max.coordinator.bytes",
    // Only the production driver reads these.
    "replica.socket.receive.",
    "sasl.",
    "socket.receive.",
    "socket.send.",
];

/// A property and small values that it may have.
#[derive(Debug)]
pub struct Limit {
    /// Its name.
    pub name: &'static str,
    /// The values, as text.
    pub values: Vec<&'static str>,
}

/// The limits among the broker properties.
#[must_use]
pub fn of_node() -> Vec<Limit> {
    limits(&table::BROKER)
}

/// The limits among the topic properties.
#[must_use]
pub fn of_topic() -> Vec<Limit> {
    limits(&table::TOPIC)
}

fn limits(table: &[Property]) -> Vec<Limit> {
    let drawn = |row: &&Property| {
        let left_out = LEFT_OUT.iter().any(|begin| row.name.starts_with(begin));
        is_effective(row.name) && !left_out && matches!(row.kind, Kind::Int | Kind::Long)
    };
    let limit = |row: &Property| Limit {
        name: row.name,
        values: small(row),
    };
    let limits = table.iter().filter(drawn).map(limit);
    limits.filter(|limit| !limit.values.is_empty()).collect()
}

fn small(row: &Property) -> Vec<&'static str> {
    let has = |word: &str| row.name.split('.').any(|part| part == word);
    let values: &[&str] = match () {
        () if has("delay") => &["0", "1000"],
        // A client that waits a second before it tries again must find its connection.
        () if has("idle") => &["2000", "10000"],
        () if has("ms") => &["500", "2000", "10000"],
        () if has("bytes") => &["0", "100", "1000", "10000"],
        () if has("fetchers") => &["2", "3"],
        () if has("slots") => &["1", "2"],
        () => &[],
    };
    let values = values.iter().copied();
    values.filter(|value| row.parse(value).is_ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_drawn_unless_they_are_left_out() {
        let values = |limits: &[Limit], name: &str| {
            let limit = limits.iter().find(|limit| limit.name == name);
            limit.map(|limit| limit.values.clone())
        };
        for name in [
            "metadata.log.max.record.bytes.between.snapshots",
            "metadata.log.max.snapshot.interval.ms",
            "metadata.max.retention.bytes",
        ] {
            assert!(values(&of_node(), name).is_some(), "{name}");
        }
        let fetch = values(&of_node(), "fetch.max.bytes");
        assert_eq!(fetch, Some(vec!["10000"]), "only what is allowed");
        assert_eq!(values(&of_node(), "log.flush.interval.ms"), None);
        assert_eq!(values(&of_topic(), "retention.ms"), None);
        for left_out in LEFT_OUT {
            let mut rows = table::BROKER.iter().chain(table::TOPIC.iter());
            assert!(rows.any(|row| row.name.starts_with(left_out)), "{left_out}");
        }
    }
}
