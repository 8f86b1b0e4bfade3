//! The configuration of a topic's log. Topic properties override broker properties, which override the defaults.
//!
//! The fields have the names and units of the topic properties.

use std::collections::BTreeMap;

use super::replication::has_lowered_min_isr;
use super::table::{self, ConfigError, Property, Value};
use super::{Config, Dynamic, PropertyType, TopicKey, topic_key};

/// Which codec the broker stores batches in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// As the producer sent them.
    Producer,
    /// Not compressed.
    Uncompressed,
    /// gzip.
    Gzip,
    /// snappy.
    Snappy,
    /// lz4.
    Lz4,
    /// zstd.
    Zstd,
}

/// The source of record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer.
    CreateTime,
    /// The broker, as it appends.
    LogAppendTime,
}

/// Every property of a log, resolved. Times in milliseconds, sizes in bytes; -1 is "no limit" where the property says so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `cleanup.policy` has `delete`.
    pub delete: bool,
    /// `cleanup.policy` has `compact`.
    pub compact: bool,
    /// `compression.type`.
    pub compression_type: CompressionType,
    /// `compression.gzip.level`.
    pub compression_gzip_level: i32,
    /// `compression.lz4.level`.
    pub compression_lz4_level: i32,
    /// `compression.zstd.level`.
    pub compression_zstd_level: i32,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`; `i64::MAX` is unset.
    pub flush_messages: i64,
    /// `flush.ms`; `i64::MAX` is unset.
    pub flush_ms: i64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u32,
    /// `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: i64,
    /// `max.decompressed.message.bytes`: the longest record in a compressed batch.
    pub max_decompressed_message_bytes: u32,
    /// `max.message.bytes`: the longest batch.
    pub max_message_bytes: u32,
    /// `message.timestamp.after.max.ms`.
    pub message_timestamp_after_max_ms: i64,
    /// `message.timestamp.before.max.ms`.
    pub message_timestamp_before_max_ms: i64,
    /// `message.timestamp.type`.
    pub message_timestamp_type: TimestampType,
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub min_cleanable_ratio_ppm: u32,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `min.insync.replicas`.
    pub min_insync_replicas: u32,
    /// `preallocate`.
    pub preallocate: bool,
    /// `retention.bytes`; negative: no limit.
    pub retention_bytes: i64,
    /// `retention.ms`; -1: no limit.
    pub retention_ms: i64,
    /// `trialog.retention.from.arrival`, which no topic overrides.
    pub retention_from_arrival: bool,
    /// `segment.bytes` (or `internal.segment.bytes`).
    pub segment_bytes: u32,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election_enable: bool,
}

/// A topic's properties, resolved; in the order of [`table::TOPIC`].
struct Resolved(Vec<Value>);

impl LogConfig {
    /// The configuration of a topic with the overrides `topic`. Unknown and invalid ones are ignored: the controller has validated them, and a
    /// log must open whatever the metadata holds.
    #[must_use]
    pub fn resolve(config: &Config, topic: &BTreeMap<String, String>) -> LogConfig {
        let values = table::TOPIC.iter().map(|row| {
            let set = topic.get(row.name).and_then(|text| row.parse(text).ok());
            set.unwrap_or_else(|| inherited(config, row))
        });
        LogConfig {
            retention_from_arrival: config.trialog_retention_from_arrival(),
            ..Resolved(values.collect()).log_config()
        }
    }

    /// The configuration when no property is set.
    #[must_use]
    pub fn defaults() -> LogConfig {
        let values = table::TOPIC
            .iter()
            .map(|row| row.default().cloned().unwrap_or(Value::Null));
        Resolved(values.collect()).log_config()
    }

    /// The longest time that a segment may stay active: `segment.ms`, or `max.compaction.lag.ms` of a compacted topic.
    #[must_use]
    pub fn max_segment_ms(&self) -> i64 {
        if self.compact && self.max_compaction_lag_ms > 0 {
            return self.max_compaction_lag_ms.min(self.segment_ms);
        }
        self.segment_ms
    }

    /// Whether a flush property demands a sync for every record.
    #[must_use]
    pub fn syncs_each_record(&self) -> bool {
        self.flush_messages <= 1 || self.flush_ms == 0
    }
}

