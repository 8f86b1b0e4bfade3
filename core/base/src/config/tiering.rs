//! The properties of tiered storage, and Kafka's rules for combining them. KIP-405, KIP-950.

use std::collections::BTreeMap;

use trialog_extension::command::RebindRequest;

use super::{Config, ConfigError, topic_key};

/// The topic that lists the remote segments.
pub const METADATA_TOPIC: &str = "__remote_log_metadata";

/// The value of `local.retention.*` that stands for that of `retention.*`.
const SAME_AS_TOTAL: i64 = -2;

type Overrides = BTreeMap<String, String>;

/// The properties of a tiered topic. A negative value is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tiering {
    /// `local.retention.ms`.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`.
    pub copy_lag_bytes: i64,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
}

impl Tiering {
    /// `None` unless both the broker and the topic enable tiered storage.
    #[must_use]
    pub fn of(config: &Config, topic: &Overrides) -> Option<Tiering> {
        if !config.remote_log_storage_system_enable() || !is_enabled(config, topic) {
            return None;
        }
        let value = |key| config.topic_value::<i64>(key, topic);
        let or = |key, unset, fallback| {
            Some(value(key))
                .filter(|set| *set != unset)
                .unwrap_or(fallback)
        };
        let ms = or(
            topic_key::LOCAL_RETENTION_MS,
            SAME_AS_TOTAL,
            value(topic_key::RETENTION_MS),
        );
        let bytes = or(
            topic_key::LOCAL_RETENTION_BYTES,
            SAME_AS_TOTAL,
            value(topic_key::RETENTION_BYTES),
        );
        Some(Tiering {
            local_retention_ms: ms,
            local_retention_bytes: bytes,
            copy_lag_ms: or(topic_key::REMOTE_COPY_LAG_MS, -1, ms),
            copy_lag_bytes: or(topic_key::REMOTE_COPY_LAG_BYTES, -1, bytes),
            is_copy_disabled: config.topic_value(topic_key::REMOTE_LOG_COPY_DISABLE, topic),
        })
    }
}

/// Whether a topic sets `remote.storage.enable=true`.
#[must_use]
pub fn is_enabled(config: &Config, topic: &Overrides) -> bool {
    config.topic_value(topic_key::REMOTE_STORAGE_ENABLE, topic)
}

/// As in Kafka, the topics that brokers load their state from are never tiered.
#[must_use]
pub fn is_always_local(topic: &str) -> bool {
    matches!(
        topic,
        METADATA_TOPIC | "__consumer_offsets" | "__transaction_state" | "__share_group_state"
    )
}

/// Checks a change of a topic's properties.
///
/// # Errors
/// It disables tiered storage without consent to the loss of the remote records.
pub fn check_change(
    config: &Config,
    before: &Overrides,
    after: &Overrides,
) -> Result<(), ConfigError> {
    let consents = config.topic_value(topic_key::REMOTE_LOG_DELETE_ON_DISABLE, after);
    // This controller may lack the brokers' property, so only the topic's counts.
    if is_enabled(config, before) && !is_enabled(config, after) && !consents {
        return Err(ConfigError::new(
            "remote.storage.enable",
            "Disabling remote storage deletes the remote records. To confirm that, also set remote.log.delete.on.disable=true. To keep them and only stop uploads, set remote.log.copy.disable=true instead.",
        ));
    }
    Ok(())
}

/// Checks a topic that sets `remote.storage.enable=true`.
pub(super) fn check_topic(
    config: &Config,
    topic: &Overrides,
    is_compacted: bool,
) -> Result<(), ConfigError> {
    let Some(tiering) = Tiering::of(config, topic) else {
        return Err(ConfigError::new(
            "remote.storage.enable",
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.",
        ));
    };
    if is_compacted {
        return Err(ConfigError::new(
            "cleanup.policy",
            "A compacted topic cannot use remote storage: set cleanup.policy=delete.",
        ));
    }
    for (unit, total, local, lag) in [
        (
            "bytes",
            topic_key::RETENTION_BYTES,
            tiering.local_retention_bytes,
            tiering.copy_lag_bytes,
        ),
        (
            "ms",
            topic_key::RETENTION_MS,
            tiering.local_retention_ms,
            tiering.copy_lag_ms,
        ),
    ] {
        let total = config.topic_value(total, topic);
        let problem = if total >= 0 && !(0..=total).contains(&local) {
            format!("must be between 0 and retention.{unit} ({total})")
        } else if tiering.is_copy_disabled && local != total {
            format!(
                "must be -2 or equal retention.{unit} ({total}) while remote.log.copy.disable is true"
            )
        } else if (0..lag).contains(&local) {
            format!("must not be below remote.copy.lag.{unit} ({lag})")
        } else {
            continue;
        };
        let name = format!("local.retention.{unit}");
        return Err(ConfigError::new(
            &name,
            format!("{name} ({local}) {problem}."),
        ));
    }
    Ok(())
}

/// The request in `trialog.remote.rebind`; `None` if it is unset or malformed.
#[must_use]
pub fn requested_rebind(config: &Config) -> Option<RebindRequest> {
    RebindRequest::decode(config.trialog_remote_rebind()?)
}

/// What is wrong with `trialog.remote.url`. The message never quotes the value, which may hold a password.
pub(super) fn url_problem(config: &Config) -> Option<&'static str> {
    let is_enabled = config.remote_log_storage_system_enable();
    let Some(url) = config.trialog_remote_url() else {
        return (is_enabled && config.roles().broker).then_some(
            "remote.log.storage.system.enable=true needs an object store for tiered storage: set trialog.remote.url to s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY",
        );
    };
    let is_bucket =
        |path: &str| !path.is_empty() && !path.starts_with('/') && !path.contains(['@', '?', ':']);
    let bucket = url.strip_prefix("s3://").or(url.strip_prefix("az://"));
    if !url.starts_with("file:///") && !bucket.is_some_and(is_bucket) {
        return Some(
            "trialog.remote.url must be s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY. Pass the endpoint and the credentials in the AWS_* or AZURE_* environment variables",
        );
    }
    (!is_enabled).then_some("trialog.remote.url needs remote.log.storage.system.enable=true")
}

/// A setting of Kafka's plugins that would lose records, or leave them unencrypted, if it were ignored.
pub(super) fn unsupported_plugin_setting(config: &Config) -> Option<&'static str> {
    let supported = [
        (
            "remote.log.metadata.manager.class.name",
            "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
        ),
        ("rsm.config.encryption.enabled", "false"),
    ];
    let differs = |(name, value): &(&str, &str)| {
        config
            .set()
            .get(*name)
            .is_some_and(|set| !set.trim().eq_ignore_ascii_case(value))
    };
    supported
        .into_iter()
        .find(differs)
        .filter(|_| config.remote_log_storage_system_enable())
        .map(|(name, _)| name)
}
