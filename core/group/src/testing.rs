//! A standalone group coordinator for tests, with a manual clock. After every step it checks that replaying the records gives the same
//! persistent state.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::Event;
use trialog_base::io::Effects;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{Now, WallMs};
use trialog_machine::{LogStart, LogStarts, Record, Waiter};
use trialog_metadata::{Delta, Image};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, ProducerId, RequestId, Uuid};
use trialog_wire::{PartitionRecord, RemoveTopicRecord, Str, TopicRecord};

use super::{CoordinatorContext, Groups, Request, RequestContext, Response, Timer};

/// A transactional record or marker that a test adds to the partition, bypassing the coordinator's request handling.
#[derive(Clone, Debug)]
pub(super) enum Transactional {
    Record(ProducerId, Record),
    End { producer: ProducerId, commit: bool },
}

impl Transactional {
    fn replay(&self, groups: &mut Groups) {
        match self {
            Transactional::Record(producer, record) => groups
                .replay(record, Some(*producer))
                .expect("our own record"),
            Transactional::End { producer, commit } => groups.end_transaction(*producer, *commit),
        }
    }
}

/// The coordinator of one partition, with its metadata, configuration, clock and log.
pub(super) struct Bench {
    pub(super) groups: Groups,
    pub(super) image: Image,
    pub(super) config: Config,
    pub(super) now: Now,
    pub(super) mutants: Mutants,
    /// Every record that was written, in order.
    pub(super) log: Vec<Record>,
    /// The text of each note for the log.
    pub(super) notes: Vec<String>,
    /// The calls to share coordinators.
    pub(super) calls: Vec<crate::share::StateCall>,
    log_starts: LogStarts,
    /// The requests for log starts that have no response yet.
    pub(super) requested_log_starts: Vec<(Uuid, i32)>,
    /// The transactional records and markers, each with the length of `log` when it was written.
    transactional: Vec<(usize, Transactional)>,
    rng: Rng,
    drawn: u64,
    request_count: u64,
}

