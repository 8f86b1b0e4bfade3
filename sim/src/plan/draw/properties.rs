//! Draws broker properties. Each is keyed by its name, and none replaces a setting of the user.

use trialog_base::config::table;
use trialog_sim_base::limits;
use trialog_sim_client::group::fuzzer::METADATA_MAX_BYTES;
use trialog_sim_env::plan::{TIERED_STORAGE, is_tiered};

use super::Context;
use super::themes::Theme;
use crate::plan::{Cluster, Properties};

/// The shorter `delivery.timeout.ms` of drawn producers.
pub(super) const DELIVERY_TIMEOUT_MS: u64 = 20_000;
/// How far back their timestamps reach.
pub(super) const DISORDER_MS_MAX: u64 = 5000;
const RETENTION_FROM_ARRIVAL: &str = "trialog.retention.from.arrival";

/// Whether remote segments expire by their timestamps alone, and so in any order.
pub(super) fn expires_remote_by_timestamps(properties: &Properties) -> bool {
    let from_arrival = properties.get(RETENTION_FROM_ARRIVAL);
    is_tiered(properties) && from_arrival.is_some_and(|value| value == "false")
}

/// Do `properties` set `name` or a synonym, such as `log.roll.hours` for `log.roll.ms` or for a topic's `segment.ms`?
pub(in crate::plan) fn is_set_in(properties: &Properties, name: &str) -> bool {
    let rows = table::TOPIC.iter().filter(|row| {
        row.name == name || row.fallbacks.iter().any(|fallback| fallback.name == name)
    });
    properties.contains_key(name)
        || rows
            .flat_map(|row| &row.fallbacks)
            .any(|fallback| properties.contains_key(fallback.name))
}

/// Do idle producers expire within a run? Then no clock may be wrong, or retries would become duplicates.
pub(in crate::plan) fn producers_expire(properties: &Properties) -> bool {
    let expiration = properties
        .get("producer.id.expiration.ms")
        .and_then(|ms| ms.parse::<u64>().ok());
    expiration.is_some_and(|ms| ms < 13 * 3_600_000)
}

/// Whether the segments of the metadata log may be deleted within a run.
pub(super) fn trims_metadata(properties: &Properties) -> bool {
    properties.contains_key("metadata.log.segment.ms")
        && properties.contains_key("metadata.max.retention.bytes")
}

pub(in crate::plan) fn properties(cx: &Context<'_>, cluster: &Cluster) -> Properties {
    let mut drawn = Drawn {
        cx,
        properties: cx.fixed.clone(),
    };
    if super::queues::items(cx, cluster).is_ok_and(|items| !items.is_empty()) {
        drawn.share_groups(cluster);
    }
    drawn.for_clients(cluster);
    if super::streams::items(cx, cluster).is_ok_and(|items| !items.is_empty()) {
        drawn.streams();
    }
    drawn.tiered_storage(cluster);
    if !cx.has_config {
        let odds = cx.by_emphasis(&[Theme::Quorum], 2, 12, 6);
        if cx.nodes > 1 && cx.has_variation("short cycles", odds) {
            drawn.short_cycles();
        }
        drawn.limits(cluster);
        drawn.coordinator();
        if cluster.incomplete_file.is_some() {
            drawn.long_retention();
        }
        drawn.cleaner();
        // As in an upgraded cluster.
        if drawn.one_in(3, "retention by timestamps") {
            drawn.set(RETENTION_FROM_ARRIVAL, &[false]);
        }
        if drawn.one_in(4, "journal volume") {
            drawn.set("trialog.journal.dir", &["/journal"]);
        }
        if cx.nodes > 1 {
            drawn.replication(cluster);
        }
        if cx.has_healing(cluster) {
            drawn.healing();
        }
    }
    drawn.properties
}

struct Drawn<'a> {
    cx: &'a Context<'a>,
    properties: Properties,
}

