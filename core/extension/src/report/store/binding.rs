//! What a broker reports about its binding. `trialog status` compares the reports of all brokers.
//!
//! That comparison reveals brokers that use a copy of the store beside brokers that use the
//! original, if a broker runs on each. It stops no upload. If a mount changes under a running
//! broker, or the claim object is copied again or expires, the split shows only after a broker's
//! next start. A mount that caches files, or clocks that are over a second apart, can cause a brief
//! false report.

use serde_json::{Value, json};

use super::{CheckReport, StoreProblem};
use crate::command::RebindRequest;

/// The wall clocks of two brokers may differ by so much.
const CLOCK_SKEW_MS: i64 = 1000;

const OBSTACLES: [(Obstacle, &str); 4] = [
    (Obstacle::WrongStore, "wrong-store"),
    (Obstacle::Unconfirmed, "unconfirmed"),
    (Obstacle::LostMarker, "lost-marker"),
    (Obstacle::RestoredCopy, "restored-copy"),
];

/// How one broker relates to the cluster's store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindingReport {
    /// `trialog.remote.url`, which cannot hold credentials.
    pub url: String,
    /// Why the broker does not change its store.
    pub obstacle: Option<Obstacle>,
    /// The claim object in its store.
    pub claim: Option<ObservedClaim>,
    /// The pending request, which may be for another broker.
    pub rebind: Option<RebindRequest>,
    /// What this broker has found for that request.
    pub sample: Option<Sample>,
    /// The running or last check of every segment since the broker started.
    pub check: Option<CheckReport>,
}

/// Why a broker does not change a store that it can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The store is not the cluster's, or has lost the marker and all sampled copies.
    WrongStore,
    /// The cluster has no store yet, and no other broker has seen this one.
    Unconfirmed,
    /// The store has objects of the cluster but no marker, and no other broker has seen it.
    LostMarker,
    /// Another cluster with the same id has used the store.
    RestoredCopy,
}

/// How many of the cluster's remote segments a store has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The copies that were looked for. Zero if the cluster has none.
    pub sampled: usize,
    /// The sampled copies that were found with their recorded size.
    pub found: usize,
}

impl Sample {
    /// Whether the cluster has copies, and the store seems to have none of them.
    #[must_use]
    pub fn lacks_all(self) -> bool {
        self.sampled > 0 && self.found == 0
    }
}

/// A period of wall-clock time in which the claim object did not change.
///
/// A copy of the store has the marker too. But a broker that starts with it writes a new claim only
/// there, and one object cannot have two values at once. An expiry is a change like any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedClaim {
    /// `None` if the object is missing or damaged.
    pub fingerprint: Option<u64>,
    /// The end of the first read with this result.
    pub from_ms: i64,
    /// The start of the last read with this result.
    pub until_ms: i64,
}

impl ObservedClaim {
    /// Whether the two observations must be of different stores.
    #[must_use]
    pub fn contradicts(self, other: ObservedClaim) -> bool {
        let until_ms = self.until_ms.min(other.until_ms);
        let overlap_ms = until_ms.saturating_sub(self.from_ms.max(other.from_ms));
        self.fingerprint != other.fingerprint && overlap_ms >= CLOCK_SKEW_MS
    }
}

impl BindingReport {
    /// Describes the obstacle of `node`. The caller adds `next_step`, because one broker cannot
    /// know whether a rebind would take the store from the others.
    #[must_use]
    pub fn problem(&self, node: i32, next_step: &str) -> Option<StoreProblem> {
        let url = &self.url;
        let (what, remedy) = match self.obstacle? {
            Obstacle::WrongStore => (
                format!(
                    "Node {node} has the wrong object store: {url} lacks the marker of this cluster."
                ),
                "Correct trialog.remote.url, the endpoint or the mount.",
            ),
            Obstacle::Unconfirmed => (
                format!("No other broker has seen the object store {url} of node {node}."),
                "Start a second broker with the same store.",
            ),
            Obstacle::LostMarker => (
                format!(
                    "The object store {url} of node {node} has objects of this cluster, but not its marker."
                ),
                "Check the mount. A second broker with the same store writes the marker again.",
            ),
            Obstacle::RestoredCopy => (
                format!(
                    "Node {node} seems to belong to a restored copy of a cluster: another history of this cluster has used the object store {url}."
                ),
                "Stop the other cluster for good, or give this one its own copy of the store.",
            ),
        };
        let to_do = format!(
            "{remedy} {next_step} Meanwhile the node uploads and deletes nothing there, and keeps its local segments."
        );
        Some(StoreProblem { what, to_do })
    }

    pub(super) fn encode(&self) -> Value {
        let obstacle = OBSTACLES
            .iter()
            .find(|(obstacle, _)| Some(*obstacle) == self.obstacle);
        json!({
            "url": self.url,
            "obstacle": obstacle.map(|(_, name)| name),
            "claim": self.claim.map(|claim| (claim.fingerprint, claim.from_ms, claim.until_ms)),
            "rebind": self.rebind.map(|request| (request.broker, request.id.to_string())),
            "sample": self.sample.map(|sample| (sample.sampled, sample.found)),
            "check": self.check.as_ref().map(CheckReport::encode),
        })
    }

    /// Leaves out the parts that this release does not understand.
    pub(super) fn decode(report: &Value) -> BindingReport {
        let obstacle = OBSTACLES
            .iter()
            .find(|(_, name)| report["obstacle"] == *name);
        let claim = serde_json::from_value(report["claim"].clone()).ok();
        let rebind = serde_json::from_value::<(i32, String)>(report["rebind"].clone()).ok();
        let sample = serde_json::from_value(report["sample"].clone()).ok();
        BindingReport {
            url: report["url"].as_str().unwrap_or_default().to_owned(),
            obstacle: obstacle.map(|(obstacle, _)| *obstacle),
            claim: claim.map(|(fingerprint, from_ms, until_ms)| ObservedClaim {
                fingerprint,
                from_ms,
                until_ms,
            }),
            rebind: rebind
                .and_then(|(broker, id)| id.parse().ok().map(|id| RebindRequest { broker, id })),
            sample: sample.map(|(sampled, found)| Sample { sampled, found }),
            check: CheckReport::decode(&report["check"]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_claims_at_the_same_time_prove_two_stores() {
        let observed = |fingerprint, from_ms, until_ms| ObservedClaim {
            fingerprint,
            from_ms,
            until_ms,
        };
        let first = observed(Some(1), 0, 20_000);
        for (case, second, is_split) in [
            ("same store", observed(Some(1), 0, 30_000), false),
            ("restart", observed(Some(2), 21_000, 90_000), false),
            ("expiry", observed(None, 21_000, 90_000), false),
            ("clock skew", observed(Some(2), 19_500, 90_000), false),
            ("one read", observed(Some(2), 5001, 5000), false),
            ("copy", observed(Some(2), 5000, 15_000), true),
            ("claim only in one", observed(None, 0, 15_000), true),
        ] {
            assert_eq!(first.contradicts(second), is_split, "{case}");
            assert_eq!(second.contradicts(first), is_split, "{case}");
        }
    }
}
