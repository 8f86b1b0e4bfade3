//! A group consumer: it finds its coordinator, gets an assignment, reads the partitions and commits offsets.
//!
//! Owns the member's state and decides its next request. Like a real consumer, it reads a partition only while it owns it, and resumes at the
//! group's committed offset. [`classic`] (JoinGroup) and [`consumer_protocol`] (KIP-848) get the assignment; [`consume`] fetches and commits.

pub mod assignor;
mod classic;
mod consume;
mod consumer_protocol;
pub mod fuzzer;
mod metadata;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_sim_base::Invariant;
use trialog_sim_base::Subject;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{Bounds, GroupNo, TopicNo, TopicPartition};
use trialog_sim_base::names::group_name;
use trialog_sim_base::net::ToClient;
use trialog_sim_check::{Checker, CommitNo, Member};
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ErrorCode, Str};

use crate::lookup::Leaders;
use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx, Line};

use assignor::Strategy;
use consume::Position;

/// A member's rebalance protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// JoinGroup and SyncGroup, with these strategies in order of preference.
    Classic(Vec<Strategy>),
    /// ConsumerGroupHeartbeat. KIP-848.
    Consumer,
}

/// The behaviour of a member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its group.
    pub group: GroupNo,
    /// The subscribed topics.
    pub topics: Vec<TopicNo>,
    /// The protocols that it uses; each restart switches to the next one.
    pub protocols: Vec<Protocol>,
    /// `group.instance.id`, for static membership. KIP-345.
    pub instance: Option<String>,
    /// `session.timeout.ms`, or the broker's value where the broker sets it.
    pub session_timeout_ms: i32,
    /// `max.poll.interval.ms`: the time that it has to revoke partitions.
    pub rebalance_timeout_ms: i32,
    /// `heartbeat.interval.ms`, in nanoseconds.
    pub heartbeat_interval: u64,
    /// Nanoseconds between two polls.
    pub poll_interval: u64,
    /// `auto.commit.interval.ms`, in nanoseconds.
    pub commit_interval: u64,
    /// Whether it commits its positions before it revokes partitions.
    pub commits_last: bool,
    /// `metadata.max.age.ms`, in nanoseconds.
    pub metadata_age: u64,
    /// Typical nanoseconds before it leaves the group or crashes, to return later; 0 for never.
    pub stay: u64,
}

/// A request sent on a closed connection may still arrive for this many nanoseconds.
const LATE_ARRIVAL_MAX: u64 = 60 * SECOND;

/// A request in flight, and the time at which it was sent.
#[derive(Clone, Debug)]
struct SentRequest {
    at: u64,
    kind: RequestKind,
}

#[derive(Clone, Debug)]
enum RequestKind {
    Metadata,
    Coordinator,
    Join,
    Sync,
    Heartbeat,
    /// KIP-848.
    ConsumerHeartbeat,
    Leave,
    Committed,
    Earliest(Vec<(TopicPartition, Bounds)>),
    Commit(Vec<(TopicPartition, i64, CommitNo)>),
    Fetch(Vec<(TopicPartition, i64, Bounds)>),
}

/// The member's progress through a rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// It must join.
    Outside,
    /// It must send SyncGroup, with these assignments if it is the leader.
    Joined(BTreeMap<Str, Vec<TopicPartition>>),
    /// It has its assignment.
    Stable,
}

