//! A consumer that subscribes: it finds its group's coordinator, is given partitions, reads them, and commits how far it is.
//!
//! Owns the member: which request comes next, and what it has. It is as careful as real ones: it reads a partition only while it is
//! its own, and goes on where the group has committed to be. How it is given partitions stands in [`classic`] (JoinGroup) and
//! [`modern`] (KIP-848), what it does with them in [`work`].

pub mod assignor;
mod classic;
pub mod fuzzer;
mod lookup;
mod modern;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::wire::{ErrorCode, Str};

use super::leaders::Leaders;
use super::session::{Happened, Profile, Session};
use super::{Cx, Line, MILLISECOND, SECOND, group_name};
use crate::check::{Bounds, Checker, CommitNo, GroupNo, Invariant, Member, TopicNo, Tp};
use crate::net::ToClient;

use assignor::Strategy;
use work::Position;

/// How a member is given partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// JoinGroup and SyncGroup, with these strategies, the best first.
    Classic(Vec<Strategy>),
    /// ConsumerGroupHeartbeat. KIP-848.
    Modern,
}

/// What kind of member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its group.
    pub group: GroupNo,
    /// What it reads.
    pub topics: Vec<TopicNo>,
    /// What it speaks; a process that starts anew speaks the next one.
    pub protocols: Vec<Protocol>,
    /// `group.instance.id`: it comes back as who it was. KIP-345.
    pub instance: Option<String>,
    /// `session.timeout.ms`; what the broker has, if it decides.
    pub session_timeout_ms: i32,
    /// `max.poll.interval.ms`: it has so long to give up partitions.
    pub rebalance_timeout_ms: i32,
    /// `heartbeat.interval.ms`, in nanoseconds.
    pub heartbeat_interval: u64,
    /// Nanoseconds between two polls.
    pub poll_interval: u64,
    /// `auto.commit.interval.ms`, in nanoseconds.
    pub commit_interval: u64,
    /// It commits what it has read before it gives partitions up.
    pub commits_last: bool,
    /// `metadata.max.age.ms`, in nanoseconds.
    pub metadata_age: u64,
    /// Typical nanoseconds before it leaves the group or its process ends, to come back later; 0: it stays.
    pub stay: u64,
}

/// What was sent on a connection that is gone may still arrive for so many nanoseconds.
const STRAYS: u64 = 60 * SECOND;

/// A request that waits for its answer, and when it left.
#[derive(Clone, Debug)]
struct Asked {
    at: u64,
    what: What,
}

#[derive(Clone, Debug)]
enum What {
    Metadata,
    Coordinator,
    Join,
    Sync,
    Heartbeat,
    /// KIP-848.
    Modern,
    Leave,
    Committed,
    Earliest(Vec<(Tp, Bounds)>),
    Commit(Vec<(Tp, i64, CommitNo)>),
    Fetch(Vec<(Tp, i64, Bounds)>),
}

/// Where it stands between two generations.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// It must join.
    Outside,
    /// It must ask for its share, and brings what it decided as the leader.
    Joined(BTreeMap<Str, Vec<Tp>>),
    /// It has its share.
    Stable,
}

/// A member of a group.
#[derive(Clone, Debug)]
pub struct GroupConsumer {
    settings: Settings,
    number: u32,
    /// How many times its process has started.
    life: usize,
    /// How many times it has become a new member.
    membership: u32,
    /// To its coordinator.
    session: Session<Asked>,
    /// To the nodes that lead its partitions, in turn.
    reader: Session<Asked>,
    /// The id and the partitions of its topics, as it knows them.
    topics: BTreeMap<TopicNo, (Uuid, i32)>,
    leaders: Leaders,
    /// It knows where its coordinator is.
    found: bool,
    /// The node of its coordinator, and how many of its processes had ended when the member was there last.
    coordinator: i32,
    coordinator_ended: u64,
    /// The reader has gone to a node to read there.
    reads_here: bool,
    /// That coordinator has answered more than a heartbeat: while it loads its state, it says yes to every heartbeat, as Apache Kafka does.
    has_loaded: bool,
    member_id: Str,
    /// The generation or the member epoch.
    epoch: i32,
    phase: Phase,
    strategy: Option<Strategy>,
    is_leader: bool,
    /// The topics and partitions that it shared out last, as the leader.
    shared_out: BTreeMap<TopicNo, (Uuid, i32)>,
    /// What it commits first, before it gives partitions up.
    commit_first: bool,
    owned: BTreeMap<Tp, Position>,
    /// KIP-848: what it is to give up.
    revoking: Vec<Tp>,
    /// KIP-848: when it asked for the last answer that it heard, and for the one before: since then it may have been called to give something
    /// up, in an answer that never arrived.
    heard_at: u64,
    called_from: u64,
    /// KIP-848: it has other partitions than the coordinator knows.
    changed: bool,
    /// KIP-848: the next heartbeat says everything.
    tells_all: bool,
    busy: bool,
    /// The reader waits for an answer.
    reading: bool,
    not_before: u64,
    ask_metadata_at: u64,
    next_heartbeat: u64,
    next_poll: u64,
    /// Fetches since the last one that brought records.
    empty_polls: u64,
    /// When it asks next where partitions begin: one that is out of service must not keep it from reading the others.
    next_reset: u64,
    next_commit: u64,
    leaves_at: u64,
    /// Its process does not run until then.
    away_until: u64,
    /// A JoinGroup that makes it a new member was sent, and not answered.
    joining: bool,
    /// When it sent the first JoinGroup that was not answered.
    join_asked: Option<u64>,
    /// Its generation has begun after this time.
    joined_from: u64,
    /// One that was never answered may still arrive until then.
    strays_until: u64,
    stopped: bool,
    error: Option<ErrorCode>,
}

