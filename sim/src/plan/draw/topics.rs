//! Draws topics. Those that a seed draws by itself have fixed roles.

use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::limits;
use trialog_sim_client::admin::NewTopic;

use super::properties::expires_remote_by_timestamps;
use super::themes::{Emphasis, Theme};
use super::{Context, Ids, is_set_in};
use crate::plan::{Cluster, PlanError, Properties};

/// Keeps every record as it was sent.
const PLAIN: TopicNo = 0;
/// The admin deletes records of the first, and producers of both.
pub(super) const TRIMMED: [TopicNo; 2] = [1, 2];
/// Is compacted in some seeds.
const COMPACTED: TopicNo = TRIMMED[1];
/// The admin deletes and recreates it.
pub(super) const DELETED: TopicNo = 3;
/// Sets `flush.ms` or `flush.messages` in some seeds. It has one producer of its own and no consumer.
pub(super) const LOOSE: TopicNo = 4;

pub(in crate::plan) fn topics(
    cx: &Context<'_>,
    cluster: &Cluster,
    config: &Config,
) -> Result<Vec<NewTopic>, PlanError> {
    let field = cx.root.get("topics");
    let is_protected = cx.is_protected(cluster);
    let odds = cx.by_emphasis(&[Theme::Segments], 2, 4, 4);
    let has_loose = !cx.is_custom() && !is_protected && cx.draws("loose topic", 0).one_in(odds);
    let items = field.items(LOOSE as usize + usize::from(has_loose))?;
    let mut ids = Ids::new(&items)?;
    let fixed = |key: BrokerKey<i64>| cx.fixed.contains_key(key.name).then(|| config.get(key));
    let topics = items.iter().map(|item| {
        let id = ids.of(item, 0);
        let mut draws = cx.draws("topic", id);
        let replicas = if cx.is_custom() || is_protected {
            cx.brokers_min.max(3)
        } else if cx.has_healing(cluster) {
            // A replica needs a broker to move to.
            draws.pick(&[2, 3]).min(cluster.brokers - 1)
        } else {
            draws.pick(&[1, 2, 3, 3, 5])
        };
        let partitions = draws.pick(cx.scale.choose(&[1, 1, 2], &[1, 2, 3]));
        let mut topic = NewTopic {
            id: id as TopicNo,
            partitions: fixed(broker_key::NUM_PARTITIONS).unwrap_or(partitions) as i32,
            replication_factor: fixed(broker_key::DEFAULT_REPLICATION_FACTOR)
                .unwrap_or(replicas.min(cluster.brokers) as i64)
                as i16,
            configs: Properties::new(),
        };
        if cx.has_default_replication(cluster) {
            topic.replication_factor = -1;
        }
        if !field.is_written() && !cx.has_config {
            configure(cx, &mut topic);
            if is_protected {
                topic.configs.remove("min.insync.replicas");
            }
            if config.remote_log_storage_system_enable() {
                tier(cx, &mut topic, config);
            }
            super::old_logs::stagger_rolls(cx, &mut topic);
        }
        item.over(topic, &[])
    });
    topics.collect()
}

fn configure(cx: &Context<'_>, topic: &mut NewTopic) {
    let id = topic.id;
    let mut set = |percent: u64, name: &str, values: &[&str]| {
        let mut draws = cx.draws(name, 100 + u64::from(id));
        if draws.below(100) < percent && !is_set_in(&cx.fixed, name) {
            let value = draws.pick(&cx.scale.values(name, values));
            topic.configs.insert(name.to_owned(), value.to_owned());
        }
    };
    // Tiny segments cause half of a run's events, so other themes have them in one topic only.
    let rolls = id == TRIMMED[0] || cx.themes.emphasis(&[Theme::Segments]) != Emphasis::Off;
    for limit in limits::of_topic() {
        if rolls || !limit.name.starts_with("segment.") {
            set(50, limit.name, &limit.values);
        }
    }
    if id != PLAIN {
        set(
            33,
            "compression.type",
            &["gzip", "snappy", "lz4", "zstd", "uncompressed", "producer"],
        );
        set(25, "message.timestamp.type", &["LogAppendTime"]);
        set(40, "max.message.bytes", &["300", "1000"]);
        let percent = cx.by_emphasis(&[Theme::Segments], 65, 40, 40);
        set(percent, "retention.ms", &["2000", "15000"]);
        set(percent, "retention.bytes", &["2000", "20000"]);
    }
    if topic.replication_factor > 1 {
        set(75, "min.insync.replicas", &["1", "2", "2"]);
    }
    let percent = cx.by_emphasis(&[Theme::Compaction], 100, 15, 80);
    if id == COMPACTED
        && !is_set_in(&cx.fixed, "cleanup.policy")
        && cx.draws("compacted topic", 0).below(100) < percent
    {
        set(100, "cleanup.policy", &["compact", "compact,delete"]);
        set(100, "segment.ms", &["300", "1000", "3000"]);
        set(30, "internal.segment.bytes", &["5000"]);
        set(90, "delete.retention.ms", &["0", "2000", "2000", "6000"]);
        set(80, "min.cleanable.dirty.ratio", &["0.0", "0.05", "0.2"]);
        set(25, "min.compaction.lag.ms", &["2000", "6000"]);
        set(25, "max.compaction.lag.ms", &["8000"]);
    }
    if id == LOOSE {
        topic.partitions = 1;
        match cx.draws("flush", 0).one_in(2) {
            true => set(100, "flush.ms", &["100", "2000"]),
            false => set(100, "flush.messages", &["5", "1000"]),
        }
        // Retention by size must not count the bytes that a power loss would remove.
        let percent = cx.by_emphasis(&[Theme::Segments], 80, 0, 20);
        set(percent, "retention.bytes", &["2000"]);
        set(percent, "internal.segment.bytes", &["3000"]);
        // The stricter setting wins.
        if topic.configs.contains_key("flush.ms")
            && !is_set_in(&cx.fixed, "flush.messages")
            && cx.draws("flush of each message", 0).one_in(3)
        {
            let configs = &mut topic.configs;
            configs.insert("flush.messages".to_owned(), "1".to_owned());
        }
    }
}

/// Makes a topic tiered, unless its properties forbid that. Its segments roll within seconds, but no faster than they can be uploaded.
fn tier(cx: &Context<'_>, topic: &mut NewTopic, config: &Config) {
    let mut draws = cx.draws("tiered topic", topic.id.into());
    let mut configs = topic.configs.clone();
    configs.retain(|name, _| !name.starts_with("segment."));
    for (name, value) in [
        ("remote.storage.enable", "true"),
        ("internal.segment.bytes", draws.pick(&["3000", "6000"])),
        ("local.retention.ms", draws.pick(&["-2", "1000"])),
    ] {
        configs.insert(name.to_owned(), value.to_owned());
    }
    // Its segments expire within the run, except those with a timestamp from a clock that is ahead.
    if topic.id == TRIMMED[1] && !cx.is_custom() && expires_remote_by_timestamps(config.set()) {
        configs.insert("retention.ms".to_owned(), "2000".to_owned());
        configs.remove("retention.bytes");
    }
    // It must have objects before its deletion.
    if topic.id == DELETED {
        configs.insert("segment.ms".to_owned(), "1000".to_owned());
    }
    if trialog_base::config::log::check_topic(config, &configs).is_ok() {
        topic.configs = configs;
    }
}
