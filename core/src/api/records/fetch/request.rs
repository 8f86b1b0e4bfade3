//! The state of one Fetch request.

use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_partition::LocalLogs;
use trialog_partition::fetch::session::{FetchContext, PARTITIONS_PER_FETCH, SessionRequest};
use trialog_partition::fetch::{FetchKey, FetchPosition, TopicRef};
use trialog_partition::in_sync::FollowerState;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, FetchRequest, Str};

use super::phase::{FetchPhase, WithoutGrant};
use super::reader::Reader;
use super::reading::FetchMemory;
use super::slot::Slot;
use super::throttling::Fetcher;
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::api::delayed::millis;
use crate::instrumentation::Mutant;

/// The default `fetch.max.wait.ms` of Kafka's consumer.
const EMPTY_BATCH_PAUSE: Duration = Duration::from_millis(500);

/// The first version that names topics by id. KIP-516.
const TOPIC_IDS_SINCE: i16 = 13;
/// An upper estimate of the memory for one partition of a waiting fetch.
const WAITING_PARTITION_BYTES: u64 = 512;

#[derive(Clone, Debug)]
pub struct PendingFetch {
    pub(super) ctx: RequestContext,
    pub(super) session: FetchContext,
    pub(super) reader: Reader,
    /// The consumer's rack, if the broker selects replicas by rack.
    pub(super) rack: Option<Str>,
    pub(super) min_bytes: u64,
    /// If negative, reading a partition that has records fails.
    pub(super) max_bytes: i64,
    pub(super) phase: FetchPhase,
    /// The end of the fetch's long poll.
    pub(super) poll_deadline: Instant,
    pub(super) may_wait: bool,
    /// The fetch's connection also serves a member of a group.
    pub(super) delays_heartbeats: bool,
    pub(super) slots: Vec<Slot>,
    pub(super) memory: FetchMemory,
    /// The follower's progress has moved a high watermark.
    pub(super) has_committed: bool,
    /// The follower's offset, log start or broker epoch is below that of its previous fetch.
    pub(super) has_regressed: bool,
    /// The budget for requests pays for the fetch's waits already.
    has_waited: bool,
    /// The slots before this index have reported the follower's progress.
    reported: usize,
}

impl PendingFetch {
    pub(super) fn new(
        now: Instant,
        max_bytes: i64,
        ctx: RequestContext,
        session: FetchContext,
        reader: Reader,
        request: &FetchRequest,
    ) -> PendingFetch {
        let max_bytes = i64::from(request.max_bytes).min(max_bytes);
        let min_bytes = i64::from(request.min_bytes).min(max_bytes);
        PendingFetch {
            ctx,
            session,
            reader,
            rack: None,
            min_bytes: u64::try_from(min_bytes).unwrap_or(0),
            max_bytes,
            phase: FetchPhase::Running(WithoutGrant::Wait),
            poll_deadline: now + millis(request.max_wait_ms),
            may_wait: request.max_wait_ms > 0,
            delays_heartbeats: false,
            slots: Vec::new(),
            memory: FetchMemory::default(),
            has_committed: false,
            has_regressed: false,
            has_waited: false,
            reported: 0,
        }
    }

    /// Records a follower's position in its next partition: it has synced everything below its fetch offset, unless its log diverges.
    /// Returns the log, and whether the high watermark moved.
    pub fn next_progress(&mut self, cx: &mut Cx, logs: &mut LocalLogs) -> Option<(LogId, bool)> {
        let Reader::Follower(follower, broker_epoch, _) = self.reader else {
            return None;
        };
        while let Some(slot) = self.slots.get_mut(self.reported) {
            self.reported += 1;
            let result = &mut slot.result;
            if let Some(log) = slot.log
                && (result.diverging.is_some() || result.error == ErrorCode::OFFSET_OUT_OF_RANGE)
                && logs.yields_to(cx, log, follower, broker_epoch, result.position)
            {
                result.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
                result.diverging = None;
            }
            let diverges = result.diverging.is_some();
            mutate!(cx.mutants, Mutant::CountDivergedCopy => let diverges = false);
            let agrees = result.error == ErrorCode::NONE && !diverges;
            let Some(log) = slot.log else {
                continue;
            };
            if result.error == ErrorCode::NOT_LEADER_OR_FOLLOWER {
                logs.on_rejected_fetch(cx, log, (follower, broker_epoch), result.position);
            }
            let partition = logs.partitions.of_mut(log);
            let Some(partition) = partition.filter(|partition| agrees && partition.leads()) else {
                continue;
            };
            let position = FollowerState {
                end: result.position.offset,
                start: result.position.log_start,
                broker_epoch,
            };
            let regresses = partition.regresses(follower, position);
            mutate!(cx.mutants, Mutant::DetectLateFetchByOffset
                => let regresses = partition.fetch_offset(follower) > Some(position.end));
            self.has_regressed |= regresses;
            decision!(
                cx.out,
                Subject::records(
                    &partition.topic,
                    partition.index,
                    partition.fetch_offset(follower).unwrap_or_default()..position.end
                ),
                "accepts a fetch",
                "the follower's log matches",
                follower,
                offset = position.end,
                last_fetched_epoch = result.position.last_fetched_epoch,
                diverges_at = result.diverging.map(|(_, end)| end),
                fetch_epoch = result.position.current_leader_epoch,
                leader_epoch = partition.assignment().leader_epoch
            );
            partition.on_fetched(follower, position, cx.now.mono, cx.mutants);
            logs.partitions.note_progress(log);
            let has_moved = logs.review_followers(cx, log);
            if let Some(partition) = logs.partitions.of(log) {
                result.high_watermark = partition.high_watermark();
                result.last_stable_offset =
                    logs.store.last_stable_offset(log, result.high_watermark);
            }
            self.has_committed |= has_moved;
            return Some((log, has_moved));
        }
        None
    }