/// A member of a group.
#[derive(Clone, Debug)]
pub struct GroupConsumer {
    settings: Settings,
    number: u32,
    /// How many times its process has started.
    incarnation: usize,
    /// How many times it has become a new member.
    membership: u32,
    /// When its previous membership ended.
    membership_since: u64,
    /// The connection to its coordinator.
    session: Session<SentRequest>,
    /// The connection for fetching, which rotates among the leaders of its partitions.
    reader: Session<SentRequest>,
    /// The id and partition count of each subscribed topic, from the last Metadata response.
    topics: BTreeMap<TopicNo, (Uuid, i32)>,
    leaders: Leaders,
    /// Whether `coordinator` is current.
    has_coordinator: bool,
    /// The coordinator's node id, and how many of that node's processes had ended when the member last connected to it.
    coordinator: i32,
    coordinator_ended: u64,
    /// Whether `reader` has just moved to a node, and must read there before it moves again.
    has_moved_reader: bool,
    /// Whether the coordinator has accepted a request other than a heartbeat. While it loads it accepts every heartbeat, as in Apache Kafka.
    has_loaded: bool,
    member_id: Str,
    /// The generation or the member epoch.
    epoch: i32,
    phase: Phase,
    strategy: Option<Strategy>,
    is_leader: bool,
    /// The topic metadata of the last assignment that it computed as the leader.
    assigned_topics: BTreeMap<TopicNo, (Uuid, i32)>,
    /// Whether it must commit before it revokes partitions.
    commit_first: bool,
    owned: BTreeMap<TopicPartition, Position>,
    /// KIP-848: the partitions that it must revoke.
    revoking: Vec<TopicPartition>,
    /// KIP-848: the send times of the last successful heartbeat and of the one before it. Since the earlier one, a lost response may have
    /// started a revocation.
    last_acked_heartbeat_at: u64,
    revocation_from: u64,
    /// KIP-848: whether its owned partitions have changed since it last reported them.
    changed: bool,
    /// KIP-848: whether the next heartbeat must have all fields.
    needs_full_heartbeat: bool,
    busy: bool,
    /// Whether `reader` has a request in flight.
    reading: bool,
    not_before: u64,
    next_metadata_at: u64,
    next_heartbeat: u64,
    next_poll: u64,
    /// Consecutive fetches without records.
    empty_polls: u64,
    /// The earliest time of the next offset reset, so that an offline partition does not keep it from reading the others.
    next_reset: u64,
    next_commit: u64,
    leaves_at: u64,
    /// Its process does not run until then.
    away_until: u64,
    /// Whether a request to join as a new member is in flight.
    joining: bool,
    /// The send time of the first JoinGroup that has had no response.
    first_join_at: Option<u64>,
    /// Its generation began after this time.
    joined_from: u64,
    /// Until this time, an abandoned join may still arrive.
    late_join_until: u64,
    stopped: bool,
    error: Option<ErrorCode>,
}

impl GroupConsumer {
    /// A member that joins at once.
    #[must_use]
    pub fn new(settings: Settings, profile: Profile, number: u32) -> GroupConsumer {
        GroupConsumer {
            number,
            incarnation: 0,
            membership: 0,
            membership_since: 0,
            session: Session::new(profile),
            reader: Session::on(Line::Second, profile),
            topics: BTreeMap::new(),
            leaders: Leaders::default(),
            has_coordinator: false,
            coordinator: -1,
            coordinator_ended: 0,
            has_moved_reader: false,
            has_loaded: false,
            member_id: Str::EMPTY,
            epoch: -1,
            phase: Phase::Outside,
            strategy: None,
            is_leader: false,
            assigned_topics: BTreeMap::new(),
            commit_first: false,
            owned: BTreeMap::new(),
            revoking: Vec::new(),
            last_acked_heartbeat_at: 0,
            revocation_from: u64::MAX,
            changed: false,
            needs_full_heartbeat: true,
            busy: false,
            reading: false,
            not_before: 0,
            next_metadata_at: 0,
            next_heartbeat: 0,
            next_poll: 0,
            empty_polls: 0,
            next_reset: 0,
            next_commit: 0,
            leaves_at: match settings.stay {
                0 => u64::MAX,
                stay => stay,
            },
            away_until: 0,
            joining: false,
            first_join_at: None,
            joined_from: 0,
            late_join_until: 0,
            settings,
            stopped: false,
            error: None,
        }
    }

    fn member(&self, cx: &Cx<'_>) -> Member {
        Member {
            group: self.settings.group,
            client: cx.me,
            incarnation: self.membership,
            since: self.membership_since,
        }
    }

    fn group_id(&self) -> Str {
        group_name(self.settings.group).into()
    }

    fn instance(&self) -> Option<Str> {
        self.settings.instance.clone().map(Str::from)
    }

    fn protocol(&self) -> &Protocol {
        &self.settings.protocols[self.incarnation % self.settings.protocols.len()]
    }