impl Drawn<'_> {
    fn tiered_storage(&mut self, cluster: &Cluster) {
        let cx = self.cx;
        let is_drawn = !cx.is_custom()
            && !cx.root.is_written()
            && cx.has_feature(&[Theme::Tiering], "tiering", 5);
        if cx.needs_tiering || is_drawn {
            self.set(TIERED_STORAGE, &[true]);
        }
        if !is_tiered(&self.properties) {
            return;
        }
        self.set("trialog.remote.url", &["s3://simulated"]);
        self.set(
            "rlmm.config.remote.log.metadata.topic.num.partitions",
            &[1, 2],
        );
        self.internal_factor(
            "rlmm.config.remote.log.metadata.topic.replication.factor",
            cluster,
        );
        // With the defaults, a run would end before its first upload.
        self.set("remote.log.manager.task.interval.ms", &[500, 1000]);
        self.set("log.retention.check.interval.ms", &[500, 2000]);
        self.set("trialog.remote.request.timeout.ms", &[1500]);
        self.set("remote.list.offsets.request.timeout.ms", &[500]);
        self.set(
            "remote.log.manager.task.retry.backoff.max.ms",
            &[1000, 2000],
        );
        if cx.has_config {
            return;
        }
        self.set("log.local.retention.bytes", &[0, 1000, 2000]);
        self.set("trialog.remote.part.bytes", &[1000, 3000, 8 << 20]);
        self.set("trialog.remote.cache.bytes", &[50_000, 128 << 20]);
        self.set("remote.log.manager.task.retry.backoff.ms", &[100, 500]);
        self.set("remote.log.manager.copier.thread.pool.size", &[3, 10]);
        self.set("remote.log.reader.threads", &[2, 10]);
        self.set(
            "remote.log.manager.copy.max.bytes.per.second",
            &[200_000, i64::MAX],
        );
        self.set(
            "remote.log.manager.fetch.max.bytes.per.second",
            &[500_000, i64::MAX],
        );
    }

    /// Sets `name` to one of `values`, unless it is set.
    fn set<T: Copy + ToString>(&mut self, name: &str, values: &[T]) {
        if !is_set_in(&self.properties, name) {
            let values = self.cx.scale.values(name, values);
            let value = self.cx.draws(name, 0).pick(&values);
            self.properties.insert(name.to_owned(), value.to_string());
        }
    }

    /// Lets an internal topic fit the cluster.
    fn internal_factor(&mut self, name: &str, cluster: &Cluster) {
        if cluster.brokers < 3 {
            self.set(name, &[cluster.brokers]);
        }
    }

    fn one_in(&self, count: u64, label: &str) -> bool {
        self.cx.draws(label, 1).one_in(count)
    }

    /// Lets locks expire, and snapshots be written and pruned, within seconds.
    fn share_groups(&mut self, cluster: &Cluster) {
        self.set("share.coordinator.state.topic.num.partitions", &[1, 2]);
        self.internal_factor("share.coordinator.state.topic.replication.factor", cluster);
        self.set("group.share.min.session.timeout.ms", &[1000]);
        self.set("group.share.min.heartbeat.interval.ms", &[100]);
        self.set("group.share.heartbeat.interval.ms", &[1000]);
        self.set("group.share.session.timeout.ms", &[4000, 6000]);
        self.set("group.share.min.record.lock.duration.ms", &[1000]);
        self.set("group.share.record.lock.duration.ms", &[1000, 2000, 4000]);
        if !self.cx.has_config {
            self.set("group.share.assignment.interval.ms", &[0, 1000]);
            self.set("group.share.delivery.count.limit", &[2, 3, 5]);
            self.set("group.share.partition.max.record.locks", &[100, 100, 2000]);
            self.set(
                "share.coordinator.snapshot.update.records.per.snapshot",
                &[0, 7, 500],
            );
            self.set(
                "share.coordinator.state.topic.prune.interval.ms",
                &[3000, 10_000],
            );
            self.set(
                "share.coordinator.cold.partition.snapshot.interval.ms",
                &[2000, 300_000],
            );
        }
    }

    /// Lets groups form and fail over within seconds.
    fn for_clients(&mut self, cluster: &Cluster) {
        self.set("offsets.topic.num.partitions", &[1, 3]);
        self.internal_factor("offsets.topic.replication.factor", cluster);
        self.set("transaction.state.log.num.partitions", &[1, 3]);
        self.internal_factor("transaction.state.log.replication.factor", cluster);
        self.set("offset.metadata.max.bytes", &[METADATA_MAX_BYTES]);
        self.set("group.min.session.timeout.ms", &[1000]);
        // These must be consistent with each other.
        let is_timing = |name: &String| {
            name.starts_with("group.consumer.")
                && (name.contains("session") || name.contains("heartbeat"))
        };
        self.set("group.consumer.min.session.timeout.ms", &[1000]);
        self.set("group.consumer.min.heartbeat.interval.ms", &[100]);
        if !self.cx.fixed.keys().any(is_timing) {
            self.set("group.consumer.heartbeat.interval.ms", &[500]);
            self.set("group.consumer.session.timeout.ms", &[2000, 4000, 6000]);
        }
    }

    fn streams(&mut self) {
        self.set("group.streams.min.session.timeout.ms", &[1000]);
        self.set("group.streams.min.heartbeat.interval.ms", &[100]);
        self.set("group.streams.heartbeat.interval.ms", &[500]);
        self.set("group.streams.session.timeout.ms", &[4000, 6000]);
        if !self.cx.has_config {
            self.set("group.streams.initial.rebalance.delay.ms", &[0, 300, 1500]);
            self.set("group.streams.assignment.interval.ms", &[0, 1000]);
            self.set("group.streams.num.standby.replicas", &[0, 1, 1, 2]);
            self.set("group.streams.max.size", &[4, 100, 100, 100]);
        }
    }

    /// Snapshots replace the metadata log, and retention is checked, within a node's absence.
    fn short_cycles(&mut self) {
        self.set("metadata.log.max.snapshot.interval.ms", &[2000]);
        self.set("metadata.log.segment.ms", &[2000]);
        self.set("metadata.max.retention.bytes", &[0, 1000]);
        self.set("log.retention.check.interval.ms", &[500, 2000]);
    }

    fn limits(&mut self, cluster: &Cluster) {
        if super::memory::response_bytes(self.cx).is_some() {
            self.set("trialog.slow.client.timeout.ms", &[300, 1000, 2500]);
            // A node whose file cannot take a response closes the connection instead.
            self.set("trialog.response.spill.bytes", &[0, 1_u64 << 32]);
        }
        for limit in limits::of_node() {
            // The lag time and the idle timeout must outlast the followers' fetch wait. Kafka's
            // `Selector.maybeCloseOldestConnection` also closes a connection whose fetch waits.
            let conflicts = match limit.name {
                "connections.max.idle.ms" => self.cx.fixes_any("replica.fetch.wait.max.ms"),
                name => name.starts_with("replica.") && self.cx.fixes_any("replica."),
            };
            if self.is_limit_drawn(limit.name) && !conflicts {
                self.set(limit.name, &limit.values);
            }
        }
        // The clocks of several nodes are too far apart for this.
        if self.cx.nodes == 1 && !self.cx.needs_clock_jumps && self.one_in(3, "producer expiry") {
            let ahead_ms = cluster.machines[0].skew_ms.max(0).unsigned_abs();
            self.set(
                "producer.id.expiration.ms",
                &[DELIVERY_TIMEOUT_MS + DISORDER_MS_MAX + 1000 + ahead_ms],
            );
            // Producers expire when retention is checked.
            self.set("log.retention.check.interval.ms", &[2000]);
        }
        // Only then does a jump of the clock expire anything within a run.
        if self.cx.nodes == 1 {
            self.set("trialog.clock.hold.ms", &[0, 0, 2000, 3_600_000]);
        }
        // The long interval shows that no segment expires before a check.
        self.set(
            "log.retention.check.interval.ms",
            &[500, 2000, 2000, 10_000, 300_000],
        );
    }

    /// A small value that makes every log roll, or the metadata be rewritten, is costly. It is left
    /// to the themes that are about it.
    fn is_limit_drawn(&self, name: &str) -> bool {
        let starts_with = |prefixes: &[&str]| prefixes.iter().any(|one| name.starts_with(one));
        let themes: &[Theme] = if starts_with(&["metadata.log."]) {
            &[Theme::Segments, Theme::Quorum, Theme::Admin]
        } else if starts_with(&["log.roll.", "log.index.size."]) {
            &[Theme::Segments]
        } else {
            return self.one_in(4, name);
        };
        let (often, rarely) = (self.one_in(2, name), self.one_in(4, name));
        self.cx.by_emphasis(themes, often, false, rarely)
    }

    /// The lines that an incomplete file lacks.
    fn long_retention(&mut self) {
        let retentions = [
            ("log.retention.hours", -1),
            ("log.retention.minutes", 30 * 24 * 60),
            ("log.retention.ms", 8 * 86_400_000_i64),
        ];
        let (name, value) = self.cx.draws("long retention", 0).pick(&retentions);
        self.set(name, &[value]);
        if self.one_in(2, "long tombstones") {
            self.set("log.cleaner.delete.retention.ms", &[2 * 86_400_000]);
        }
    }

    /// A dead broker is replaced within its absence.
    fn healing(&mut self) {
        self.set(
            "trialog.balance",
            &["dead-brokers", "dead-brokers,new-brokers"],
        );
        self.set("trialog.balance.delay.ms", &[1000, 3000]);
        self.set("trialog.balance.moves.per.broker", &[1, 4]);
        self.set("trialog.balance.rate", &[100_000, 50_000_000]);
    }

    /// Passes run often, and many have small buffers. The smallest key map holds 7 keys.
    fn cleaner(&mut self) {
        self.set("log.cleaner.backoff.ms", &[200, 700, 2000]);
        self.set("trialog.stray.retention.ms", &[0, 2_000, 86_400_000]);
        self.set("trialog.scrub.period.ms", &[0, 0, 8_000, 40_000]);
        // Each thread needs a megabyte of the buffer.
        if !self.cx.fixes_any("log.cleaner.threads") && !self.cx.fixes_any("log.cleaner.dedupe.") {
            self.set("log.cleaner.dedupe.buffer.size", &[3_000_000]);
            self.set("log.cleaner.threads", &[1, 1, 2]);
        }
        self.set(
            "log.cleaner.io.buffer.load.factor",
            &["0.0001", "0.001", "0.9"],
        );
        self.set("log.cleaner.io.buffer.size", &[2000, 20_000, 1 << 19]);
        self.set("log.cleaner.delete.retention.ms", &[5000, 86_400_000]);
        if self.one_in(5, "cleaner rate") {
            self.set("log.cleaner.io.max.bytes.per.second", &[500_000]);
        }
    }

    fn replication(&mut self, cluster: &Cluster) {
        if self.cx.is_protected(cluster) {
            if !self.cx.has_default_replication(cluster) {
                self.set("min.insync.replicas", &[2]);
            }
        } else if !self.cx.is_custom() {
            // With Kafka's default, a leader commits alone.
            if self.one_in(2, "minimum of one") {
                self.set("min.insync.replicas", &[1]);
            }
            if self.cx.has_variation("strict internal topics", 5) {
                // These coordinators then cannot append while any replica is out of sync.
                let replicas = cluster.brokers.min(3);
                self.set("transaction.state.log.min.isr", &[replicas]);
                self.set("share.coordinator.state.topic.min.isr", &[replicas]);
            }
        }
        // Few faults outlast the default session. With a short one, leaders change more often.
        let percent = (self.cx).by_emphasis(&[Theme::Failover, Theme::Healing], 90, 65, 50);
        let percent = self.cx.scale.choose(100, percent);
        if self.cx.draws("short session", 1).below(100) < percent && !self.cx.fixes_any("broker.") {
            self.set("broker.session.timeout.ms", &[3000]);
            self.set("broker.heartbeat.interval.ms", &[750]);
        }
        // With the defaults, a voter suspects its leader before a broker's session ends, and an
        // election or a request times out before a fetch does. These reverse each order.
        for (name, longer) in [
            ("controller.quorum.fetch.timeout.ms", 4000),
            ("controller.quorum.election.timeout.ms", 2500),
            ("controller.quorum.request.timeout.ms", 3000),
        ] {
            if !self.cx.is_custom() && self.cx.has_variation(name, 8) {
                self.set(name, &[longer]);
            }
        }
        if self.cx.themes.includes(Theme::Disks) || self.one_in(2, "short stall") {
            self.set("trialog.disk.stall.timeout.ms", &[1500]);
        }
        if self.one_in(5, "slow failover") {
            self.set("trialog.fast.failover.enable", &[false]);
        }
        // With the default lag time, a broker is fenced before any leader shrinks its ISR.
        if self.one_in(self.cx.scale.choose(2, 4), "short lag") && !self.cx.fixes_any("replica.") {
            self.set("replica.lag.time.max.ms", &[2000]);
        }
        // The selector needs racks, and chooses wrongly only if a replica lags.
        let odds = match cluster.racks {
            0 => 8,
            _ if self.cx.has_throttles(cluster) => 1,
            _ => 3,
        };
        if self.one_in(odds, "replica selector") {
            self.set(
                "replica.selector.class",
                &["org.apache.kafka.common.replica.RackAwareReplicaSelector"],
            );
        }
        if self.one_in(2, "rebalance") {
            self.set("auto.leader.rebalance.enable", &[true, false]);
            self.set("leader.imbalance.check.interval.seconds", &[7]);
        }
    }

    fn coordinator(&mut self) {
        self.set("group.initial.rebalance.delay.ms", &[0, 300, 3000]);
        self.set("offsets.commit.timeout.ms", &[1000, 5000]);
        self.set(
            "add.partitions.to.txn.retry.backoff.max.ms",
            &[0, 100, 1000],
        );
        self.set(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            &[500, 2000],
        );
        if self.one_in(4, "transactional id expiry") {
            self.set("transactional.id.expiration.ms", &[5000]);
            self.set(
                "transaction.remove.expired.transaction.cleanup.interval.ms",
                &[1000],
            );
        }
        self.set("group.consumer.assignment.interval.ms", &[0, 1000]);
        self.set(
            "group.consumer.assignors",
            &["uniform,range", "uniform,range", "range,uniform"],
        );
        self.set(
            "group.consumer.regex.refresh.interval.ms",
            &[10_000, 600_000, 600_000],
        );
        if self.cx.has_clients() {
            return;
        }
        // In a cluster, offsets also expire when their coordinator's clock disagrees with an earlier one's.
        // That rules out pipelines.
        let may_expire = !self.cx.themes.includes(Theme::Transactions);
        if may_expire && self.one_in(if self.cx.nodes == 1 { 4 } else { 6 }, "offset expiry") {
            self.set("offsets.retention.minutes", &[1]);
            self.set("offsets.retention.check.interval.ms", &[500]);
        }
        // Fuzzers commit offsets with a short retention of their own.
        self.set(
            "offsets.retention.check.interval.ms",
            &[1500, 1500, 600_000],
        );
        if self.one_in(3, "migration") {
            self.set(
                "group.consumer.migration.policy",
                &["upgrade", "downgrade", "disabled"],
            );
        }
        // An idle timeout also closes a connection that waits for JoinGroup (Kafka's `Selector.maybeCloseOldestConnection`). Each retry
        // then adds a member, and the abandoned ones can keep a small group full for ever.
        if self.one_in(4, "group size") && !self.properties.contains_key("connections.max.idle.ms")
        {
            self.set("group.max.size", &[3, 3, 4]);
            self.set("group.consumer.max.size", &[3, 3, 4]);
        }
    }
}