    /// As in Kafka, a read from the object store may take `remote.fetch.max.wait.ms` even if the fetch's own wait is shorter (KIP-1018).
    /// Local records never wait for it.
    pub(super) fn allow_remote_wait(&mut self, now: Instant, logs: &LocalLogs) {
        if self.slots.iter().all(|slot| slot.bytes == 0)
            && self.slots.iter().any(|slot| slot.awaits_remote(logs))
        {
            self.extend_for_download(now, logs);
        }
    }

    /// Makes a client wait a little if it would get nothing but the empty batches that end its logs,
    /// which an import and `trialog recover` leave.
    ///
    /// KafkaJS takes its next offset from the records, so it fetches such a batch again at once, until
    /// the next write. Other consumers need the batch to reach the end, so it is only delayed. A new
    /// record ends the wait as usual.
    pub(super) fn pause_at_empty_batches(&mut self, cx: &mut Cx, logs: &LocalLogs) {
        // A partition with local records counts no bytes if an empty batch has used up `max_bytes`.
        let is_unread = |slot: &Slot| slot.result.more && !slot.awaits_remote(logs);
        let has_unread = self.slots.iter().any(is_unread);
        mutate!(cx.mutants, Mutant::PauseDespiteUnreadRecords => let has_unread = false);
        let is_idle = |slot: &Slot| slot.readable == 0 || slot.has_only_final_empty_batch();
        let readable: u64 = self.slots.iter().map(|slot| slot.readable).sum();
        if self.reader.is_client()
            && readable >= self.min_bytes.max(1)
            && self.slots.iter().all(is_idle)
            && !has_unread
        {
            self.slots.iter_mut().for_each(|slot| slot.readable = 0);
            self.poll_deadline = self.poll_deadline.min(cx.now.mono + EMPTY_BATCH_PAUSE);
        }
    }

    pub(super) fn extend_for_download(&mut self, now: Instant, logs: &LocalLogs) {
        self.may_wait = true;
        self.min_bytes = 1;
        let wait = millis(logs.config.remote_fetch_max_wait_ms() as i32);
        self.poll_deadline = self.poll_deadline.max(now + wait);
    }

    pub(super) fn fetcher(&self) -> Fetcher {
        let session = self.session.session();
        session.map_or(Fetcher::Request(self.ctx.id), Fetcher::Session)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &FetchKey> {
        self.slots.iter().map(|slot| &slot.result.key)
    }

    /// True if the fetch has `min_bytes`, more records than memory, or a result that must not wait.
    pub(super) fn is_satisfied(&self, cx: &mut Cx) -> bool {
        let readable: u64 = self.slots.iter().map(|slot| slot.readable).sum();
        let is_complete = readable >= self.min_bytes || self.slots.iter().any(Slot::is_urgent);
        let is_satisfied = is_complete || self.is_shortened();
        mutate!(cx.mutants, Mutant::AwaitMinBytesDespiteBacklog if self.min_bytes > 1
            => let is_satisfied = is_complete);
        is_satisfied
    }

    /// Whether its client is connected, and the budget for requests covers a wait.
    pub(super) fn can_wait(&self, conns: &Connections) -> bool {
        !conns.is_gone(&self.ctx) && self.waiting_bytes() <= conns.requests().free_bytes()
    }

    pub(super) fn charge_wait(&mut self, conns: &mut Connections) {
        conns.reserve(&self.ctx, self.waiting_bytes());
        self.has_waited = true;
    }

    /// The further memory that the fetch needs while waiting, if significant. A fetch in a session
    /// is always small.
    fn waiting_bytes(&self) -> u64 {
        let partitions = self.slots.len();
        if partitions > PARTITIONS_PER_FETCH && !self.has_waited {
            partitions as u64 * WAITING_PARTITION_BYTES
        } else {
            0
        }
    }
}

pub(super) fn session_request(
    version: i16,
    request: &FetchRequest,
    is_follower: bool,
    skips_at_end: bool,
) -> SessionRequest {
    let by_id = version >= TOPIC_IDS_SINCE;
    let named = |name: &Str, id: Uuid| {
        if by_id {
            TopicRef::Id(id)
        } else {
            TopicRef::Name(name.clone())
        }
    };
    let epoch = |epoch: i32| (epoch >= 0).then_some(LeaderEpoch(epoch));
    let partitions = request.topics.iter().map(|topic| topic.partitions.len());
    let mut positions = Vec::with_capacity(partitions.sum());
    for topic in &request.topics {
        let name = named(&topic.topic, topic.topic_id);
        positions.extend(topic.partitions.iter().map(|partition| {
            let key = FetchKey {
                topic: name.clone(),
                partition: PartitionIndex(partition.partition),
            };
            let position = FetchPosition {
                offset: Offset(partition.fetch_offset),
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: epoch(partition.current_leader_epoch),
                last_fetched_epoch: epoch(partition.last_fetched_epoch),
                log_start: Offset(partition.log_start_offset),
            };
            (key, position)
        }));
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let name = named(&topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|partition| FetchKey {
            topic: name.clone(),
            partition: PartitionIndex(*partition),
        }));
    }
    SessionRequest {
        id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids: by_id,
        is_follower,
        skips_at_end,
        positions,
        forgotten,
    }
}