impl Config {
    /// The value of a topic property for a topic that does not override it.
    #[must_use]
    pub fn topic_default<T>(&self, key: TopicKey<T>) -> T
    where
        T: for<'a> PropertyType<Borrowed<'a> = T>,
    {
        key.read(&inherited(self, key.row()))
    }

    /// The value of a topic property for a topic with `overrides`. An invalid override is ignored.
    #[must_use]
    pub fn topic_value<T>(&self, key: TopicKey<T>, overrides: &BTreeMap<String, String>) -> T
    where
        T: for<'a> PropertyType<Borrowed<'a> = T>,
    {
        match overrides.get(key.name).map(|text| key.row().parse(text)) {
            Some(Ok(value)) => key.read(&value),
            _ => self.topic_default(key),
        }
    }
}

/// The value that a topic has for `row` when it has none of its own.
#[must_use]
pub fn inherited(config: &Config, row: &Property) -> Value {
    for fallback in &row.fallbacks {
        match config.value(fallback.name).unwrap_or(&Value::Null) {
            Value::Null => {}
            // Every negative time means "no limit", which topics write as -1.
            Value::Int(time) if row.name == "retention.ms" && *time < 0 => return Value::Int(-1),
            Value::Int(number) => return Value::Int(number.saturating_mul(fallback.times)),
            value => return value.clone(),
        }
    }
    row.default().cloned().unwrap_or(Value::Null)
}

/// Checks the properties of a topic that is created or changed, as the controller does.
///
/// # Errors
/// The first name that is unknown or value that is not allowed.
pub fn check_topic(config: &Config, topic: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    for name in topic.keys() {
        if table::position(&table::TOPIC, name).is_none() {
            return Err(ConfigError::new(
                name,
                format!("Unknown topic config name: {name}"),
            ));
        }
    }
    let mut values = Vec::with_capacity(table::TOPIC.len());
    for row in table::TOPIC.iter() {
        values.push(match topic.get(row.name) {
            Some(text) => row.parse(text)?,
            None => inherited(config, row),
        });
    }
    let values = Resolved(values);
    let (min, max) = (
        values.get(topic_key::MIN_COMPACTION_LAG_MS),
        values.get(topic_key::MAX_COMPACTION_LAG_MS),
    );
    if min > max {
        return Err(ConfigError::new(
            "min.compaction.lag.ms",
            format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
            ),
        ));
    }
    if values.get(topic_key::REMOTE_STORAGE_ENABLE) {
        return super::tiering::check_topic(config, topic, values.has_policy("compact"));
    }
    Ok(())
}

/// Where a described value comes from, by Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Source {
    /// The topic's own.
    Topic = 1,
    /// Dynamic, of one broker.
    DynamicBroker = 2,
    /// Dynamic, of all brokers.
    DynamicDefaultBroker = 3,
    /// `server.properties`.
    StaticBroker = 4,
    /// The built-in default.
    Default = 5,
}

/// One property of a topic, as a response shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Its name.
    pub name: &'static str,
    /// Its value, if it has one.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: Source,
}

/// The configuration in a CreateTopics response: every property that is not internal (or was set), with the value as written at the level that
/// takes precedence.
#[must_use]
pub fn describe_topic(
    file: &Config,
    dynamic: Dynamic<'_>,
    topic: &BTreeMap<String, String>,
) -> Vec<Described> {
    let levels = [
        (dynamic.per_broker, Source::DynamicBroker),
        (dynamic.all, Source::DynamicDefaultBroker),
        (file.set(), Source::StaticBroker),
    ];
    let described = |row: &'static Property| {
        let entry = |value, source| {
            Some(Described {
                name: row.name,
                value,
                source,
            })
        };
        if row.name == topic_key::MIN_INSYNC_REPLICAS.name && has_lowered_min_isr(topic) {
            return entry(Some("1".to_owned()), Source::Default);
        }
        if let Some(value) = topic.get(row.name) {
            return entry(Some(value.clone()), Source::Topic);
        }
        if row.update == table::Update::Internal {
            return None;
        }
        for (level, source) in levels {
            let set = row
                .fallbacks
                .iter()
                .find_map(|fallback| Some((fallback, level.get(fallback.name)?)));
            if let Some((fallback, text)) = set {
                return entry(Some(converted(text, fallback.times)), source);
            }
        }
        entry(row.default().and_then(Value::text), Source::Default)
    };
    table::TOPIC.iter().filter_map(described).collect()
}