impl GroupConsumer {
    /// A member that joins at once.
    #[must_use]
    pub fn new(settings: Settings, profile: Profile, number: u32) -> GroupConsumer {
        GroupConsumer {
            number,
            life: 0,
            membership: 0,
            session: Session::new(profile),
            reader: Session::on(Line::Second, profile),
            topics: BTreeMap::new(),
            leaders: Leaders::default(),
            found: false,
            coordinator: -1,
            coordinator_ended: 0,
            reads_here: false,
            has_loaded: false,
            member_id: Str::EMPTY,
            epoch: -1,
            phase: Phase::Outside,
            strategy: None,
            is_leader: false,
            shared_out: BTreeMap::new(),
            commit_first: false,
            owned: BTreeMap::new(),
            revoking: Vec::new(),
            heard_at: 0,
            called_from: u64::MAX,
            changed: false,
            tells_all: true,
            busy: false,
            reading: false,
            not_before: 0,
            ask_metadata_at: 0,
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
            join_asked: None,
            joined_from: 0,
            strays_until: 0,
            settings,
            stopped: false,
            error: None,
        }
    }

    pub(super) fn name(&self) -> String {
        format!("member m{} of group {}", self.number, self.settings.group)
    }

    pub(super) fn waits_for(&self) -> String {
        format!(
            "connected: {}, {:?} in generation {}, last error: {:?}, has {:?}",
            self.session.is_up(),
            self.phase,
            self.epoch,
            self.error,
            self.owned
        )
    }

    fn member(&self, cx: &Cx<'_>) -> Member {
        Member {
            group: self.settings.group,
            who: cx.me,
            life: self.membership,
        }
    }

    fn group_id(&self) -> Str {
        group_name(self.settings.group).into()
    }

    fn instance(&self) -> Option<Str> {
        self.settings.instance.clone().map(Str::from)
    }

    fn protocol(&self) -> &Protocol {
        &self.settings.protocols[self.life % self.settings.protocols.len()]
    }

    /// The coordinator has answered what was asked at `asked`: it will wait for this member until then, whatever its clock.
    fn lives_until(&self, cx: &Cx<'_>, asked: u64) -> u64 {
        if !cx
            .checker
            .coordinates(self.settings.group, self.session.node())
        {
            return 0;
        }
        let sure = |ms: i32| u64::try_from(ms).unwrap_or(0) * MILLISECOND / 100 * 99;
        let session = asked + sure(self.settings.session_timeout_ms);
        let called_from = match self.protocol() {
            Protocol::Classic(_) => asked,
            Protocol::Modern => self.called_from.min(asked),
        };
        session.min(called_from + sure(self.settings.rebalance_timeout_ms))
    }

    pub(super) fn wind_down(&mut self, now: u64) {
        self.stopped = true;
        self.leaves_at = u64::MAX;
        self.away_until = self.away_until.min(now);
        self.ask_metadata_at = now;
        self.settings.metadata_age = 10 * SECOND;
        // It reads on while there is more.
        self.settings.poll_interval = self.settings.poll_interval.min(20 * MILLISECOND);
        for position in self.owned.values_mut() {
            position.heard = false;
        }
    }

