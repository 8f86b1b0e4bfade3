//! Which properties must stay out of recordings, saved plans and printed commands.

use trialog_extension::ClusterEntry;

use super::table::{self, Kind};
use super::{Config, authorizer, cache};

/// Dynamic broker properties that are in no table, and whose values the node validates.
const RATES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// True for passwords and, as in DescribeConfigs, for unknown properties.
#[must_use]
pub fn is_secret(property: &str) -> bool {
    let is_public = |name: &str| {
        let tables = [
            &table::BROKER,
            &table::TOPIC,
            &table::GROUP,
            &table::CLIENT_METRICS,
        ];
        tables.iter().any(|rows| {
            table::position(rows, name).is_some_and(|index| rows[index].kind != Kind::Password)
        })
    };
    let Some(prefixed) = property.strip_prefix("listener.name.") else {
        return !is_public(property)
            && !RATES.contains(&property)
            && !matches!(
                ClusterEntry::parse(property),
                Some(ClusterEntry::Import(_) | ClusterEntry::Hidden(_))
            )
            && !authorizer::is_property(property)
            && !Config::is_detected(property)
            && property != cache::NAME;
    };
    // The listener's name comes first, and a SASL mechanism may follow it.
    let mut dots = prefixed.match_indices('.').take(2);
    !dots.any(|(dot, _)| is_public(&prefixed[dot + 1..]))
}
