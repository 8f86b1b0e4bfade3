//! Names that are no property: what somebody who wrote one may have meant.
//!
//! Decides nothing: a name that nobody knows is passed over, as by Kafka.

use super::table;

/// Properties of earlier releases of Kafka, and what they became.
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
/// So many letters wrong are a slip where the name is long enough.
const SLIPS_MAX: usize = 2;

/// What to tell of `name`, which is no broker property of this release.
#[must_use]
pub fn tell(name: &str) -> String {
    let told = format!("unknown property {name} is ignored");
    match meant(name) {
        Some(meant) => format!("{told}: {meant}"),
        None => told,
    }
}

fn meant(name: &str) -> Option<String> {
    if name.starts_with("zookeeper.") {
        return Some("ZooKeeper is not supported".to_owned());
    }
    if let Some((_, became)) = FORMER.iter().find(|(former, _)| *former == name) {
        return Some((*became).to_owned());
    }
    // retention.ms, for one: a topic has it, and the broker its default.
    if let Some(at) = table::position(&table::TOPIC, name)
        && let Some(default) = table::TOPIC[at].fallbacks.first()
    {
        let default = default.name;
        return Some(format!(
            "this is a topic property; the broker-wide default is {default}"
        ));
    }
    let near = nearest(name)?;
    Some(format!("did you mean {near}?"))
}

/// The property that is spelt most like `name`, if it may be a slip.
fn nearest(name: &str) -> Option<&'static str> {
    let written = letters(name);
    let most = SLIPS_MAX.min(written.len() / 4);
    let all = table::BROKER.iter().filter_map(|row| {
        let letters = letters(row.name);
        let may_be = letters.len().abs_diff(written.len()) <= most;
        may_be.then(|| (edit_distance(&written, &letters), row.name))
    });
    let (distance, near) = all.min()?;
    (distance <= most).then_some(near)
}

/// `processRoles` and `PROCESS_ROLES` are `process.roles`.
fn letters(name: &str) -> Vec<u8> {
    let letters = name.bytes().filter(u8::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

/// How many letters were left out, added, changed or swapped with the next to get from one to the other.
#[must_use]
pub fn edit_distance(one: &[u8], other: &[u8]) -> usize {
    let (mut before_last, mut last) = (Vec::new(), (0..=other.len()).collect::<Vec<_>>());
    for (at, letter) in one.iter().enumerate() {
        let mut row = vec![at + 1];
        for (to, wanted) in other.iter().enumerate() {
            let changed = last[to] + usize::from(letter != wanted);
            let mut least = changed.min(last[to + 1] + 1).min(row[to] + 1);
            if at > 0 && to > 0 && one[at - 1] == *wanted && *letter == other[to - 1] {
                least = least.min(before_last[to - 1] + 1);
            }
            row.push(least);
        }
        before_last = std::mem::replace(&mut last, row);
    }
    last[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_meant_is_told() {
        for (name, want) in [
            ("proces.roles", "did you mean process.roles?"),
            ("log.dris", "did you mean log.dirs?"),
            ("PROCESS_ROLES", "did you mean process.roles?"),
            ("log.retention.hour", "did you mean log.retention.hours?"),
            (
                "retention.ms",
                "this is a topic property; the broker-wide default is log.retention.ms",
            ),
            ("port", "use listeners"),
            ("zookeeper.session.timeout.ms", "ZooKeeper is not supported"),
        ] {
            let told = tell(name);
            assert!(told.ends_with(&format!("is ignored: {want}")), "{told}");
        }
        for other in ["my.own", "id", "confluent.support.metrics.enable"] {
            assert_eq!(meant(other), None);
        }
        for (former, _) in FORMER {
            assert_eq!(table::position(&table::BROKER, former), None, "{former}");
        }
    }
}