    /// It has its share, has read and committed all that was promised of it, and its group has left nothing out.
    pub(super) fn rests(&self, checker: &Checker) -> bool {
        let settled = |(tp, own): (&Tp, &Position)| {
            checker.is_rotten(*tp) || (own.heard && own.is_committed_to(checker.promised_end(*tp)))
        };
        if self.away_until == u64::MAX {
            return true;
        }
        self.stopped
            && self.phase == Phase::Stable
            && self.owned.iter().all(settled)
            && checker.group_is_whole(self.settings.group, &self.settings.topics)
    }

    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        self.disconnect(cx);
        self.stray(cx.now);
        self.lose_all(cx);
        self.forget_member();
        self.member_id = Str::EMPTY;
        self.life += 1;
        self.topics.clear();
        self.ask_metadata_at = 0;
    }

    /// Its process ends without a word, and never starts again.
    pub(crate) fn die(&mut self, cx: &mut Cx<'_>) {
        self.restart(cx);
        self.away_until = u64::MAX;
    }

    fn disconnect(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        self.reader.restart(cx);
        (self.busy, self.reading) = (false, false);
        self.found = false;
    }

    /// Nobody will read the answer to what is on its way.
    fn stray(&mut self, now: u64) {
        if std::mem::take(&mut self.joining) {
            self.strays_until = now + STRAYS;
        }
    }

    /// Leaves the group, or ends without a word and comes back at once or when nobody waits for it any more, or is halted for longer than
    /// anybody waits. Static members never say that they leave, but to the coordinator of KIP-848.
    fn depart(&mut self, cx: &mut Cx<'_>) -> bool {
        let stay = self.settings.stay;
        self.leaves_at = cx.now + stay / 2 + cx.below(stay, 1);
        let session = u64::try_from(self.settings.session_timeout_ms).unwrap_or(0) * MILLISECOND;
        let how = cx.below(6, 2);
        let says = self.settings.instance.is_none() || *self.protocol() == Protocol::Modern;
        match how {
            0 | 1 if says => return self.leave(cx),
            4 | 5 => {
                self.disconnect(cx);
                self.away_until = cx.now + session + cx.below(2 * session, 3);
                // It goes on as if nothing had happened: first it commits where it was.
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

    /// It is nobody in the group any more. Who made its own id keeps that for as long as its process lives.
    fn forget_member(&mut self) {
        if *self.protocol() != Protocol::Modern {
            self.member_id = Str::EMPTY;
        }
        self.membership += 1;
        self.join_asked = None;
        self.epoch = -1;
        self.phase = Phase::Outside;
        self.is_leader = false;
        self.commit_first = false;
        self.tells_all = true;
    }

    fn lose_all(&mut self, cx: &mut Cx<'_>) {
        let all = std::mem::take(&mut self.owned);
        self.revoking.clear();
        cx.checker.gives_up(self.member(cx), all.into_keys());
    }

    /// It is told which partitions it has: what is new to it waits to be placed.
    fn owns(&mut self, cx: &mut Cx<'_>, asked: u64, partitions: BTreeSet<Tp>) {
        let (member, until) = (self.member(cx), self.lives_until(cx, asked));
        cx.checker.assigned(member, self.epoch, &partitions, until);
        for tp in partitions {
            self.owned.entry(tp).or_default();
        }
    }

    pub(super) fn next_wake(&self) -> u64 {
        let wake = self.session.next_wake().min(self.reader.next_wake());
        let mut due = u64::MAX;
        if self.session.is_up() && !self.busy {
            due = match self.phase {
                Phase::Stable if self.found => self.ask_metadata_at.min(self.leaves_at),
                Phase::Stable | Phase::Outside | Phase::Joined(_) => 0,
            };
            due = due.min(self.next_heartbeat).min(self.next_commit_due());
            if self.is_unplaced() {
                due = due.min(self.next_poll);
            }
        }
        if self.can_read() {
            due = due.min(self.next_poll);
        }
        wake.min(due.max(self.not_before)).max(self.away_until)
    }

    /// May it ask for records now?
    fn can_read(&self) -> bool {
        let is_free = self.reader.is_up() && !self.reading;
        let has_places = !self.owned.is_empty() && !self.is_unplaced();
        is_free && has_places && self.phase == Phase::Stable && !self.commit_first
    }

    pub(super) fn happens(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        if self.away_until > cx.now {
            return;
        }
        for happened in self.reader.happens(cx, event.clone()) {
            match happened {
                Happened::Up => {}
                Happened::Answer {
                    tag,
                    version,
                    frame,
                } => {
                    self.reading = false;
                    self.answered(cx, tag, version, frame);
                }
                Happened::Lost(_) => (self.reading, self.reads_here) = (false, false),
            }
        }
        for happened in self.session.happens(cx, event) {
            match happened {
                // At the node that it went to it goes on with what it wanted there.
                Happened::Up if self.session.node().is_some() => self.arrives(cx),
                Happened::Up => self.found = false,
                Happened::Answer {
                    tag,
                    version,
                    frame,
                } => {
                    self.busy = false;
                    self.answered(cx, tag, version, frame);
                }
                Happened::Lost(_) => {
                    self.busy = false;
                    self.tells_all = true;
                    self.stray(cx.now);
                }
            }
        }
        if self.session.is_up() && !self.busy && self.not_before <= cx.now {
            self.busy = self.ask(cx);
        }
        if self.can_read() && self.next_poll <= cx.now && self.not_before <= cx.now {
            self.reading = self.read(cx);
        }
    }

    /// Sends the next request, if one is due.
    fn ask(&mut self, cx: &mut Cx<'_>) -> bool {
        if self.ask_metadata_at <= cx.now {
            return self.ask_metadata(cx);
        }
        if !self.found {
            return self.find_coordinator(cx);
        }
        if cx.nodes > 1 && self.session.go_to(cx, self.coordinator) {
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
        let asked = match self.protocol() {
            Protocol::Classic(_) => self.ask_classic(cx),
            Protocol::Modern => self.ask_modern(cx),
        };
        asked || (self.phase == Phase::Stable && self.go_on(cx))
    }

    /// It has gone to a node. Its coordinator may have started anew meanwhile.
    fn arrives(&mut self, cx: &Cx<'_>) {
        if self.session.node() == Some(self.coordinator) {
            let ended = cx.checker.ended(self.coordinator);
            self.has_loaded &= ended == self.coordinator_ended;
            self.coordinator_ended = ended;
        }
    }

    fn request<R: trialog_core::wire::Request>(
        &mut self,
        cx: &mut Cx<'_>,
        body: &R,
        what: What,
    ) -> bool {
        let asked = Asked { at: cx.now, what };
        self.session.request(cx, body, asked)
    }

    fn request_to_read<R: trialog_core::wire::Request>(
        &mut self,
        cx: &mut Cx<'_>,
        body: &R,
        what: What,
    ) -> bool {
        let asked = Asked { at: cx.now, what };
        self.reader.request(cx, body, asked)
    }

    fn answered(&mut self, cx: &mut Cx<'_>, asked: Asked, version: i16, frame: Bytes) {
        match asked.what {
            What::Metadata => self.metadata_told(cx, version, frame),
            What::Coordinator => self.coordinator_told(cx, version, frame),
            What::Join => self.joined(cx, version, frame),
            What::Sync => self.synced(cx, version, frame),
            What::Heartbeat => self.heartbeat_told(cx, asked.at, version, frame),
            What::Modern => self.modern_told(cx, asked.at, version, frame),
            What::Leave => {}
            What::Committed => self.committed_told(cx, asked.at, version, frame),
            What::Earliest(partitions) => self.earliest_told(cx, &partitions, version, frame),
            What::Commit(commits) => self.commit_told(cx, &commits, version, frame),
            What::Fetch(partitions) => self.fetched(cx, &partitions, version, frame),
        }
    }

    /// Is called in a group to join anew, and keeps its id.
    fn rejoin(&mut self) {
        self.phase = Phase::Outside;
        self.commit_first = self.settings.commits_last;
    }

    /// The coordinator said no: what a real client makes of each error.
    fn refused(&mut self, cx: &mut Cx<'_>, error: ErrorCode) {
        self.error = Some(error);
        match error {
            ErrorCode::REBALANCE_IN_PROGRESS => self.rejoin(),
            // Who has not finished joining is known to nobody after a failure of the coordinator. A deposed one knows only former ids.
            ErrorCode::FENCED_INSTANCE_ID
                if self.strays_until < cx.now
                    && self.phase == Phase::Stable
                    && cx
                        .checker
                        .coordinates(self.settings.group, self.session.node()) =>
            {
                let message = format!(
                    "{} was fenced, although no other member has its id",
                    self.name()
                );
                cx.checker.violate(Invariant::GroupFenced, message);
            }
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::FENCED_INSTANCE_ID
            | ErrorCode::GROUP_ID_NOT_FOUND => {
                self.lose_all(cx);
                self.forget_member();
            }
            ErrorCode::ILLEGAL_GENERATION => {
                self.lose_all(cx);
                self.phase = Phase::Outside;
            }
            // It hears of its new epoch with the next heartbeat.
            ErrorCode::STALE_MEMBER_EPOCH => self.next_heartbeat = cx.now,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::UNRELEASED_INSTANCE_ID
            | ErrorCode::GROUP_MAX_SIZE_REACHED => {
                self.not_before = cx.now + 200 * MILLISECOND;
            }
            ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => {
                self.found = false;
                self.not_before = cx.now + 100 * MILLISECOND;
            }
            error if error.is_retriable() => {
                self.ask_metadata_at = cx.now + 100 * MILLISECOND;
                self.not_before = cx.now + 100 * MILLISECOND;
            }
            error => {
                let message = format!("{} received the unexpected error {error}", self.name());
                cx.checker.violate(Invariant::Protocol, message);
            }
        }
    }
}
