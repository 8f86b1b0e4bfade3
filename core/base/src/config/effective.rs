//! The Kafka broker, topic and group properties that this release acts on, each with a description (`effective.txt`). Setting any other
//! property logs that it has no effect.

use std::sync::LazyLock;

use super::table;

/// The description of a property that is accepted but has no effect.
const WITHOUT_EFFECT: &str =
    "A property of Apache Kafka that has no effect in this release: it is checked and kept.";

/// Names and descriptions, in byte order of the names. A property that accepts only the one supported value counts as effective.
static EFFECTIVE: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let lines = include_str!("effective.txt").lines();
    lines
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(' '))
        .map(|(name, sentence)| (name, sentence.trim_start()))
        .collect()
});

fn sentence(name: &str) -> Option<&'static str> {
    let at = EFFECTIVE.binary_search_by_key(&name, |(name, _)| *name);
    at.ok().map(|at| EFFECTIVE[at].1)
}

/// Does this release act on the property `name` of a broker, topic or group?
#[must_use]
pub fn is_effective(name: &str) -> bool {
    sentence(name).is_some() || super::connections::is_of_listener(name)
}

/// As [`is_effective`], for a value in the metadata. Some properties are read only from `server.properties`, at startup.
#[must_use]
pub fn is_effective_dynamically(name: &str) -> bool {
    // `server.properties` does not have this one.
    if name == "replica.alter.log.dirs.io.max.bytes.per.second" {
        return true;
    }
    const STARTUP_ONLY: [&str; 6] = [
        "config.providers",
        "listener.security.protocol.map",
        "listeners",
        "num.io.threads",
        "num.network.threads",
        "num.replica.fetchers",
    ];
    (is_effective(name) || name.ends_with(".replication.throttled.rate"))
        && !STARTUP_ONLY.contains(&name)
        && super::security::SecurityName::parse(name).is_none()
}

/// The description of the property `name`, of any kind; `None` if Kafka has no such property.
#[must_use]
pub fn documentation(name: &str) -> Option<&'static str> {
    let tables = [
        &table::BROKER,
        &table::TOPIC,
        &table::GROUP,
        &table::CLIENT_METRICS,
    ];
    let known = |name| {
        tables
            .iter()
            .any(|rows| table::position(rows, name).is_some())
    };
    sentence(name).or_else(|| known(name).then_some(WITHOUT_EFFECT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_kafkas_and_in_order() {
        assert!(EFFECTIVE.is_sorted());
        assert!(EFFECTIVE.len() > 80, "the text is read");
        for (name, sentence) in EFFECTIVE.iter() {
            let known = |rows| table::position(rows, name).is_some();
            let tables = [&table::BROKER, &table::TOPIC, &table::GROUP];
            assert!(tables.into_iter().any(|rows| known(rows)), "{name}");
            assert!(sentence.ends_with('.'), "{name}: {sentence}");
        }
    }

    #[test]
    fn exactly_kafkas_properties_have_documentation() {
        let describe = |name| documentation(name).unwrap_or("nothing");
        assert!(describe("retention.ms").starts_with("Segments whose newest"));
        assert_eq!(describe("background.threads"), WITHOUT_EFFECT);
        assert_eq!(describe("share.assignor.offload.enable"), WITHOUT_EFFECT);
        assert_eq!(describe("my.own"), "nothing");
    }
}