    /// The time until which the coordinator must keep this member, given that it accepted a request sent at `sent_at`. Allows for clock drift.
    fn member_until(&self, cx: &Cx<'_>, sent_at: u64) -> u64 {
        if !cx
            .checker
            .coordinates(self.settings.group, self.session.node())
        {
            return 0;
        }
        let with_margin = |ms: i32| u64::try_from(ms).unwrap_or(0) * MILLISECOND / 100 * 99;
        let session = sent_at + with_margin(self.settings.session_timeout_ms);
        let rebalance_from = match self.protocol() {
            Protocol::Classic(_) => sent_at,
            Protocol::Consumer => self.revocation_from.min(sent_at),
        };
        session.min(rebalance_from + with_margin(self.settings.rebalance_timeout_ms))
    }

    /// Crashes the member's process permanently.
    pub fn die(&mut self, cx: &mut Cx<'_>) {
        self.restart(cx);
        self.away_until = u64::MAX;
    }

    fn disconnect(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        self.reader.restart(cx);
        (self.busy, self.reading) = (false, false);
        self.has_coordinator = false;
    }

    /// The response to a join in flight will never be read, but the request may still arrive.
    fn abandon_join(&mut self, now: u64) {
        if std::mem::take(&mut self.joining) {
            self.late_join_until = now + LATE_ARRIVAL_MAX;
        }
    }

    /// Leaves the group, or crashes and restarts (at once, or possibly after its session has expired), or pauses for longer than its session
    /// timeout. A static member sends a leave request only in the consumer protocol (KIP-848).
    fn depart(&mut self, cx: &mut Cx<'_>) -> bool {
        let stay = self.settings.stay;
        self.leaves_at = cx.now + stay / 2 + cx.below(stay, 1);
        let session = u64::try_from(self.settings.session_timeout_ms).unwrap_or(0) * MILLISECOND;
        let how = cx.below(6, 2);
        let sends_leave =
            self.settings.instance.is_none() || *self.protocol() == Protocol::Consumer;
        match how {
            0 | 1 if sends_leave => return self.leave(cx),
            4 | 5 => {
                self.disconnect(cx);
                self.away_until = cx.now + session + cx.below(2 * session, 3);
                // It resumes unaware of the pause, and first commits its old positions.
                self.commit_first = true;
                for position in self.owned.values_mut() {
                    position.forget_committed();
                }
                return false;
            }
            _ => self.restart(cx),
        }
        if how == 3 {
            self.away_until = cx.now + cx.below(2 * session, 3);
        }
        false
    }

    /// Ends the membership. In the consumer protocol the client generates its member id, and keeps it until its process ends.
    fn forget_member(&mut self, now: u64) {
        if *self.protocol() != Protocol::Consumer {
            self.member_id = Str::EMPTY;
        }
        self.membership += 1;
        self.membership_since = now;
        self.first_join_at = None;
        self.epoch = -1;
        self.phase = Phase::Outside;
        self.is_leader = false;
        self.commit_first = false;
        self.needs_full_heartbeat = true;
    }

    fn lose_all(&mut self, cx: &mut Cx<'_>) {
        let all = std::mem::take(&mut self.owned);
        self.revoking.clear();
        cx.checker.revoked(self.member(cx), all.into_keys());
    }

    /// Takes a new assignment. Added partitions have no position until their committed offsets are fetched.
    fn on_assignment(
        &mut self,
        cx: &mut Cx<'_>,
        sent_at: u64,
        partitions: BTreeSet<TopicPartition>,
    ) {
        let (member, until) = (self.member(cx), self.member_until(cx, sent_at));
        cx.checker.assigned(member, self.epoch, &partitions, until);
        for tp in partitions {
            self.owned.entry(tp).or_default();
        }
    }

    /// Whether it may fetch now.
    fn can_read(&self) -> bool {
        let is_free = self.reader.is_up() && !self.reading;
        let has_offsets = !self.owned.is_empty() && !self.needs_committed_offsets();
        is_free && has_offsets && self.phase == Phase::Stable && !self.commit_first
    }

    /// Sends the next request, if one is due.
    fn send_next(&mut self, cx: &mut Cx<'_>) -> bool {
        if self.next_metadata_at <= cx.now {
            return self.request_metadata(cx);
        }
        if !self.has_coordinator {
            return self.find_coordinator(cx);
        }
        if cx.nodes > 1 && self.session.connect_to(cx, self.coordinator) {
            return false;
        }
        if self.commit_first {
            self.commit_first = false;
            if self.commit(cx) {
                return true;
            }
        }
        if self.leaves_at <= cx.now && self.phase == Phase::Stable {
            return self.depart(cx);
        }
        let has_sent = match self.protocol() {
            Protocol::Classic(_) => self.send_classic(cx),
            Protocol::Consumer => self.send_consumer_heartbeat(cx),
        };
        has_sent || (self.phase == Phase::Stable && self.commit_or_fetch_offsets(cx))
    }

