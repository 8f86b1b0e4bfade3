//! Checks when a partition leader may, and must, change its ISR, and which writes it may accept below `min.insync.replicas`.
//!
//! A follower is caught up at a fetch that reaches the leader's log end, or at its previous fetch if it reaches the log end of that time (Kafka's
//! `Replica.updateFetchStateOrThrow`). Only fetches that succeeded count against a shrink, and every fetch counts against a missing shrink.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::{BrokerKey, broker_key};
use trialog_extension::import;
use trialog_partition::Partition;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_model::traffic::{Call, Reply};
use trialog_wire::ids::{ConnId, LeaderEpoch, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::wire::{ErrorCode, FetchRequest, Parts, ProduceRequest, Str, batch};

use super::joining::NewPosition;
use super::metadata::{min_isr, minus};
use super::{Checked, Context, PartitionId, Suspicion, ensure, suspect_if_overdue, suspect_unless};

const LAG_MAX: BrokerKey<i64> = broker_key::REPLICA_LAG_TIME_MAX_MS;
/// How often the model looks for lagging followers.
const SAMPLE_INTERVAL: u64 = 250 * MILLISECOND;

/// The ISRs that leaders have proposed, by partition and partition epoch. An empty one requests a
/// new leader epoch.
pub(super) type Proposals = BTreeMap<(PartitionId, i32), Vec<Vec<i32>>>;

/// The replicated partitions that one broker leads.
#[derive(Clone, Debug, Default)]
pub(super) struct IsrModel {
    leaders: BTreeMap<PartitionId, Leader>,
    /// The partitions that the broker will lead without a further change of the metadata.
    verifying: Vec<PartitionId>,
    /// The last leader epoch in which each replica was read-only.
    read_only: BTreeMap<PartitionId, i32>,
    /// The last fetch of each follower.
    fetches: BTreeMap<i32, Fetch>,
    /// It is empty between steps.
    new_positions: Vec<NewPosition>,
    /// The highest offset that a follower has requested, by partition, leader epoch and follower.
    requested: BTreeMap<(PartitionId, i32, i32), i64>,
    /// The offset of the image that `leaders` follows; `None` while the broker is applying one.
    applied: Option<Offset>,
    /// When the broker last had no controller or waited for one. It sends one AlterPartition at a time.
    blocked_at: u64,
    sampled_at: u64,
    /// The partitions that have had a Produce without acks=all, by topic name or id, whichever the request used.
    weak_writes: BTreeSet<(Str, Uuid, i32)>,
}

/// One partition in one leader epoch.
#[derive(Clone, Debug, Default)]
struct Leader {
    epoch: i32,
    followers: BTreeMap<i32, Follower>,
    /// The partition epoch and ISR of the pending proposal.
    proposal: Option<(i32, Vec<i32>)>,
    quorum: Option<WriteQuorum>,
}

/// The size of the ISR and its minimum, unchanged since `since`.
#[derive(Clone, Debug)]
struct WriteQuorum {
    partition_epoch: i32,
    in_sync: usize,
    min_isr: usize,
    since: u64,
    /// The high watermark and log end offset at `since`.
    high_watermark: Offset,
    log_end: Offset,
}

#[derive(Clone, Debug, Default)]
struct Follower {
    /// The follower was caught up at this time or later.
    caught_up_at: Option<u64>,
    /// The offset of its last fetch, once that has succeeded.
    offset: Option<i64>,
    /// A log end that it has not reached, and when the leader had it.
    behind: Option<(i64, u64)>,
}

#[derive(Clone, Debug)]
struct Fetch {
    call: (ConnId, i32),
    at: u64,
    has_succeeded: bool,
    positions: BTreeMap<PartitionId, Position>,
}

#[derive(Clone, Debug)]
struct Position {
    epoch: i32,
    offset: i64,
    /// The epoch of the follower's last record.
    last_epoch: i32,
    leader_end: i64,
    /// The time at which the follower was caught up, if this fetch succeeds.
    caught_up_at: Option<u64>,
}

impl IsrModel {
    /// Notes a Produce without `acks=all`, which may append below the minimum ISR. Guests send them too.
    pub fn note_weak_write(&mut self, call: &Call) {
        if let Some(request) = call
            .decode::<ProduceRequest>()
            .filter(|request| !matches!(request.acks, -1 | import::ACKS))
        {
            for topic in request.topic_data {
                self.weak_writes.extend(
                    topic
                        .partition_data
                        .iter()
                        .map(|data| (topic.name.clone(), topic.topic_id, data.index)),
                );
            }
        }
    }

    pub fn request_received(&mut self, cx: Context<'_>, call: &Call) {
        let request = (!call.is_from_client())
            .then(|| call.decode::<FetchRequest>())
            .flatten();
        let Some(request) = request.filter(|request| {
            request
                .topics
                .first()
                .is_none_or(|topic| topic.topic_id != Uuid::METADATA_TOPIC)
        }) else {
            return;
        };
        let sender = request.replica_state.replica_id;
        // A late fetch from an earlier connection reports the old positions of its session, also for partitions that it does not name.
        // Kafka's `IncrementalFetchContext.foreachPartition` passes all cached positions on too.
        let last = self.fetches.get(&sender);
        if last.is_some_and(|last| call.conn < last.call.0) {
            for leader in self.leaders.values_mut() {
                leader.followers.entry(sender).or_default().offset = None;
            }
        }
        let previous = self
            .fetches
            .remove(&sender)
            .filter(|fetch| fetch.has_succeeded);
        let mut positions = BTreeMap::new();
        for topic in &request.topics {
            for fetch in &topic.partitions {
                let (id, epoch, offset) = (
                    (topic.topic_id, fetch.partition),
                    fetch.current_leader_epoch,
                    fetch.fetch_offset,
                );
                let highest = self.requested.entry((id, epoch, sender)).or_default();
                *highest = offset.max(*highest);
                let broker_epoch = request.replica_state.replica_epoch;
                let new = NewPosition::of(cx, id, NodeId(sender), broker_epoch, Offset(offset));
                self.new_positions.extend(new);
                let log = replica(cx, id).and_then(|replica| cx.node.store().view(replica.log));
                let (Some(leader), Some(log)) = (self.leaders.get_mut(&id), log) else {
                    continue;
                };
                leader.followers.entry(sender).or_default().offset = None;
                let reached = previous.as_ref().filter(|fetch| {
                    fetch
                        .positions
                        .get(&id)
                        .is_some_and(|then| then.epoch == epoch && offset >= then.leader_end)
                });
                let caught_up_at = (offset >= log.end.0)
                    .then_some(cx.now)
                    .or(reached.map(|fetch| fetch.at));
                positions.insert(
                    id,
                    Position {
                        epoch,
                        offset,
                        last_epoch: fetch.last_fetched_epoch,
                        leader_end: log.end.0,
                        caught_up_at,
                    },
                );
            }
        }
        // The log may grow before the broker handles a request that has to wait.
        if cx.node.is_ready() && !call.is_queued {
            self.fetches.insert(
                sender,
                Fetch {
                    call: call.id(),
                    at: cx.now,
                    has_succeeded: false,
                    positions,
                },
            );
        }
    }

    pub fn response_sent(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        reply: &Reply,
    ) -> Checked {
        self.confirm_fetch(cx, suspicion, reply)?;
        let Some(response) = reply.decode::<ProduceRequest>() else {
            return Ok(());
        };
        let request = reply.call.decode::<ProduceRequest>().unwrap_or_default();
        let is_transactional = request.transactional_id.is_some();
        for topic in response.responses {
            let topics = &cx.node.image().topics;
            let Some(known) = topics.by_name(&topic.name).or(topics.by_id(topic.topic_id)) else {
                continue;
            };
            for result in topic.partition_responses {
                // Kafka's `ReplicaManager.handleProduceAppend` reports an unavailable transaction coordinator with this code too.
                // Responses before version 8 have no message that distinguishes the two.
                let message = result.error_message.as_ref();
                if is_transactional
                    && result.error_code == ErrorCode::NOT_ENOUGH_REPLICAS
                    && message.is_none_or(|text| text.contains("transaction coordinator"))
                {
                    continue;
                }
                let quorum = self
                    .leaders
                    .get(&(known.id, result.index))
                    .and_then(|leader| leader.quorum.as_ref());
                if let Some(quorum) = quorum.filter(|quorum| quorum.since < reply.call.at) {
                    let acks = effective_acks(&request, &topic.name, topic.topic_id, result.index);
                    quorum
                        .check_produce(acks, result.error_code)
                        .map_err(|alarm| alarm.in_partition(&known.name, result.index))?;
                }
            }
        }
        Ok(())
    }

    pub fn stepped(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        proposals: &mut Proposals,
    ) -> Checked {
        for position in self.new_positions.drain(..) {
            position.check(cx, suspicion);
        }
        let is_sample_due = cx.now >= self.sampled_at + SAMPLE_INTERVAL;
        let has_verified = self.verifying.iter().any(|(topic, index)| {
            let replica = cx.node.partitions().find(*topic, PartitionIndex(*index));
            replica.is_some_and(|replica| replica.leads())
        });
        if self.applied != Some(cx.node.image().offset)
            || cx.node.is_applying_metadata()
            || has_verified
        {
            self.follow_metadata(cx);
        }
        let has_controller = cx.node.controller().is_active()
            || cx
                .node
                .quorum()
                .leader()
                .is_some_and(|leader| leader.0 != cx.id);
        // The local controller rejects a proposal within the step if it has fenced a member and not committed that yet.
        let may_reject =
            is_sample_due && cx.node.controller().image().brokers != cx.node.image().brokers;
        if !has_controller || !cx.node.is_ready() || may_reject || cx.node.awaits_alter_partition()
        {
            self.blocked_at = cx.now;
        }
        for replica in cx.node.partitions().iter() {
            let cx = cx.about(&replica.topic, replica.index.0);
            let locate = |alarm: super::Alarm| alarm.in_partition(&replica.topic, replica.index.0);
            self.check_read_only(cx, replica, proposals)
                .map_err(locate)?;
            if let Some(proposed) = replica.proposed() {
                self.blocked_at = cx.now;
                self.check_proposal(cx, suspicion, replica, proposed, proposals)
                    .map_err(locate)?;
            }
            if is_sample_due {
                self.sampled_at = cx.now;
                self.sample(cx, suspicion, replica).map_err(locate)?;
            }
        }
        Ok(())
    }

    /// A read-only replica has validated no position, and consumers do that once in each epoch.
    fn check_read_only(
        &mut self,
        cx: Context<'_>,
        replica: &Partition,
        proposals: &mut Proposals,
    ) -> Checked {
        let (id, assignment) = ((replica.topic_id, replica.index.0), replica.assignment());
        let epoch = assignment.leader_epoch.0;
        if replica.is_read_only() {
            self.read_only.insert(id, epoch);
        }
        if replica.awaits_new_epoch() {
            let key = (id, assignment.partition_epoch);
            proposals.insert(key, vec![Vec::new()]);
        }
        ensure!(
            !replica.leads() || self.read_only.get(&id) != Some(&epoch),
            LeaderEpoch,
            "broker {} leads in epoch {epoch}, in which it was read-only, so no consumer would notice lost records",
            cx.id
        );
        Ok(())
    }

    fn follow_metadata(&mut self, cx: Context<'_>) {
        let image = cx.node.image();
        self.applied = (!cx.node.is_applying_metadata()).then_some(image.offset);
        let verifying = cx
            .node
            .partitions()
            .iter()
            .filter(|replica| replica.is_verifying());
        self.verifying = verifying
            .map(|replica| (replica.topic_id, replica.index.0))
            .collect();
        let mut previous = std::mem::take(&mut self.leaders);
        for replica in cx
            .node
            .partitions()
            .iter()
            .filter(|replica| replica.leads())
        {
            let (id, epoch) = (
                (replica.topic_id, replica.index.0),
                replica.assignment().leader_epoch.0,
            );
            let known = previous.remove(&id).filter(|leader| leader.epoch == epoch);
            let mut leader = known.unwrap_or_else(|| {
                // Members of the ISR start a leader epoch caught up.
                let isr = replica.assignment().isr.iter();
                let followers = isr.map(|member| {
                    (
                        member.0,
                        Follower {
                            caught_up_at: Some(cx.now),
                            ..Follower::default()
                        },
                    )
                });
                Leader {
                    epoch,
                    followers: followers.collect(),
                    ..Leader::default()
                }
            });
            leader.quorum = image.topics.partition(id.0, id.1).and_then(|state| {
                let (partition_epoch, min_isr) = (
                    state.partition_epoch,
                    min_isr(cx, &image.configs, &replica.topic, state),
                );
                let unchanged = leader.quorum.take().filter(|quorum| {
                    (quorum.partition_epoch, quorum.min_isr) == (partition_epoch, min_isr)
                });
                let is_in_effect =
                    self.applied.is_some() && replica.is_open() && !replica.is_truncating();
                unchanged.or(is_in_effect.then_some(WriteQuorum {
                    partition_epoch,
                    in_sync: state.isr.len(),
                    min_isr,
                    since: cx.now,
                    high_watermark: replica.high_watermark(),
                    log_end: cx.node.store().view(replica.log)?.end,
                }))
            });
            self.leaders.insert(id, leader);
        }
    }

    fn confirm_fetch(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        reply: &Reply,
    ) -> Checked {
        let Some((sender, fetch)) = self
            .fetches
            .iter_mut()
            .find(|(_, fetch)| fetch.call == reply.call.id() && !fetch.positions.is_empty())
        else {
            return Ok(());
        };
        let Some(response) = reply
            .decode::<FetchRequest>()
            .filter(|response| response.error_code == ErrorCode::NONE)
        else {
            return Ok(());
        };
        fetch.has_succeeded = true;
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                if let Some((records, position)) =
                    data.records.as_ref().zip(fetch.positions.get(&id))
                {
                    check_replicable(cx, id, position.epoch, records)?;
                }
                if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                    && let Some(position) = fetch.positions.get(&id)
                {
                    check_out_of_range(cx, suspicion, id, position);
                }
            }
            for data in topic.partitions.iter().filter(|data| {
                data.error_code != ErrorCode::NONE || data.diverging_epoch.end_offset >= 0
            }) {
                fetch
                    .positions
                    .remove(&(topic.topic_id, data.partition_index));
            }
        }
        for (id, position) in &fetch.positions {
            if let Some(leader) = self
                .leaders
                .get_mut(id)
                .filter(|leader| leader.epoch == position.epoch)
            {
                let follower = leader.followers.entry(*sender).or_default();
                follower.offset = Some(position.offset);
                follower.caught_up_at = follower.caught_up_at.max(position.caught_up_at);
            }
        }
        Ok(())
    }

    fn check_proposal(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        replica: &Partition,
        proposed: &[(NodeId, i64)],
        proposals: &mut Proposals,
    ) -> Checked {
        let (id, assignment) = ((replica.topic_id, replica.index.0), replica.assignment());
        let Some(leader) = self.leaders.get_mut(&id) else {
            return Ok(());
        };
        let members = proposed.iter().map(|(member, _)| member.0);
        if leader.proposal.as_ref().is_some_and(|(epoch, isr)| {
            *epoch == assignment.partition_epoch && members.clone().eq(isr.iter().copied())
        }) {
            return Ok(());
        }
        let new: Vec<i32> = members.collect();
        let old: Vec<i32> = assignment.isr.iter().map(|member| member.0).collect();
        leader.proposal = Some((assignment.partition_epoch, new.clone()));
        proposals
            .entry((id, assignment.partition_epoch))
            .or_default()
            .push(new.clone());
        for added in minus(&new, &old) {
            let needed = replica.high_watermark().max(replica.epoch_start()).0;
            let reached = self
                .requested
                .get(&(id, leader.epoch, added))
                .copied()
                .unwrap_or(-1);
            ensure!(
                reached >= needed,
                Isr,
                "leader {} adds broker {added} to the ISR at offset {reached}, below the high watermark or epoch start {needed}",
                cx.id
            );
        }
        let end = cx.node.store().view(replica.log).map(|log| log.end.0);
        // The image can be ahead of the replica, and already lack the member.
        let current = cx.node.image().topics.partition(id.0, id.1);
        for removed in minus(&old, &new).into_iter().filter(|member| {
            cx.node.image().is_active(*member)
                && current.is_some_and(|state| state.isr.contains(member))
        }) {
            let follower = leader.followers.entry(removed).or_default();
            ensure!(
                end.is_none() || follower.offset != end,
                Isr,
                "leader {} removes broker {removed} from the ISR although it has the whole log",
                cx.id
            );
            if let Some(at) = follower.caught_up_at {
                suspect_unless!(
                    suspicion,
                    cx,
                    cx.may_have_elapsed(at, cx.duration(LAG_MAX)),
                    Isr,
                    "leader {} removes broker {removed} from the ISR although it was caught up {} ms ago",
                    cx.id,
                    cx.ms_since(at)
                );
            }
        }
        Ok(())
    }

    fn sample(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        replica: &Partition,
    ) -> Checked {
        let id = (replica.topic_id, replica.index.0);
        let log = cx
            .node
            .store()
            .view(replica.log)
            .filter(|_| replica.is_open() && !replica.is_truncating());
        let (Some(leader), Some(log)) = (self.leaders.get_mut(&id), log) else {
            return Ok(());
        };
        if let Some(WriteQuorum {
            in_sync,
            min_isr,
            high_watermark,
            log_end,
            ..
        }) = leader.quorum
        {
            let keys = [
                (replica.topic.clone(), Uuid::ZERO, id.1),
                (Str::EMPTY, id.0, id.1),
            ];
            ensure!(
                in_sync >= min_isr
                    || log.end <= log_end
                    || keys.iter().any(|key| self.weak_writes.contains(key)),
                Isr,
                "leader {} appended with acks=all with {in_sync} in-sync replicas and a min ISR of {min_isr}",
                cx.id
            );
            ensure!(
                in_sync >= min_isr || replica.high_watermark() <= high_watermark,
                Isr,
                "leader {} advanced the high watermark with {in_sync} in-sync replicas and a min ISR of {min_isr}",
                cx.id
            );
        }
        // A leader whose own syncs are far behind withholds its newest batches. A follower that has all that it can fetch does not lag,
        // in Kafka either (`ReplicaState.isCaughtUp`).
        let fetchable = match log.acknowledged < log.written {
            true => log.written.min(replica.written()).0,
            false => log.written.0,
        };
        for member in replica
            .assignment()
            .isr
            .iter()
            .filter(|member| member.0 != cx.id)
        {
            let reached = self
                .requested
                .get(&(id, leader.epoch, member.0))
                .copied()
                .unwrap_or(-1);
            let behind = &mut leader.followers.entry(member.0).or_default().behind;
            *behind = behind
                .filter(|(end, _)| reached < *end)
                .or((reached < fetchable).then_some((fetchable, cx.now)));
            if let Some((end, since)) = *behind {
                // The leader checks for lagging followers every half `replica.lag.time.max.ms`.
                let lag = cx.duration(LAG_MAX);
                let shrink = cx
                    .timer(since + lag)
                    .excused_until(self.blocked_at, "a blocked ISR change");
                suspect_if_overdue!(
                    suspicion,
                    cx,
                    shrink.within(lag / 2),
                    Isr,
                    "leader {} keeps broker {member} in the ISR although it has been behind offset {end} for {} ms",
                    cx.id,
                    cx.ms_since(since)
                );
            }
        }
        Ok(())
    }
}

