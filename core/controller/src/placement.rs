//! Replica placement: chooses the brokers, and on each broker the log directory with the fewest replicas.
//!
//! Writes nothing.

use std::collections::BTreeMap;

use trialog_base::rng::Rng;
use trialog_wire::ids::Uuid;
use trialog_wire::{ErrorCode, RegisterBrokerRecord};

use super::racks::Racks;
use super::{ApiError, Controller};

/// Replicas and the directory of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placed {
    pub(super) replicas: Vec<i32>,
    pub(super) directories: Vec<Uuid>,
}

/// The replication factor of new partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Factor {
    /// A request or a property has set it. As in Kafka, a broker that is shutting down gets no replica.
    Set(i16),
    /// It counts all brokers, so one that is shutting down gets replicas if the others are too few.
    Derived(i16),
}

impl Factor {
    pub(super) fn count(self) -> i16 {
        match self {
            Factor::Set(count) | Factor::Derived(count) => count,
        }
    }
}

impl Controller {
    /// Places `count` partitions with `factor` replicas each. The first replica of each is unfenced. For `extra`, see
    /// [`in_directories`](Controller::in_directories).
    pub(super) fn place_partitions(
        &self,
        count: i32,
        factor: Factor,
        rng: &Rng,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Result<Vec<Placed>, ApiError> {
        let reject = |message: String| {
            Err(ApiError::new(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                message,
            ))
        };
        let is_derived = matches!(factor, Factor::Derived(_));
        let factor = factor.count();
        if factor <= 0 {
            return reject(format!(
                "Invalid replication factor {factor}: the replication factor must be positive."
            ));
        }
        let factor = usize::from(factor.unsigned_abs());
        let brokers = self.image.brokers.values();
        let open = brokers.filter(|broker| has_open_directory(broker));
        let staying = open.clone().filter(|broker| !is_stopping(broker)).count();
        let usable = open.filter(|broker| !is_stopping(broker) || is_derived && staying < factor);
        let usable: Vec<(i32, Option<&str>, bool)> = usable
            .map(|broker| {
                let is_down = broker.fenced || is_stopping(broker);
                (broker.broker_id, broker.rack.as_deref(), is_down)
            })
            .collect();
        if usable.iter().all(|(_, _, fenced)| *fenced) {
            return reject(
                "All brokers are currently fenced, or have all their log directories cordoned."
                    .to_owned(),
            );
        }
        let total = usable.len();
        if factor > total {
            return reject(format!(
                "The target replication factor of {factor} cannot be reached because only {total} broker(s) are registered or some brokers have all their log directories cordoned."
            ));
        }
        let mut racks = Racks::new(usable.into_iter(), rng, self.topic_ids);
        let placed = (0..count).map(|_| self.in_directories(racks.next_replicas(factor), extra));
        Ok(placed.collect())
    }

    /// Assigns each replica to its broker's directory with the fewest replicas. `extra` counts those that this request has already placed. An
    /// unknown broker, or one whose directories are all cordoned, gets [`Uuid::UNASSIGNED`] and chooses itself. A broker that has registered no
    /// directories gets [`Uuid::ZERO`].
    pub(super) fn in_directories(
        &self,
        replicas: Vec<i32>,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Placed {
        let load = |directory: &Uuid, extra: &BTreeMap<Uuid, u64>| {
            let count = |map: &BTreeMap<Uuid, u64>| map.get(directory).copied().unwrap_or(0);
            count(&self.replicas) + count(extra)
        };
        let directories = replicas.iter().map(|id| {
            let Some(broker) = self.image.brokers.get(id) else {
                return Uuid::UNASSIGNED;
            };
            let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
            let open = broker
                .log_dirs
                .iter()
                .filter(|directory| !cordoned.contains(directory));
            let chosen = open
                .min_by_key(|directory| load(directory, extra))
                .copied()
                .unwrap_or(match broker.log_dirs.is_empty() {
                    true => Uuid::ZERO,
                    false => Uuid::UNASSIGNED,
                });
            *extra.entry(chosen).or_default() += 1;
            chosen
        });
        let directories = directories.collect();
        Placed {
            replicas,
            directories,
        }
    }

    /// Validates a manual assignment. `factor` is the replication factor of the topic's earlier partitions.
    pub(super) fn check_replicas(
        &self,
        replicas: &[i32],
        factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let reject = |message: String| {
            Err(ApiError::new(
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                message,
            ))
        };
        if replicas.is_empty() {
            return reject(
                "The manual partition assignment includes an empty replica list.".to_owned(),
            );
        }
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        for (at, id) in sorted.iter().enumerate() {
            let Some(broker) = self.image.brokers.get(id) else {
                return reject(format!(
                    "The manual partition assignment includes broker {id}, but no such broker is registered."
                ));
            };
            if !has_open_directory(broker) {
                return reject(format!(
                    "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
                ));
            }
            if at > 0 && sorted[at - 1] == *id {
                return reject(format!(
                    "The manual partition assignment includes the broker {id} more than once."
                ));
            }
        }
        match factor {
            Some(factor) if factor != replicas.len() => reject(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with previous partitions, which have {factor} replica(s).",
                replicas.len()
            )),
            _ => Ok(()),
        }
    }

    /// Whether self-healing may place replicas on a broker: it is registered, and neither cordoned nor excluded.
    pub(super) fn accepts_replicas(&self, broker: i32) -> bool {
        self.image
            .brokers
            .get(&broker)
            .is_some_and(has_open_directory)
            && !self.config.balance_excludes(broker)
    }

    /// The initial ISR: the `replicas` whose brokers are active.
    pub(super) fn first_isr(&self, replicas: &[i32]) -> Vec<i32> {
        replicas
            .iter()
            .copied()
            .filter(|id| self.image.is_active(*id))
            .collect()
    }
}

/// Whether the broker is handing over its leaderships. The flag stays set until its next
/// registration, but once it is fenced it gets replicas like any other broker that is down.
fn is_stopping(broker: &RegisterBrokerRecord) -> bool {
    broker.in_controlled_shutdown && !broker.fenced
}

/// Whether the broker has a log directory that is not cordoned. One that has registered no directories is assumed to.
pub(super) fn has_open_directory(broker: &RegisterBrokerRecord) -> bool {
    let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
    let mut directories = broker.log_dirs.iter();
    broker.log_dirs.is_empty() || directories.any(|directory| !cordoned.contains(directory))
}
