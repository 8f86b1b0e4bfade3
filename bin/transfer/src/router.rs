//! Knows the leaders of partitions. It reads the metadata beside its caller, and so never blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use trialog_client::{Client, Error, Result, TopicPartition, address};
use trialog_transfer_core::io::Leader;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{MetadataResponse, Str};

use crate::lanes::Lanes;

const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
const LANE: &str = "";

pub struct Router {
    pub client: Client,
    lanes: Lanes<Client, (Vec<Str>, Result<MetadataResponse>)>,
    routes: BTreeMap<TopicPartition, Route>,
    /// The topics of the next refresh, and the earliest time for it.
    wanted: BTreeSet<Str>,
    refresh_at: Instant,
    /// The topics that the last refresh has covered, and its error.
    refreshed: BTreeSet<Str>,
    error: Option<String>,
}

pub struct Route {
    pub topic_id: Uuid,
    pub address: Option<String>,
    pub leader: Leader,
}

impl Router {
    pub fn new(client: &Client) -> Router {
        Router {
            client: client.duplicate(),
            lanes: Lanes::new(),
            routes: BTreeMap::new(),
            wanted: BTreeSet::new(),
            refresh_at: Instant::now(),
            refreshed: BTreeSet::new(),
            error: None,
        }
    }

    /// The leader's address. `Ok(None)` while the first lookup runs.
    pub fn route(
        &mut self,
        partition: &TopicPartition,
        topic_id: Option<Uuid>,
    ) -> Result<Option<(&str, Leader)>> {
        let route = self
            .routes
            .get(partition)
            .filter(|route| topic_id.is_none_or(|id| id == route.topic_id));
        if let Some(Route {
            address: Some(address),
            leader,
            ..
        }) = route
        {
            return Ok(Some((address, *leader)));
        }
        self.wanted.insert(partition.topic.clone());
        if !self.refreshed.contains(&partition.topic) {
            return Ok(None);
        }
        let message = self
            .error
            .clone()
            .unwrap_or_else(|| format!("{partition} has no leader"));
        Err(Error::retriable(message))
    }

    /// The partition may have another leader.
    pub fn doubt(&mut self, partition: &TopicPartition) {
        self.wanted.insert(partition.topic.clone());
    }

    /// Also accepts a lower leader epoch for the partition.
    pub fn forget(&mut self, partition: &TopicPartition) {
        self.routes.remove(partition);
    }

    /// Takes the metadata that has arrived, and requests what is wanted.
    pub fn refresh(&mut self) {
        for (names, result) in self.lanes.finished() {
            self.refreshed = names.into_iter().collect();
            self.error = result
                .map(|metadata| self.take(metadata))
                .err()
                .map(|error| error.message);
        }
        if self.wanted.is_empty() || self.lanes.is_busy(LANE) || Instant::now() < self.refresh_at {
            return;
        }
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        let names = Vec::from_iter(std::mem::take(&mut self.wanted));
        self.lanes.start(
            LANE,
            || self.client.duplicate(),
            move |client| {
                client.reset_routes();
                let metadata = client.metadata(Some(&names), false);
                (names, metadata)
            },
        );
    }

    fn take(&mut self, metadata: MetadataResponse) {
        let brokers = metadata.brokers.iter();
        let brokers = BTreeMap::from_iter(
            brokers.map(|broker| (broker.node_id, address(&broker.host, broker.port))),
        );
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default().detached();
            for state in topic.partitions {
                let partition = TopicPartition::new(&name, state.partition_index);
                // An isolated broker may still take itself for the leader, and its log for complete.
                let is_stale = self.routes.get(&partition).is_some_and(|route| {
                    topic.topic_id != Uuid::ZERO
                        && route.topic_id == topic.topic_id
                        && state.leader_epoch < route.leader.epoch
                });
                if !is_stale {
                    let route = Route {
                        topic_id: topic.topic_id,
                        address: brokers.get(&state.leader_id).cloned(),
                        leader: Leader {
                            id: state.leader_id,
                            epoch: state.leader_epoch,
                        },
                    };
                    self.routes.insert(partition, route);
                }
            }
        }
    }
}