    /// Has connected to a chosen node. If that is the coordinator, it may have restarted meanwhile.
    fn on_connected(&mut self, cx: &Cx<'_>) {
        if self.session.node() == Some(self.coordinator) {
            let ended = cx.checker.ended(self.coordinator);
            self.has_loaded &= ended == self.coordinator_ended;
            self.coordinator_ended = ended;
        }
    }

    fn request<R: trialog_wire::wire::Request>(
        &mut self,
        cx: &mut Cx<'_>,
        body: &R,
        kind: RequestKind,
    ) -> bool {
        let sent = SentRequest { at: cx.now, kind };
        self.session.request(cx, body, sent)
    }

    fn request_to_read<R: trialog_wire::wire::Request>(
        &mut self,
        cx: &mut Cx<'_>,
        body: &R,
        kind: RequestKind,
    ) -> bool {
        let sent = SentRequest { at: cx.now, kind };
        self.reader.request(cx, body, sent)
    }

    fn on_response(&mut self, cx: &mut Cx<'_>, sent: SentRequest, version: i16, frame: Bytes) {
        match sent.kind {
            RequestKind::Metadata => self.on_metadata(cx, version, frame),
            RequestKind::Coordinator => self.on_coordinator(cx, version, frame),
            RequestKind::Join => self.on_join(cx, version, frame),
            RequestKind::Sync => self.on_sync(cx, version, frame),
            RequestKind::Heartbeat => self.on_heartbeat(cx, sent.at, version, frame),
            RequestKind::ConsumerHeartbeat => {
                self.on_consumer_heartbeat(cx, sent.at, version, frame)
            }
            RequestKind::Leave => {}
            RequestKind::Committed => self.on_committed(cx, sent.at, version, frame),
            RequestKind::Earliest(partitions) => self.on_earliest(cx, &partitions, version, frame),
            RequestKind::Commit(commits) => self.on_commit(cx, &commits, version, frame),
            RequestKind::Fetch(partitions) => self.on_fetch(cx, &partitions, version, frame),
        }
    }

    /// Rejoins the group with the same member id.
    fn rejoin(&mut self) {
        self.phase = Phase::Outside;
        self.commit_first = self.settings.commits_last;
    }

    /// Handles an error code as a real client does.
    fn on_error(&mut self, cx: &mut Cx<'_>, error: ErrorCode) {
        self.error = Some(error);
        match error {
            ErrorCode::REBALANCE_IN_PROGRESS => self.rejoin(),
            // After a coordinator failure, a member that had not finished joining is unknown. A deposed coordinator knows only old member ids.
            ErrorCode::FENCED_INSTANCE_ID
                if self.late_join_until < cx.now
                    && self.phase == Phase::Stable
                    && cx
                        .checker
                        .coordinates(self.settings.group, self.session.node()) =>
            {
                if cx
                    .checker
                    .is_membership_void(self.settings.group, self.membership_since)
                {
                    return cx.checker.exempt(Exemption::Rollback);
                }
                let message = format!(
                    "{} was fenced, although no other member has its id",
                    self.name()
                );
                let subject = Subject::Group(self.settings.group, None);
                cx.checker
                    .violate_of(subject, Invariant::GroupFenced, message);
            }
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::FENCED_INSTANCE_ID
            | ErrorCode::GROUP_ID_NOT_FOUND => {
                self.lose_all(cx);
                self.forget_member(cx.now);
            }
            ErrorCode::ILLEGAL_GENERATION => {
                self.lose_all(cx);
                self.phase = Phase::Outside;
            }
            // The next heartbeat returns the new epoch.
            ErrorCode::STALE_MEMBER_EPOCH => self.next_heartbeat = cx.now,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::UNRELEASED_INSTANCE_ID
            | ErrorCode::GROUP_MAX_SIZE_REACHED => {
                self.not_before = cx.now + 200 * MILLISECOND;
            }
            ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => {
                self.has_coordinator = false;
                self.not_before = cx.now + 100 * MILLISECOND;
            }
            error if error.is_retriable() => {
                self.next_metadata_at = cx.now + 100 * MILLISECOND;
                self.not_before = cx.now + 100 * MILLISECOND;
            }
            error => {
                let message = format!("{} received the unexpected error {error}", self.name());
                cx.violate(Invariant::Protocol, message);
            }
        }
    }
}

