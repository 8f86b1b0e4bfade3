//! Sends the next Fetch of a fetcher, with the replicas whose position has changed.

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::LogStore;
use trialog_metadata::Image;
use trialog_wire::FetchRequest;
use trialog_wire::fetch_request::ReplicaState;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use super::fetcher::SessionPartition;
use super::{FetcherId, Followers, InFlight, Phase, RETRY_BACKOFF, next_offset, requests};
use crate::instrumentation::Mutant;
use crate::repair::Repairs;
use crate::verification::LogEnd;

/// The `max_wait_ms` of a fetch that omits replicas which are still syncing or truncating.
const SHORT_WAIT_MS: i32 = 10;

impl Followers {
    /// A fetch from a broker that lost power hangs until `replica.socket.timeout.ms`, and would block replication if that broker leads
    /// again sooner. So the connection is dropped when the broker is fenced or registers again.
    pub(super) fn drop_stale_connections(&mut self, cx: &mut Cx, image: &Image) {
        self.registrations.retain(|id, known| {
            let is_current = *known == registration(image, id.leader);
            if !is_current {
                mutate!(cx.mutants, Mutant::AwaitFetchOfDeadLeader => return false);
                self.peers.forget(cx, |node| node == *id);
            }
            is_current
        });
    }

    /// Records that this node appended as the leader may not be synced yet. A fetch from their end would report them as durable.
    pub(super) fn await_syncs(&mut self, cx: &mut Cx, store: &LogStore, id: FetcherId) {
        let is_ready = |log: &LogId| {
            let replica = self.replicas.get(log);
            replica.is_some_and(|replica| replica.fetcher == id && replica.phase == Phase::Ready)
        };
        let is_behind = |log: &LogId| store.view(*log).is_some_and(|v| v.acknowledged < v.end);
        let behind = self.fetchers[&id].changed.iter();
        let behind = behind.filter(|log| is_ready(log) && is_behind(log));
        for log in behind.collect::<Vec<LogId>>() {
            mutate!(cx.mutants, Mutant::CopyBeforeSync => continue);
            self.set_phase(cx, log, Phase::Writing);
        }
    }

    /// Sends the next Fetch of fetcher `id`, if it is due.
    pub(super) fn fetch(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        repairs: &mut Repairs,
        image: &Image,
        id: FetcherId,
    ) {
        let Some(fetcher) = self.fetchers.get_mut(&id) else {
            return;
        };
        if !fetcher.is_due(cx.now.mono) {
            return;
        }
        // The leader admits a replica to the ISR only under its current broker epoch, and does not revisit the idle partitions of a session.
        let broker_epoch = registration(image, self.node).map_or(-1, |(epoch, _)| epoch);
        if std::mem::replace(&mut fetcher.broker_epoch, broker_epoch) != broker_epoch {
            fetcher.changed.extend(fetcher.partitions.keys().copied());
        }
        let (mut requested, mut forgotten) = (Vec::new(), Vec::new());
        for log in std::mem::take(&mut fetcher.changed).iter() {
            let replica = self
                .replicas
                .get(&log)
                .filter(|replica| replica.fetcher == id);
            let ready = replica.filter(|replica| replica.phase == Phase::Ready);
            match (ready, store.view(log)) {
                (Some(replica), Some(view)) => {
                    let grant = self.throttling.send_grant(log, id);
                    let space = repairs
                        .space
                        .allowance(store, log)
                        .filter(|bytes| *bytes > 0);
                    let space = space.and_then(|bytes| i32::try_from(bytes).ok());
                    let entry = SessionPartition {
                        topic_id: replica.topic_id,
                        index: replica.index,
                        fetch_offset: next_offset(&self.mid_batch_starts, log, &view),
                        epoch: replica.epoch,
                        max_bytes: grant
                            .unwrap_or(self.partition_bytes)
                            .min(space.unwrap_or(i32::MAX)),
                    };
                    fetcher.partitions.insert(log, entry);
                    repairs.on_fetch(log, view.end);
                    // Send the epoch of the last record: an epoch without records says nothing about the replica's content.
                    let last_epoch = LogEnd::of(store, log, view.end).epoch;
                    mutate!(cx.mutants, Mutant::ForgetLastEpoch => let last_epoch = None);
                    let last_epoch = last_epoch.unwrap_or(LeaderEpoch::NONE);
                    // Without a start, the replica cannot join the ISR before it has compared that.
                    let start = if view.health.lacks_head {
                        Offset(-1)
                    } else {
                        view.durable_start
                    };
                    requested.push((entry, last_epoch, start));
                }
                _ => forgotten.extend(fetcher.partitions.remove(&log)),
            }
        }
        // A replica that moved away and back has a new log. The leader would drop a partition that one request both fetches and forgets.
        forgotten.retain(|old| {
            let new = store.find(old.topic_id, old.index);
            !new.is_some_and(|log| fetcher.partitions.contains_key(&log))
        });
        if fetcher.partitions.is_empty() {
            // The next request closes this session and opens another. Abandoned sessions would fill the leader's cache.
            fetcher.session.1 = 0;
            if fetcher.busy.is_empty()
                && !self
                    .replicas
                    .iter()
                    .any(|(_, replica)| replica.fetcher == id)
            {
                self.fetchers.remove(&id);
            }
            return;
        }
        let broker = image.brokers.get(&id.leader.0);
        let endpoints = broker.into_iter().flat_map(|broker| &broker.end_points);
        let endpoint = endpoints
            .into_iter()
            .find(|endpoint| endpoint.name.as_str() == self.listener);
        let Some(endpoint) = endpoint else {
            // A metadata update will bring the leader's endpoint, or another leader.
            fetcher.changed.extend(fetcher.partitions.keys().copied());
            fetcher.session = (0, 0);
            fetcher.backoff_until = cx.now.mono + RETRY_BACKOFF;
            return;
        };
        self.peers
            .set_address(cx, id, &endpoint.host, endpoint.port);
        self.registrations
            .insert(id, registration(image, id.leader));
        mutate!(cx.mutants, Mutant::TruncateBrokerEpoch
            => let broker_epoch = i64::from(broker_epoch as i32));
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.node.0,
                replica_epoch: broker_epoch,
                ..Default::default()
            },
            max_wait_ms: match fetcher.busy.is_empty() {
                true => self.throttling.limit_wait(cx.now.mono, self.wait_ms),
                false => SHORT_WAIT_MS.min(self.wait_ms),
            },
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            session_id: fetcher.session.0,
            session_epoch: fetcher.session.1,
            topics: requests::fetch_topics(&requested, cx.mutants),
            forgotten_topics_data: requests::forgotten_topics(&forgotten),
            ..Default::default()
        };
        fetcher.in_flight = true;
        let wait = Duration::from_millis(u64::from(request.max_wait_ms.unsigned_abs()));
        self.peers
            .send(cx, id, request, self.socket_timeout + wait, InFlight::Fetch);
    }
}

/// A broker's epoch, and whether it is fenced.
fn registration(image: &Image, broker: NodeId) -> Option<(i64, bool)> {
    let broker = image.brokers.get(&broker.0)?;
    Some((broker.broker_epoch, broker.fenced))
}