impl WriteQuorum {
    fn check_produce(&self, acks: i16, code: ErrorCode) -> Checked {
        let WriteQuorum {
            in_sync, min_isr, ..
        } = *self;
        let forbidden: &[ErrorCode] = match acks == -1 && in_sync < min_isr {
            true => &[
                ErrorCode::NONE,
                ErrorCode::REQUEST_TIMED_OUT,
                ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            ],
            false => &[
                ErrorCode::NOT_ENOUGH_REPLICAS,
                ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            ],
        };
        ensure!(
            !forbidden.contains(&code),
            Isr,
            "a Produce with acks={acks} returned {code} with {in_sync} in-sync replicas and a min ISR of {min_isr}"
        );
        Ok(())
    }
}

/// An import counts as `acks=all` where it has batches. Without any it only reads the committed
/// end, which needs no minimum ISR.
fn effective_acks(request: &ProduceRequest, name: &Str, id: Uuid, index: i32) -> i16 {
    let mut blocks = request
        .topic_data
        .iter()
        .filter(|topic| topic.name == *name && topic.topic_id == id)
        .flat_map(|topic| &topic.partition_data)
        .filter(|data| data.index == index)
        .filter_map(|data| data.records.as_ref());
    if request.acks == import::ACKS && blocks.any(|block| !block.is_empty()) {
        -1
    } else {
        request.acks
    }
}