impl Client for GroupConsumer {
    fn name(&self) -> String {
        format!("member m{} of group {}", self.number, self.settings.group)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        if self.away_until > cx.now {
            return;
        }
        for session_event in self.reader.on_event(cx, event.clone()) {
            match session_event {
                SessionEvent::Up => {}
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    self.reading = false;
                    self.on_response(cx, tag, version, frame);
                }
                SessionEvent::Lost(_) => (self.reading, self.has_moved_reader) = (false, false),
            }
        }
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                // It chose this node deliberately, so the coordinator need not be looked up again.
                SessionEvent::Up if self.session.node().is_some() => self.on_connected(cx),
                SessionEvent::Up => self.has_coordinator = false,
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    self.busy = false;
                    self.on_response(cx, tag, version, frame);
                }
                SessionEvent::Lost(_) => {
                    self.busy = false;
                    self.needs_full_heartbeat = true;
                    self.abandon_join(cx.now);
                }
            }
        }
        if self.session.is_up() && !self.busy && self.not_before <= cx.now {
            self.busy = self.send_next(cx);
        }
        if self.can_read() && self.next_poll <= cx.now && self.not_before <= cx.now {
            self.reading = self.read(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        let wake = self.session.next_wake().min(self.reader.next_wake());
        let mut due = u64::MAX;
        if self.session.is_up() && !self.busy {
            due = match self.phase {
                Phase::Stable if self.has_coordinator => self.next_metadata_at.min(self.leaves_at),
                Phase::Stable | Phase::Outside | Phase::Joined(_) => 0,
            };
            due = due.min(self.next_heartbeat).min(self.next_commit_due());
            if self.needs_committed_offsets() {
                due = due.min(self.next_poll);
            }
        }
        if self.can_read() {
            due = due.min(self.next_poll);
        }
        wake.min(due.max(self.not_before)).max(self.away_until)
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.disconnect(cx);
        self.abandon_join(cx.now);
        self.lose_all(cx);
        self.forget_member(cx.now);
        self.member_id = Str::EMPTY;
        self.incarnation += 1;
        self.topics.clear();
        self.next_metadata_at = 0;
    }

    fn wind_down(&mut self, now: u64) {
        self.stopped = true;
        self.leaves_at = u64::MAX;
        self.away_until = self.away_until.min(now);
        self.next_metadata_at = now;
        self.settings.metadata_age = 10 * SECOND;
        // Poll fast enough to catch up.
        self.settings.poll_interval = self.settings.poll_interval.min(20 * MILLISECOND);
        for position in self.owned.values_mut() {
            position.has_response = false;
        }
    }

    /// Whether it is stable, has read and committed all committed records of its partitions, and its group has assigned every partition.
    fn is_done(&self, checker: &Checker) -> bool {
        let settled = |(tp, position): (&TopicPartition, &Position)| {
            checker.may_be_unavailable(*tp)
                || (position.has_response
                    && position.is_committed_to(checker.partitions.committed_end(*tp)))
        };
        if self.away_until == u64::MAX {
            return true;
        }
        self.stopped
            && self.phase == Phase::Stable
            && self.owned.iter().all(settled)
            && checker.is_fully_assigned(self.settings.group, &self.settings.topics)
    }

    fn describe_wait(&self) -> String {
        let (group, epoch) = (self.group_id(), self.epoch);
        let mut parts = vec![match self.phase {
            Phase::Outside => format!("has yet to join {group}"),
            Phase::Joined(_) => format!("awaits its assignment in generation {epoch} of {group}"),
            Phase::Stable => format!("is in generation {epoch} of {group}"),
        }];
        if !self.session.is_up() {
            parts.push("is disconnected".to_owned());
        }
        parts.extend(
            self.owned
                .iter()
                .map(|(tp, position)| position.describe(*tp)),
        );
        parts.extend(self.error.map(|error| format!("last failed with {error}")));
        parts.join("; ")
    }
}
