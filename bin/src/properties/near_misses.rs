//! Finds the misspelled properties that would have protected more, or kept records for longer.
//!
//! Kafka ignores every unknown name. After `ssl.client.auht=required` anonymous clients then get in,
//! and after `log.retention.hour=-1` records expire. A near miss that asks for no more than the node
//! does anyway, such as `log.retention.hour=1`, stays a warning.

use trialog_core::config::{Config, LogConfig, unknown};

/// The value of such a property matters unless it is empty, `none`, or the one in effect.
const PROTECTING: [&str; 16] = [
    "authorizer.class.name",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "security.inter.broker.protocol",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.principal.mapping.rules",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

/// A higher value keeps more, and a negative one keeps everything.
const KEEPING: [&str; 10] = [
    "default.replication.factor",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.retention.bytes",
    "min.insync.replicas",
    "offsets.retention.minutes",
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// The error for the unknown property `name`, if the node must not start without its `value`.
pub fn error(config: &Config, name: &str, value: &str) -> Option<String> {
    let meant = unknown::intended(name)?;
    would_be_safer(config, &meant, value.trim()).then(|| {
        format!(
            "unknown property {name}: write {meant}, or remove it. If the node ignored it, it could lose records or admit strangers"
        )
    })
}

fn would_be_safer(config: &Config, name: &str, value: &str) -> bool {
    let of_listener = (name.strip_prefix("listener.name.")).and_then(|rest| rest.split_once('.'));
    let base = of_listener.map_or(name, |(_, base)| base);
    let in_effect = match of_listener {
        Some((listener, _)) => config.listener_property(listener, base).map(str::to_owned),
        None => config.value(name).and_then(|value| value.text()),
    };
    let log = LogConfig::resolve(config, &Default::default());
    let keeps_longer = |unit_ms| limit(value, unit_ms) > limit(&log.retention_ms.to_string(), 1);
    match base {
        "log.retention.hours" => keeps_longer(3_600_000),
        "log.retention.minutes" => keeps_longer(60_000),
        "log.retention.ms" => keeps_longer(1),
        "log.cleanup.policy" => log.delete && !value.contains("delete"),
        _ if KEEPING.contains(&base) => limit(value, 1) > limit(&in_effect.unwrap_or_default(), 1),
        _ if PROTECTING.contains(&base) => ["", "none", &in_effect.unwrap_or_default()]
            .iter()
            .all(|harmless| !value.eq_ignore_ascii_case(harmless)),
        _ => false,
    }
}

/// A number of `unit`s. Negative numbers, and values that are none, count as the highest limit.
fn limit(value: &str, unit: u64) -> u64 {
    let count = value.parse::<u64>();
    count.map_or(u64::MAX, |count| count.saturating_mul(unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_miss_that_asks_for_more_is_an_error() {
        let config = Config::single(1, &["/data"], &[]).expect("the defaults are valid");
        let is_error = |line: &str| {
            let (name, value) = line.split_once('=').expect("a property");
            error(&config, name, value).is_some()
        };
        for line in [
            "ssl.client.auht=required",
            "listener.name.out.ssl.client.auht=required",
            "authorizer.class.nam=a.b",
            "log.retention.hour=-1",
            "log.retention.hour=169",
            "retention.ms=-1",
            "retention.ms=30d",
            "cleanup.policy=compact",
            "min.insync.replica=2",
            "log.dris=/other",
        ] {
            assert!(is_error(line), "{line}");
        }
        for line in [
            "ssl.client.auht=none",
            "authorizer.class.nam=",
            "log.retention.hour=168",
            "retention.ms=1000",
            "retention.bytes=-1",
            "cleanup.policy=compact,delete",
            "offset.topic.replication.factor=1",
            "log.dris=/data",
            "num.partition=3",
            "my.plugin.level=3",
        ] {
            assert!(!is_error(line), "{line}");
        }
    }
}
