//! The effective properties of a share group, which its coordinator and its partitions' leaders both read.

use std::time::Duration;

use trialog_base::config::offset_reset::OffsetReset;
use trialog_base::config::{Config, GroupKey, group_key};
use trialog_wire::Str;

use crate::features::SHARE_VERSION;
use crate::{Image, Resource};

/// Each value is the group's override within the broker's bounds, or else the broker's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`.
    pub assignment_interval_ms: i64,
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub locks_max: i64,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// `errors.deadletterqueue.topic.name`, if it is set and `share.version` is at least 2.
    pub dead_letter_topic: Option<Str>,
    /// Whether that property is absent, rather than empty, and `share.version` is at least 2.
    pub uses_default_dead_letter_topic: bool,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_dead_letters: bool,
}

impl Image {
    /// The finalized level of `share.version`.
    #[must_use]
    pub fn share_version(&self) -> i16 {
        self.features.get(SHARE_VERSION).copied().unwrap_or(0)
    }
}

impl ShareSettings {
    /// The current settings of `group`.
    #[must_use]
    pub fn of(config: &Config, image: &Image, group: &Str) -> ShareSettings {
        let overrides = image.config(&Resource {
            kind: Resource::GROUP,
            name: group.clone(),
        });
        let text = |name: &str| overrides.get(name).map_or("", |value| value.trim());
        let bounded = |key: GroupKey<i64>, default: i64, min: i64, max: i64| {
            text(key.name)
                .parse()
                .map_or(default, |value: i64| value.min(max).max(min))
        };
        let millis = |ms: i64| Duration::from_millis(ms.unsigned_abs());
        let topic = text(group_key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name);
        ShareSettings {
            session_timeout: millis(bounded(
                group_key::SHARE_SESSION_TIMEOUT_MS,
                config.group_share_session_timeout_ms(),
                config.group_share_min_session_timeout_ms(),
                config.group_share_max_session_timeout_ms(),
            )),
            heartbeat_interval_ms: bounded(
                group_key::SHARE_HEARTBEAT_INTERVAL_MS,
                config.group_share_heartbeat_interval_ms(),
                config.group_share_min_heartbeat_interval_ms(),
                config.group_share_max_heartbeat_interval_ms(),
            ) as i32,
            assignment_interval_ms: bounded(
                group_key::SHARE_ASSIGNMENT_INTERVAL_MS,
                config.group_share_assignment_interval_ms(),
                config.group_share_min_assignment_interval_ms(),
                config.group_share_max_assignment_interval_ms(),
            ),
            lock_duration: millis(bounded(
                group_key::SHARE_RECORD_LOCK_DURATION_MS,
                config.group_share_record_lock_duration_ms(),
                config.group_share_min_record_lock_duration_ms(),
                config.group_share_max_record_lock_duration_ms(),
            )),
            delivery_limit: bounded(
                group_key::SHARE_DELIVERY_COUNT_LIMIT,
                config.group_share_delivery_count_limit(),
                config.group_share_min_delivery_count_limit(),
                config.group_share_max_delivery_count_limit(),
            ) as i16,
            locks_max: bounded(
                group_key::SHARE_PARTITION_MAX_RECORD_LOCKS,
                config.group_share_partition_max_record_locks(),
                config.group_share_min_partition_max_record_locks(),
                config.group_share_max_partition_max_record_locks(),
            ),
            allows_renewal: !text(group_key::SHARE_RENEW_ACKNOWLEDGE_ENABLE.name)
                .eq_ignore_ascii_case("false"),
            is_read_committed: text(group_key::SHARE_ISOLATION_LEVEL.name)
                .eq_ignore_ascii_case("read_committed"),
            offset_reset: OffsetReset::parse(text(group_key::SHARE_AUTO_OFFSET_RESET.name))
                .unwrap_or(OffsetReset::Latest),
            dead_letter_topic: (!topic.is_empty() && image.share_version() >= 2)
                .then(|| topic.to_owned().into()),
            uses_default_dead_letter_topic: image.share_version() >= 2
                && overrides
                    .get(group_key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name)
                    .is_none(),
            copies_dead_letters: text(group_key::ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE.name)
                .eq_ignore_ascii_case("true"),
        }
    }
}
