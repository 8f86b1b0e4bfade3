//! Replicated partitions: carries what followers, leaders and the controller tell each other to the rooms that it concerns. Decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Node, note};
use crate::event::Level;
use crate::ids::{LogId, NodeId, Offset, PartitionIndex, Uuid};
use crate::io::{Cx, Wake};
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::partition::Partition;
use crate::partition::eligibility::Eligibility;
use crate::time::Instant;
use crate::wire::alter_partition_request::{BrokerState, PartitionData, TopicData};
use crate::wire::{AlterPartitionRequest, AlterPartitionResponse, ErrorCode};

/// At most so many partitions are looked at, or asked for, at a time.
const PIECE: usize = 1_000;
/// After a controller that did not answer, or did not decide.
const PAUSE: Duration = Duration::from_millis(50);
/// So often a leader looks again at partitions in which replicas are missing.
const AGAIN: Duration = Duration::from_millis(500);

/// When the leaders of this broker look at their followers.
#[derive(Clone, Debug, Default)]
pub(super) struct Watch {
    /// At those who are missing.
    again_at: Instant,
    /// At all of them: somebody may have fallen behind.
    all_at: Instant,
    /// Where the look at all of them goes on.
    next: Option<LogId>,
    /// In-sync sets that the controller was asked for and has not decided on: they may have been taken, so nothing else is asked for before.
    undecided: Option<AlterPartitionRequest>,
    /// Then they are asked for again.
    retry_at: Instant,
}

impl Node {
    /// Goes on copying what other brokers lead, and asks the controller for the in-sync sets that the partitions of this broker should have.
    pub(super) fn replicate(&mut self, cx: &mut Cx) -> bool {
        let Node {
            rooms,
            api,
            followers,
            places,
            ..
        } = self;
        for log in rooms.partitions.take_reassigned() {
            places.note(log);
            let own = rooms.partitions.of_mut(log);
            if let Some(own) = own.filter(|own| own.follows().is_some() && !own.is_truncating())
                && rooms
                    .store
                    .view(log)
                    .is_some_and(|view| view.end > own.high_watermark())
                && cx.mutants.has(Mutant::CutToHighWatermark)
            {
                let to = own.high_watermark();
                own.on_truncation();
                rooms.store.truncate(cx, log, to);
            }
            followers.review(cx, &rooms.partitions, log);
        }
        let (store, partitions) = (&mut rooms.store, &mut rooms.partitions);
        let moved = followers.go_on(cx, store, partitions, &rooms.config, &rooms.image);
        let any = !moved.is_empty();
        for log in moved {
            api.on_high_watermark(rooms, cx, log);
        }
        any | self.keep_in_sync(cx)
            | self.api.review_follower_waits(&mut self.rooms, cx)
            | self.tell_directories(cx)
    }

    /// True if the controller is this node and has written something.
    fn keep_in_sync(&mut self, cx: &mut Cx) -> bool {
        while let Some(answer) = self.life.next_in_sync() {
            self.on_in_sync(cx, answer.0, answer.1.as_ref());
        }
        self.look_at_followers(cx);
        let here = self.rooms.controller.is_active();
        let other = self.rooms.quorum.leader();
        let other = other.filter(|leader| *leader != self.rooms.node);
        if self.life.asks_for_in_sync() || !(here || other.is_some()) {
            return false;
        }
        let undecided = self.watch.undecided.as_ref();
        if undecided.is_some() && self.watch.retry_at > cx.now.mono {
            return false;
        }
        let undecided = self.watch.undecided.take();
        let Some(request) = undecided.or_else(|| self.next_request(cx)) else {
            return false;
        };
        if here {
            if self.rooms.controller.is_busy() {
                self.on_in_sync(cx, request, None);
                return false;
            }
            let outcome = self.rooms.controller.alter_partition(&request, cx.mutants);
            self.rooms.append_metadata(cx, &outcome.records);
            self.on_in_sync(cx, request, Some(&outcome.response));
            return !outcome.records.is_empty();
        }
        if let Some(leader) = other {
            if let Some((host, port)) = self.rooms.quorum.address(leader) {
                self.life.peers().place(cx, leader, host, port);
            }
            self.life.ask_for_in_sync(cx, leader, request);
        }
        false
    }

    /// Marks the partitions whose followers are due for a look.
    fn look_at_followers(&mut self, cx: &Cx) {
        let now = cx.now.mono;
        let partitions = &mut self.rooms.partitions;
        if self.watch.again_at <= now {
            self.watch.again_at = now + AGAIN;
            partitions.look_at_incomplete();
        }
        if self.watch.all_at <= now {
            let from = self.watch.next.unwrap_or(LogId(0));
            self.watch.next = partitions.look_at_followers(from, PIECE);
            if self.watch.next.is_none() {
                self.watch.all_at = now + self.lag() / 2;
            }
        }
    }

    fn lag(&self) -> Duration {
        let ms = self.rooms.config.int("replica.lag.time.max.ms");
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    }

    /// The in-sync sets that should be others.
    fn next_request(&mut self, cx: &mut Cx) -> Option<AlterPartitionRequest> {
        if !self.rooms.partitions.is_restless() {
            return None;
        }
        let (now, lag) = (cx.now.mono, self.lag());
        let rooms = &mut self.rooms;
        let image = &rooms.image;
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for _ in 0..PIECE {
            let Some(log) = rooms.partitions.next_restless() else {
                break;
            };
            let Some(partition) = rooms.partitions.of_mut(log) else {
                continue;
            };
            let brokers = Eligibility::of(image, partition);
            let able = |id, epoch| brokers.may_join(id, epoch);
            let start = rooms.store.view(log).map_or(Offset(0), |view| view.start);
            let Some(isr) = partition.propose(now, lag, start, cx.mutants, able) else {
                continue;
            };
            cx.out
                .mark(match isr.len() < partition.assignment().isr.len() {
                    true => Mark::InSyncShrunk,
                    false => Mark::InSyncGrown,
                });
            let data = asked_for(partition, &isr);
            topics.entry(partition.topic_id).or_default().push(data);
        }
        self.request(topics)
    }