impl Bench {
    /// A coordinator with these properties and topics. Each topic is a name and a partition count.
    pub(super) fn new(properties: &[(&str, &str)], topics: &[(&'static str, i32)]) -> Bench {
        let config = Config::single(1, &["/a"], properties).expect("valid");
        let mut bench = Bench {
            groups: Groups::default(),
            image: Image::default(),
            config,
            now: Now {
                mono: trialog_base::time::Instant(1_000_000_000),
                wall: WallMs(1_700_000_000_000),
            },
            mutants: Mutants::NONE,
            log: Vec::new(),
            notes: Vec::new(),
            calls: Vec::new(),
            log_starts: LogStarts::new(),
            requested_log_starts: Vec::new(),
            transactional: Vec::new(),
            rng: Rng::new([1; 32]),
            drawn: 0,
            request_count: 0,
        };
        for (name, partitions) in topics {
            bench.create_topic(name, *partitions);
        }
        bench
    }

    /// Creates a topic whose id is derived from its name.
    pub(super) fn create_topic(&mut self, name: &'static str, partitions: i32) -> Uuid {
        let mut id = [7; 16];
        for (slot, byte) in id.iter_mut().zip(name.bytes()) {
            *slot = byte;
        }
        let id = Uuid(id);
        let topic = TopicRecord {
            name: name.into(),
            topic_id: id,
            ..Default::default()
        };
        self.image
            .apply(topic.into(), &mut Delta::default())
            .expect("new");
        self.add_partitions(id, 0..partitions);
        id
    }

    pub(super) fn remove_topic(&mut self, name: &str) {
        let record = RemoveTopicRecord {
            topic_id: self.image.topics.id(name).expect("created"),
            ..Default::default()
        };
        let applied = self.image.apply(record.into(), &mut Delta::default());
        applied.expect("it exists");
    }

    pub(super) fn add_partitions(&mut self, id: Uuid, indexes: std::ops::Range<i32>) {
        let mut delta = Delta::default();
        for partition_id in indexes {
            let partition = PartitionRecord {
                partition_id,
                topic_id: id,
                replicas: vec![1],
                isr: vec![1],
                leader: NodeId(1).0,
                leader_epoch: LeaderEpoch(0).0,
                partition_epoch: 0,
                ..Default::default()
            };
            self.image.apply(partition.into(), &mut delta).expect("new");
        }
    }

    /// Sends a request as `client_id`. Returns its waiter, and the responses of this step.
    pub(super) fn send(
        &mut self,
        client_id: &'static str,
        version: i16,
        request: Request,
    ) -> (Waiter, Vec<(Waiter, Response)>) {
        self.request_count += 1;
        let waiter = Waiter {
            request: RequestId(self.request_count),
            part: 0,
        };
        let request_ctx = RequestContext {
            waiter,
            version,
            client_id: client_id.into(),
            client_host: Str::from_static("/127.0.0.1"),
            user: Str::from_static("ANONYMOUS"),
            earlier_commits_ms: None,
        };
        let replies = self.step(|groups, ctx| groups.handle(ctx, request_ctx, request));
        (waiter, replies)
    }

    /// Sends a request that must get its response at once, and returns that response.
    pub(super) fn call(
        &mut self,
        client_id: &'static str,
        version: i16,
        request: Request,
    ) -> Response {
        let (waiter, replies) = self.send(client_id, version, request);
        let mut matching = replies.into_iter().filter(|(to, _)| *to == waiter);
        matching.next().expect("a response at once").1
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub(super) fn pass(&mut self, time: Duration) -> Vec<(Waiter, Response)> {
        let end = self.now.mono + time;
        let mut replies = Vec::new();
        while let Some(due) = self.groups.next_timer().filter(|due| *due <= end) {
            self.move_to(due);
            replies.extend(self.step(|groups, ctx| {
                groups.on_timer(ctx);
            }));
        }
        self.move_to(end);
        replies
    }

    /// Advances the clock to the next timer, without firing it.
    pub(super) fn move_to_next_timer(&mut self) {
        let next = self.groups.next_timer().expect("a timer");
        self.move_to(next);
    }

    fn move_to(&mut self, at: trialog_base::time::Instant) {
        let passed = at.since(self.now.mono);
        self.now.mono = self.now.mono.max(at);
        self.now.wall.0 += i64::try_from(passed.as_millis()).expect("short");
    }

    /// Runs one call of the state machine, and checks the replay.
    pub(super) fn step(
        &mut self,
        act: impl FnOnce(&mut Groups, &mut CoordinatorContext),
    ) -> Vec<(Waiter, Response)> {
        let mut out = Effects::default();
        let mut ctx = CoordinatorContext::new(
            self.now,
            &self.image,
            &self.config,
            &mut self.mutants,
            &mut out,
            &self.rng,
            &mut self.drawn,
        );
        ctx.log_starts = &self.log_starts;
        act(&mut self.groups, &mut ctx);
        (self.requested_log_starts).append(&mut ctx.requested_log_starts);
        self.calls.append(&mut ctx.actions);
        let (records, replies) = (ctx.records, ctx.replies);
        self.log.extend(records);
        for event in out.events {
            if let Event::Note { message, .. } = event {
                self.notes.push(message);
            }
        }
        if self.mutants == Mutants::NONE {
            assert_eq!(listed(&self.groups), listed(&self.replayed()), "replay");
        }
        replies
    }

    /// The leaders report that the requested logs start at `offset`.
    pub(super) fn report_log_starts(&mut self, leader_epoch: i32, offset: i64) {
        let start = LogStart {
            leader_epoch: LeaderEpoch(leader_epoch),
            offset: Offset(offset),
        };
        let requested = self.requested_log_starts.drain(..);
        (self.log_starts).extend(requested.map(|partition| (partition, start)));
    }

    /// Applies a transactional record or marker.
    pub(super) fn transact(&mut self, entry: Transactional) {
        entry.replay(&mut self.groups);
        self.transactional.push((self.log.len(), entry));
    }

    /// The state that a new coordinator would load from the log.
    pub(super) fn replayed(&self) -> Groups {
        let mut groups = Groups::default();
        let mut transactional = self.transactional.iter().peekable();
        for at in 0..=self.log.len() {
            while let Some((_, entry)) = transactional.next_if(|(before, _)| *before == at) {
                entry.replay(&mut groups);
            }
            if let Some(record) = self.log.get(at) {
                groups.replay(record, None).expect("our own record");
            }
        }
        groups
    }

    /// The coordinator dies and another one loads what it wrote.
    pub(super) fn restart(&mut self) {
        self.groups = self.replayed();
        self.step(Groups::resume);
    }

    /// The time until the next timer of a group, ignoring offset expiry.
    pub(super) fn next_in(&self) -> Option<Duration> {
        let mut timers = self.groups.timers.clone();
        timers.cancel(&Timer::ExpireOffsets);
        Some(timers.next()?.since(self.now.mono))
    }

    /// The time until the next offset expiry scan.
    pub(super) fn next_expiry_in(&self) -> Option<Duration> {
        let next = self.groups.timers.when(&Timer::ExpireOffsets)?;
        Some(next.since(self.now.mono))
    }
}

/// The persistent state, by key.
pub(super) fn listed(groups: &Groups) -> BTreeMap<bytes::Bytes, Option<bytes::Bytes>> {
    let mut all = BTreeMap::new();
    let mut after = None;
    while let Some((name, records)) = groups.records_after(after.as_ref()) {
        all.extend(records.into_iter().map(|record| (record.key, record.value)));
        after = Some(name);
    }
    all
}