/// `text` in the unit of the topic property.
fn converted(text: &str, times: i64) -> String {
    match text.trim().parse::<i64>() {
        Ok(number) if times != 1 => number.saturating_mul(times).to_string(),
        _ => text.to_owned(),
    }
}

impl Resolved {
    fn get<T: PropertyType>(&self, key: TopicKey<T>) -> T::Borrowed<'_> {
        key.read(&self.0[key.index])
    }

    fn small(&self, key: TopicKey<i64>) -> i32 {
        i32::try_from(self.get(key)).unwrap_or(i32::MAX)
    }

    fn size(&self, key: TopicKey<i64>) -> u32 {
        u32::try_from(self.get(key)).unwrap_or(0)
    }

    fn has_policy(&self, policy: &str) -> bool {
        let policies = self.get(topic_key::CLEANUP_POLICY);
        policies.iter().any(|item| item == policy)
    }

    fn log_config(&self) -> LogConfig {
        let internal = self.get(topic_key::INTERNAL_SEGMENT_BYTES);
        let internal = u32::try_from(internal.unwrap_or(0)).unwrap_or(0);
        LogConfig {
            delete: self.has_policy("delete"),
            compact: self.has_policy("compact"),
            min_cleanable_ratio_ppm: self
                .get(topic_key::MIN_CLEANABLE_DIRTY_RATIO)
                .scaled(1_000_000) as u32,
            compression_type: match self.get(topic_key::COMPRESSION_TYPE) {
                "uncompressed" => CompressionType::Uncompressed,
                "gzip" => CompressionType::Gzip,
                "snappy" => CompressionType::Snappy,
                "lz4" => CompressionType::Lz4,
                "zstd" => CompressionType::Zstd,
                _ => CompressionType::Producer,
            },
            compression_gzip_level: self.small(topic_key::COMPRESSION_GZIP_LEVEL),
            compression_lz4_level: self.small(topic_key::COMPRESSION_LZ4_LEVEL),
            compression_zstd_level: self.small(topic_key::COMPRESSION_ZSTD_LEVEL),
            delete_retention_ms: self.get(topic_key::DELETE_RETENTION_MS),
            file_delete_delay_ms: self.get(topic_key::FILE_DELETE_DELAY_MS),
            flush_messages: self.get(topic_key::FLUSH_MESSAGES),
            flush_ms: self.get(topic_key::FLUSH_MS),
            index_interval_bytes: self.size(topic_key::INDEX_INTERVAL_BYTES),
            max_compaction_lag_ms: self.get(topic_key::MAX_COMPACTION_LAG_MS),
            max_decompressed_message_bytes: self.size(topic_key::MAX_DECOMPRESSED_MESSAGE_BYTES),
            max_message_bytes: self.size(topic_key::MAX_MESSAGE_BYTES),
            message_timestamp_after_max_ms: self.get(topic_key::MESSAGE_TIMESTAMP_AFTER_MAX_MS),
            message_timestamp_before_max_ms: self.get(topic_key::MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
            message_timestamp_type: match self.get(topic_key::MESSAGE_TIMESTAMP_TYPE) {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_compaction_lag_ms: self.get(topic_key::MIN_COMPACTION_LAG_MS),
            min_insync_replicas: self.size(topic_key::MIN_INSYNC_REPLICAS),
            preallocate: self.get(topic_key::PREALLOCATE),
            retention_bytes: self.get(topic_key::RETENTION_BYTES),
            retention_ms: self.get(topic_key::RETENTION_MS),
            retention_from_arrival: false,
            segment_bytes: if internal > 0 {
                internal
            } else {
                self.size(topic_key::SEGMENT_BYTES)
            },
            segment_index_bytes: self.size(topic_key::SEGMENT_INDEX_BYTES),
            segment_jitter_ms: self.get(topic_key::SEGMENT_JITTER_MS),
            segment_ms: self.get(topic_key::SEGMENT_MS),
            unclean_leader_election_enable: self.get(topic_key::UNCLEAN_LEADER_ELECTION_ENABLE),
        }
    }
}