    /// This node decides no more: in-sync sets that it has decided on as the controller may never be committed, so the next one is asked for them.
    pub(super) fn ask_again_for_in_sync(&mut self, cx: &Cx) {
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for partition in self.rooms.partitions.iter() {
            if let Some(isr) = partition.proposed() {
                let data = asked_for(partition, isr);
                topics.entry(partition.topic_id).or_default().push(data);
            }
        }
        if let Some(request) = self.request(topics) {
            self.watch.undecided = Some(request);
            self.watch.retry_at = cx.now.mono + PAUSE;
        }
    }

    fn request(&self, topics: BTreeMap<Uuid, Vec<PartitionData>>) -> Option<AlterPartitionRequest> {
        let rooms = &self.rooms;
        if topics.is_empty() {
            return None;
        }
        let topics = topics.into_iter().map(|(topic_id, partitions)| TopicData {
            topic_id,
            partitions,
            ..Default::default()
        });
        Some(AlterPartitionRequest {
            broker_id: rooms.node.0,
            broker_epoch: rooms.broker_epoch(),
            topics: topics.collect(),
            ..Default::default()
        })
    }

    /// The controller has answered, or has not. An in-sync set that it took comes with the metadata.
    fn on_in_sync(
        &mut self,
        cx: &mut Cx,
        mut request: AlterPartitionRequest,
        answer: Option<&AlterPartitionResponse>,
    ) {
        let answer = answer.filter(|answer| answer.error_code == ErrorCode::NONE);
        // A controller that knows less than this leader does not decide.
        let told = answer.into_iter().flat_map(|answer| &answer.topics);
        let told = told.flat_map(|topic| topic.partitions.iter().map(|own| (topic.topic_id, own)));
        let undecided: BTreeSet<(Uuid, i32)> = told
            .filter(|(_, own)| own.error_code == ErrorCode::NOT_CONTROLLER)
            .map(|(id, own)| (id, own.partition_index))
            .collect();
        let partitions = &self.rooms.partitions;
        for topic in &mut request.topics {
            let id = topic.topic_id;
            topic.partitions.retain(|asked| {
                let index = asked.partition_index;
                let partition = partitions.find(id, PartitionIndex(index));
                (answer.is_none() || undecided.contains(&(id, index)))
                    && partition.is_some_and(|own| {
                        own.leads() && own.assignment().partition_epoch == asked.partition_epoch
                    })
            });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        if !request.topics.is_empty() && !cx.mutants.has(Mutant::DropFailedAlterPartition) {
            request.broker_epoch = self.rooms.broker_epoch();
            self.watch.undecided = Some(request);
            self.watch.retry_at = cx.now.mono + PAUSE;
        }
        for topic in answer.into_iter().flat_map(|answer| &answer.topics) {
            for told in &topic.partitions {
                let code = told.error_code;
                let index = PartitionIndex(told.partition_index);
                let rooms = &mut self.rooms;
                let Some(partition) = rooms.partitions.find_mut(topic.topic_id, index) else {
                    continue;
                };
                // Any other answer can be to a request that came twice, of which the first was taken: the metadata tells.
                let is_other = code != ErrorCode::NONE && code != ErrorCode::INVALID_UPDATE_VERSION;
                if code == ErrorCode::INELIGIBLE_REPLICA
                    || is_other && cx.mutants.has(Mutant::SettleAtAnyRefusal)
                {
                    let message = format!(
                        "the controller rejected the ISR change for {}-{index}: {code:?}",
                        partition.topic
                    );
                    note(cx, Level::Info, message);
                    let (log, known) = (partition.log, partition.high_watermark());
                    partition.on_refused();
                    if partition.high_watermark() > known {
                        self.api.on_high_watermark(rooms, cx, log);
                    }
                }
            }
        }
    }

    /// When this broker is to look at its followers or its leaders.
    pub(super) fn replication_wakeup(&self) -> Option<(Instant, Wake)> {
        let partitions = &self.rooms.partitions;
        let again = partitions.is_incomplete().then_some(self.watch.again_at);
        let all = partitions.has_followers().then_some(self.watch.all_at);
        let asks = self.knows_controller() && !self.life.asks_for_in_sync();
        let retry = self.watch.undecided.as_ref().filter(|_| asks);
        let retry = retry.map(|_| self.watch.retry_at);
        let own = [again, all, retry, self.next_telling()]
            .into_iter()
            .flatten()
            .min();
        let own = own.map(|at| (at, Wake::Replicas));
        own.into_iter().chain(self.followers.next_wakeup()).min()
    }
}

fn asked_for(partition: &Partition, isr: &[(NodeId, i64)]) -> PartitionData {
    let assignment = partition.assignment();
    let members = isr.iter().map(|(id, epoch)| BrokerState {
        broker_id: id.0,
        broker_epoch: *epoch,
        ..Default::default()
    });
    PartitionData {
        partition_index: partition.index.0,
        leader_epoch: assignment.leader_epoch.0,
        new_isr_with_epochs: members.collect(),
        partition_epoch: assignment.partition_epoch,
        ..Default::default()
    }
}
