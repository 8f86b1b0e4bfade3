//! A coordinator on its own, for the tests of groups: requests in, answers out, time by hand, and after every turn the proof that
//! replaying the records gives the same persistent state.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Asked, Groups, Request, Response, Timer, Turn};
use crate::config::Config;
use crate::coordinator::{Record, Waiter};
use crate::ids::{LeaderEpoch, NodeId, ProducerId, RequestId, Uuid};
use crate::io::Effects;
use crate::metadata::{Delta, Image};
use crate::mutant::Mutants;
use crate::rng::Rng;
use crate::time::{Now, WallMs};
use crate::wire::{PartitionRecord, Str, TopicRecord};

/// What a producer brings into the partition: the coordinator itself writes none of it.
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

/// The coordinator of one partition, with everything around it.
pub(super) struct Bench {
    pub(super) groups: Groups,
    pub(super) image: Image,
    pub(super) config: Config,
    pub(super) now: Now,
    pub(super) mutants: Mutants,
    /// Every record that was written, in order.
    pub(super) log: Vec<Record>,
    /// What transactions brought, each with the length of `log` at that moment.
    transactional: Vec<(usize, Transactional)>,
    rng: Rng,
    drawn: u64,
    asked: u64,
}

impl Bench {
    /// A node with these properties and topics: name and partitions.
    pub(super) fn new(properties: &[(&str, &str)], topics: &[(&'static str, i32)]) -> Bench {
        let config = Config::single(1, &["/a"], properties).expect("valid");
        let mut bench = Bench {
            groups: Groups::default(),
            image: Image::default(),
            config,
            now: Now {
                mono: crate::time::Instant(1_000_000_000),
                wall: WallMs(1_700_000_000_000),
            },
            mutants: Mutants::NONE,
            log: Vec::new(),
            transactional: Vec::new(),
            rng: Rng::new([1; 32]),
            drawn: 0,
            asked: 0,
        };
        for (name, partitions) in topics {
            bench.create_topic(name, *partitions);
        }
        bench
    }

    /// A topic whose id is made of its name.
    pub(super) fn create_topic(&mut self, name: &'static str, partitions: i32) -> Uuid {
        let mut id = [7; 16];
        for (place, byte) in id.iter_mut().zip(name.bytes()) {
            *place = byte;
        }
        let id = Uuid(id);
        let topic = TopicRecord {
            name: name.into(),
            topic_id: id,
            ..Default::default()
        };
        let mut delta = Delta::default();
        self.image.apply(topic.into(), &mut delta).expect("new");
        for partition_id in 0..partitions {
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
        id
    }

    /// Asks as `client_id` in `version`; returns the answers of this turn and the waiter of the request.
    pub(super) fn ask(
        &mut self,
        client_id: &'static str,
        version: i16,
        request: Request,
    ) -> (Waiter, Vec<(Waiter, Response)>) {
        self.asked += 1;
        let waiter = Waiter {
            request: RequestId(self.asked),
            part: 0,
        };
        let asked = Asked {
            waiter,
            version,
            client_id: client_id.into(),
            client_host: Str::from_static("/127.0.0.1"),
            user: Str::from_static("ANONYMOUS"),
        };
        let replies = self.turn(|groups, turn| groups.handle(turn, asked, request));
        (waiter, replies)
    }

    /// Asks for what is answered at once.
    pub(super) fn answer(
        &mut self,
        client_id: &'static str,
        version: i16,
        request: Request,
    ) -> Response {
        let (waiter, replies) = self.ask(client_id, version, request);
        let mut own = replies.into_iter().filter(|(to, _)| *to == waiter);
        own.next().expect("an answer at once").1
    }

    /// Lets time pass, and does what is due, each thing at its moment.
    pub(super) fn pass(&mut self, time: Duration) -> Vec<(Waiter, Response)> {
        let end = self.now.mono + time;
        let mut replies = Vec::new();
        while let Some(due) = self.groups.next_timer().filter(|due| *due <= end) {
            self.move_to(due);
            replies.extend(self.turn(|groups, turn| {
                groups.on_timer(turn);
            }));
        }
        self.move_to(end);
        replies
    }

    /// Lets time pass until something is due, and does nothing.
    pub(super) fn move_to_next_timer(&mut self) {
        let next = self.groups.next_timer().expect("a timer");
        self.move_to(next);
    }

    fn move_to(&mut self, at: crate::time::Instant) {
        let passed = at.since(self.now.mono);
        self.now.mono = self.now.mono.max(at);
        self.now.wall.0 += i64::try_from(passed.as_millis()).expect("short");
    }

    /// One turn of the machine.
    pub(super) fn turn(
        &mut self,
        act: impl FnOnce(&mut Groups, &mut Turn),
    ) -> Vec<(Waiter, Response)> {
        let mut out = Effects::default();
        let mut turn = Turn::new(
            self.now,
            &self.image,
            &self.config,
            &mut self.mutants,
            &mut out,
            &self.rng,
            &mut self.drawn,
        );
        act(&mut self.groups, &mut turn);
        let (records, replies) = (turn.records, turn.replies);
        self.log.extend(records);
        if self.mutants == Mutants::NONE {
            assert_eq!(listed(&self.groups), listed(&self.replayed()), "replay");
        }
        replies
    }

    /// A transaction goes on.
    pub(super) fn transact(&mut self, own: Transactional) {
        own.replay(&mut self.groups);
        self.transactional.push((self.log.len(), own));
    }

    /// What another life of the coordinator makes of the log.
    pub(super) fn replayed(&self) -> Groups {
        let mut groups = Groups::default();
        let mut transactional = self.transactional.iter().peekable();
        for at in 0..=self.log.len() {
            while let Some((_, own)) = transactional.next_if(|(before, _)| *before == at) {
                own.replay(&mut groups);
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
        self.turn(Groups::resume);
    }

    /// How long from now until something is due in a group; that offsets expire is none of it.
    pub(super) fn next_in(&self) -> Option<Duration> {
        let mut timers = self.groups.timers.clone();
        timers.cancel(&Timer::ExpireOffsets);
        Some(timers.next()?.since(self.now.mono))
    }

    /// How long from now until offsets are looked through for those that have expired.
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
