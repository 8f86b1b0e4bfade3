//! The configuration of a topic's log. Topic properties override broker properties, which override the defaults.
//!
//! A property that no log uses, such as `min.insync.replicas`, is read with [`Config::topic_value`].

use std::collections::BTreeMap;

use trialog_wire::batch::Compression;

use super::replication::has_lowered_min_isr;
use super::table::{self, ConfigError, Property, Value};
use super::tiering::{METADATA_TOPIC, Tiering, is_always_local};
use super::{Config, Dynamic, PropertyType, TopicKey, topic_key};

/// The size limit of a batch in bytes, whatever `max.message.bytes` says. Reads from disk hold a
/// whole batch in memory.
pub const BATCH_MAX: u32 = 128 << 20;

/// The source of record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer.
    CreateTime,
    /// The broker, as it appends.
    LogAppendTime,
}

/// The properties of a topic's logs. Times are in milliseconds, and sizes in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`, or `internal.segment.bytes`.
    pub segment_bytes: u32,
    /// `segment.ms`, or the `max.compaction.lag.ms` of a compacted topic if that is lower.
    pub segment_ms: i64,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u32,
    /// `retention.ms`; -1 is without limit.
    pub retention_ms: i64,
    /// `trialog.retention.from.arrival`, which no topic overrides.
    pub retention_from_arrival: bool,
    /// `retention.bytes`; -1 is without limit.
    pub retention_bytes: i64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `cleanup.policy` contains `compact`.
    pub compact: bool,
    /// `cleanup.policy` contains `delete`.
    pub delete: bool,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub min_cleanable_ratio_ppm: u32,
    /// `flush.messages` if it was set to more than 1: appends do not wait for a sync, and a sync
    /// follows after so many records.
    pub flush_messages: Option<i64>,
    /// `flush.ms` if it is above 0, unless `flush.messages` is 1: appends do not wait for a sync,
    /// and a sync follows after so long.
    pub flush_ms: Option<i64>,
    /// `max.message.bytes`: the longest batch.
    pub max_message_bytes: u32,
    /// `max.decompressed.message.bytes`: the longest record in a compressed batch.
    pub max_decompressed_message_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` is `producer`.
    pub compression: Option<Compression>,
    /// The level of `compression`'s codec.
    pub compression_level: i32,
    /// The broker has tiered storage, so the log may start below its first segment, now or after a restart.
    pub may_be_tiered: bool,
    /// The properties of a tiered topic.
    pub tiering: Option<Tiering>,
}

/// A topic's properties, resolved; in the order of [`table::TOPIC`].
struct Resolved(Vec<Value>);

impl LogConfig {
    /// The configuration of a topic with the overrides `topic`. Unknown and invalid overrides are
    /// ignored: the controller has validated them, and a log must open whatever the metadata holds.
    #[must_use]
    pub fn resolve(config: &Config, topic: &BTreeMap<String, String>) -> LogConfig {
        let values = table::TOPIC.iter().map(|row| {
            let set = topic.get(row.name).and_then(|text| row.parse(text).ok());
            set.unwrap_or_else(|| inherited(config, row))
        });
        LogConfig {
            retention_from_arrival: config.trialog_retention_from_arrival(),
            may_be_tiered: config.remote_log_storage_system_enable(),
            tiering: Tiering::of(config, topic),
            ..Resolved(values.collect()).log_config()
        }
    }

    /// Enforces the rules of tiered storage. A topic's properties are validated only when they change, not when a default of the brokers does.
    pub fn restrict_for_tiering(&mut self, topic: &str) {
        if self.may_be_tiered && topic == METADATA_TOPIC {
            (self.delete, self.compact) = (false, false);
        }
        self.tiering = self.tiering.filter(|_| !is_always_local(topic));
        let Some(tiering) = &mut self.tiering else {
            return;
        };
        // The cleaner would drop tombstones and markers whose records are remote.
        self.compact = false;
        for (local, total) in [
            (&mut tiering.local_retention_ms, self.retention_ms),
            (&mut tiering.local_retention_bytes, self.retention_bytes),
        ] {
            if total >= 0 && !(0..=total).contains(local) {
                *local = total;
            }
        }
    }

    /// Whether flushing is relaxed, so that an append is acknowledged once it is written.
    #[must_use]
    pub fn has_relaxed_flush(&self) -> bool {
        self.flush_messages.is_some() || self.flush_ms.is_some()
    }
}

impl Default for LogConfig {
    /// The defaults in `topic.txt`, which are Kafka's.
    fn default() -> LogConfig {
        let values = table::TOPIC
            .iter()
            .map(|row| row.default().cloned().unwrap_or(Value::Null));
        Resolved(values.collect()).log_config()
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

    /// The codec and its level.
    fn compression(&self) -> (Option<Compression>, i32) {
        let leveled = |codec, key| (Some(codec), self.small(key));
        match self.get(topic_key::COMPRESSION_TYPE) {
            "uncompressed" => (Some(Compression::None), 0),
            "gzip" => leveled(Compression::Gzip, topic_key::COMPRESSION_GZIP_LEVEL),
            "snappy" => (Some(Compression::Snappy), 0),
            "lz4" => leveled(Compression::Lz4, topic_key::COMPRESSION_LZ4_LEVEL),
            "zstd" => leveled(Compression::Zstd, topic_key::COMPRESSION_ZSTD_LEVEL),
            _ => (None, 0),
        }
    }

    /// `flush.messages=1` and `flush.ms=0` are the same as the default: every append waits for its
    /// sync. Either limit causes a sync, as in Kafka, so a higher value of the other limit does not
    /// relax flushing.
    fn flush_limit(&self, key: TopicKey<i64>) -> Option<i64> {
        let syncs_each_record =
            self.get(topic_key::FLUSH_MESSAGES) <= 1 || self.get(topic_key::FLUSH_MS) == 0;
        Some(self.get(key)).filter(|limit| *limit != i64::MAX && !syncs_each_record)
    }

    fn log_config(&self) -> LogConfig {
        let internal = self.get(topic_key::INTERNAL_SEGMENT_BYTES);
        let internal = u32::try_from(internal.unwrap_or(0)).unwrap_or(0);
        let compact = self.has_policy("compact");
        let max_compaction_lag_ms = self.get(topic_key::MAX_COMPACTION_LAG_MS);
        let segment_ms = self.get(topic_key::SEGMENT_MS);
        let (compression, compression_level) = self.compression();
        LogConfig {
            segment_bytes: if internal > 0 {
                internal
            } else {
                self.size(topic_key::SEGMENT_BYTES)
            },
            segment_ms: if compact && max_compaction_lag_ms > 0 {
                segment_ms.min(max_compaction_lag_ms)
            } else {
                segment_ms
            },
            segment_jitter_ms: self.get(topic_key::SEGMENT_JITTER_MS),
            segment_index_bytes: self.size(topic_key::SEGMENT_INDEX_BYTES),
            index_interval_bytes: self.size(topic_key::INDEX_INTERVAL_BYTES),
            retention_ms: self.get(topic_key::RETENTION_MS),
            retention_from_arrival: false,
            retention_bytes: self.get(topic_key::RETENTION_BYTES),
            file_delete_delay_ms: self.get(topic_key::FILE_DELETE_DELAY_MS),
            compact,
            delete: self.has_policy("delete"),
            delete_retention_ms: self.get(topic_key::DELETE_RETENTION_MS),
            min_compaction_lag_ms: self.get(topic_key::MIN_COMPACTION_LAG_MS),
            max_compaction_lag_ms,
            min_cleanable_ratio_ppm: self
                .get(topic_key::MIN_CLEANABLE_DIRTY_RATIO)
                .scaled(1_000_000) as u32,
            flush_messages: self.flush_limit(topic_key::FLUSH_MESSAGES),
            flush_ms: self.flush_limit(topic_key::FLUSH_MS),
            max_message_bytes: self.size(topic_key::MAX_MESSAGE_BYTES),
            max_decompressed_message_bytes: self.size(topic_key::MAX_DECOMPRESSED_MESSAGE_BYTES),
            timestamp_type: match self.get(topic_key::MESSAGE_TIMESTAMP_TYPE) {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: self.get(topic_key::MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
            timestamp_after_max_ms: self.get(topic_key::MESSAGE_TIMESTAMP_AFTER_MAX_MS),
            compression,
            compression_level,
            may_be_tiered: false,
            tiering: None,
        }
    }
}