/// A full disk can roll back a batch that is neither written nor in a journal round. Another batch
/// then gets its offset and its epoch, so a follower with the first would never notice.
fn check_replicable(cx: Context<'_>, id: PartitionId, epoch: i32, records: &Parts) -> Checked {
    let log = replica(cx, id)
        .filter(|replica| replica.usable(Some(LeaderEpoch(epoch))).is_ok())
        .and_then(|replica| cx.node.store().view(replica.log));
    if let Some(log) = log.filter(|log| log.replicable < log.end)
        && let Some(Ok(last)) = batch::batches(&records.to_bytes()).last()
    {
        ensure!(
            last.header.last_offset() < log.replicable,
            InconsistentOffset,
            "leader {} sends offset {} to a follower, but may still roll back to {}",
            cx.id,
            last.header.last_offset(),
            log.replicable
        );
    }
    Ok(())
}

/// A follower whose last record is of the current epoch has it from this leader. So its offset is not
/// beyond the log end, even if it has synced that record before the leader has.
fn check_out_of_range(
    cx: Context<'_>,
    suspicion: &mut Suspicion,
    id: PartitionId,
    position: &Position,
) {
    let log = replica(cx, id)
        .filter(|replica| replica.usable(Some(LeaderEpoch(position.epoch))).is_ok())
        .and_then(|replica| cx.node.store().view(replica.log));
    if let Some(log) = log.filter(|_| position.last_epoch == position.epoch) {
        suspect_unless!(
            suspicion,
            cx,
            position.offset < log.start.0,
            Protocol,
            "leader {} rejects offset {} of a follower as out of range, although it has sent the record before it",
            cx.id,
            position.offset
        );
    }
}

fn replica(cx: Context<'_>, (topic, index): PartitionId) -> Option<&Partition> {
    cx.node.partitions().find(topic, PartitionIndex(index))
}
