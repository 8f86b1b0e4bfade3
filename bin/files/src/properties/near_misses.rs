//! Finds the misspelled properties that would have protected more, or kept records for longer.
//!
//! Kafka ignores every unknown name. After `ssl.client.auht=required` anonymous clients then get in,
//! and after `log.retention.hour=-1` records expire. A near miss that asks for no more than the node
//! does anyway, such as `log.retention.hour=1`, stays a warning.

use trialog_base::config::{Config, LogConfig, unknown};

/// The value of such a property matters unless it is empty, `none`, or the one in effect.
const PROTECTING: [&str; 18] = [
    "authorizer.class.name",
    "connections.max.reauth.ms",
    "delete.topic.enable",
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

/// The units that a name such as `log.retention.days` may have, by their beginnings, in milliseconds.
const UNITS: [(&str, u64); 7] = [
    ("ms", 1),
    ("mil", 1),
    ("m", 60_000),
    ("s", 1_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 604_800_000),
];

/// The error for the property `name`, if it is unknown and the node must not start without its `value`.
pub fn error(config: &Config, name: &str, value: &str) -> Option<String> {
    let value = value.trim();
    let meant = if !Config::is_unknown(name) {
        client_auth_of_unknown_listener(config, name, value)
    } else if let Some(unit_ms) = retention_unit(name) {
        let meant = if unit_ms == 1 {
            "log.retention.ms"
        } else {
            "log.retention.hours"
        };
        keeps_longer(config, value, unit_ms).then(|| meant.to_owned())
    } else if name.starts_with("authorizer.class") {
        Some("authorizer.class.name".to_owned())
            .filter(|meant| would_be_safer(config, meant, value))
    } else {
        unknown::intended(name).filter(|meant| would_be_safer(config, meant, value))
    }?;
    Some(format!(
        "unknown property {name}: write {meant}, or remove it. If the node ignored it, it could lose records or admit strangers"
    ))
}

/// The property that would require certificates on a listener that admits anyone, if `name` requires
/// them on a listener that no node has. A listener's name must be in lower case there.
fn client_auth_of_unknown_listener(config: &Config, name: &str, value: &str) -> Option<String> {
    let named = (name.strip_prefix("listener.name."))?.strip_suffix(".ssl.client.auth")?;
    let map = config.listener_security_protocol_map().to_ascii_lowercase();
    let mut defined = map.split(',').filter_map(|item| item.split(':').next());
    if !value.eq_ignore_ascii_case("required") || defined.any(|it| it.trim() == named) {
        return None;
    }
    let listeners = config.listeners().iter().filter(|listener| {
        let may_be_meant =
            !listener.protocol.has_sasl() || listener.name.eq_ignore_ascii_case(named);
        listener.protocol.has_tls() && may_be_meant
    });
    listeners
        .map(|listener| format!("listener.name.{}.ssl.client.auth", listener.name))
        .map(|meant| meant.to_ascii_lowercase())
        .find(|meant| would_be_safer(config, meant, value))
}

/// The unit of a name such as `retention.hours`. Its nearest property may have another one.
fn retention_unit(name: &str) -> Option<u64> {
    let suffix = name
        .strip_prefix("log.")
        .unwrap_or(name)
        .strip_prefix("retention")?;
    let unit = if suffix.is_empty() {
        "hours"
    } else {
        suffix.strip_prefix('.')?
    };
    let known = UNITS.iter().find(|(start, _)| unit.starts_with(start));
    known
        .filter(|_| !unit.contains('.') && unit != "size")
        .map(|(_, ms)| *ms)
}

fn keeps_longer(config: &Config, value: &str, unit_ms: u64) -> bool {
    let in_effect = LogConfig::resolve(config, &Default::default()).retention_ms;
    limit(value, unit_ms) > limit(&in_effect.to_string(), 1)
}

fn would_be_safer(config: &Config, name: &str, value: &str) -> bool {
    let of_listener = (name.strip_prefix("listener.name.")).and_then(|rest| rest.split_once('.'));
    let base = of_listener.map_or(name, |(_, base)| base);
    let has_sasl = |name: &str| {
        let mut listeners = config.listeners().iter();
        listeners.any(|listener| {
            listener.name.eq_ignore_ascii_case(name) && listener.protocol.has_sasl()
        })
    };
    let in_effect = match of_listener {
        // The general `ssl.client.auth` does not apply to a listener with SASL.
        Some((listener, "ssl.client.auth")) if has_sasl(listener) => {
            config.prefixed_property(listener, base).map(str::to_owned)
        }
        Some((listener, _)) => config.listener_property(listener, base).map(str::to_owned),
        None => config.value(name).and_then(|value| value.text()),
    };
    let log = LogConfig::resolve(config, &Default::default());
    match base {
        "log.retention.hours" => keeps_longer(config, value, 3_600_000),
        "log.retention.minutes" => keeps_longer(config, value, 60_000),
        "log.retention.ms" => keeps_longer(config, value, 1),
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
    fn certificates_that_are_required_on_no_listener_are_an_error() {
        let error = |general: &str, listener: &str| {
            let map = "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT,OF_OTHERS:SSL";
            let properties = [
                ("listener.security.protocol.map", map),
                ("ssl.client.auth", general),
            ];
            let config = Config::single(1, &["/data"], &properties).expect("a valid file");
            let name = format!("listener.name.{listener}.ssl.client.auth");
            error(&config, &name, "required")
        };
        for listener in ["PLAINTEXT", "plaintxt"] {
            let message = error("none", listener).expect("an error");
            assert!(message.contains("write listener.name.plaintext.ssl.client.auth,"));
            assert_eq!(error("required", listener), None);
        }
        assert_eq!(error("none", "plaintext"), None);
        assert_eq!(error("none", "of_others"), None);
    }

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
            "log.retention.mins=525600",
            "log.retention.days=30",
            "log.retention=720",
            "retention.hours=720",
            "authorizer.class=a.b",
            "delete.topics.enable=false",
            "connection.max.reauth.ms=60000",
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
            "log.retention.days=7",
            "log.retention.size=1000000000",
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
