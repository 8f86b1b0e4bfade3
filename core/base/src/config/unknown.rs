//! Suggestions for unknown property names.
//!
//! As in Kafka, an unknown property is ignored. The command rejects those whose loss is dangerous.

use strsim::osa_distance;

use super::table;

/// Properties of earlier Kafka releases, and their replacements.
const FORMER: &[(&str, &str)] = &[
    ("advertised.host.name", "use advertised.listeners"),
    ("advertised.port", "use advertised.listeners"),
    ("broker.id.generation.enable", "use node.id"),
    (
        "control.plane.listener.name",
        "use controller.listener.names",
    ),
    ("host.name", "use listeners"),
    (
        "inter.broker.protocol.version",
        "replaced by the feature metadata.version, which `trialog format` sets",
    ),
    (
        "log.message.format.version",
        "new records always use message format v2",
    ),
    (
        "log.message.timestamp.difference.max.ms",
        "use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms",
    ),
    ("port", "use listeners"),
];
/// The maximum edit distance of a typo. It is lower for short names.
const TYPOS_MAX: usize = 2;

/// The warning for `name`, which is not a broker property of this release.
#[must_use]
pub fn warning(name: &str) -> String {
    let message = format!("unknown property {name} is ignored");
    match suggestion(name) {
        Some(hint) => format!("{message}: {hint}"),
        None => message,
    }
}

fn suggestion(name: &str) -> Option<String> {
    if name.starts_with("zookeeper.") {
        return Some("ZooKeeper is not supported".to_owned());
    }
    if let Some((_, became)) = FORMER.iter().find(|(former, _)| *former == name) {
        return Some((*became).to_owned());
    }
    let meant = intended(name)?;
    Some(match table::position(&table::TOPIC, name) {
        Some(_) => format!("this is a topic property; the broker-wide default is {meant}"),
        None => format!("did you mean {meant}?"),
    })
}

/// The broker property that the unknown `name` probably stands for.
#[must_use]
pub fn intended(name: &str) -> Option<String> {
    // For example retention.ms, a topic property whose default is a broker property.
    if let Some(at) = table::position(&table::TOPIC, name) {
        return Some(table::TOPIC[at].fallbacks.first()?.name.to_owned());
    }
    let of_listener = name.strip_prefix("listener.name.");
    match of_listener.and_then(|rest| rest.split_once('.')) {
        Some((listener, property)) => nearest(property)
            .map(|near| format!("listener.name.{listener}.{near}"))
            .filter(|meant| meant != name),
        None => nearest(name).map(str::to_owned),
    }
}

/// Whether `name` is `property`, apart from a typo, its case or its separators.
#[must_use]
pub fn resembles(name: &str, property: &str) -> bool {
    osa_distance(&letters(name), &letters(property)) <= TYPOS_MAX
}

/// The property that is spelt most like `name`, if `name` may be a typo of it.
fn nearest(name: &str) -> Option<&'static str> {
    let written = letters(name);
    let most = TYPOS_MAX.min(written.len() / 4);
    let all = table::BROKER.iter().filter_map(|row| {
        let letters = letters(row.name);
        let may_be = letters.len().abs_diff(written.len()) <= most;
        may_be.then(|| (osa_distance(&written, &letters), row.name))
    });
    let (distance, near) = all.min()?;
    (distance <= most).then_some(near)
}

/// `processRoles` and `PROCESS_ROLES` are `process.roles`.
fn letters(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_suggests_the_intended_property() {
        for (name, want) in [
            ("proces.roles", "did you mean process.roles?"),
            ("log.dris", "did you mean log.dirs?"),
            ("PROCESS_ROLES", "did you mean process.roles?"),
            ("log.retention.hour", "did you mean log.retention.hours?"),
            (
                "retention.ms",
                "this is a topic property; the broker-wide default is log.retention.ms",
            ),
            (
                "listener.name.out.ssl.client.auht",
                "did you mean listener.name.out.ssl.client.auth?",
            ),
            ("port", "use listeners"),
            ("zookeeper.session.timeout.ms", "ZooKeeper is not supported"),
        ] {
            let message = warning(name);
            assert!(
                message.ends_with(&format!("is ignored: {want}")),
                "{message}"
            );
        }
        for other in ["my.own", "id", "confluent.support.metrics.enable"] {
            assert_eq!(suggestion(other), None);
        }
        for (former, _) in FORMER {
            assert_eq!(table::position(&table::BROKER, former), None, "{former}");
        }
    }
}
