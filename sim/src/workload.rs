//! What the clients of a seed are: topics, producers, consumers, an admin, and the node's configuration.
//!
//! Owns the draw of them, nothing of their behaviour. Knobs are tiny in some seeds, so that segments roll, indexes fill
//! and limits are met within seconds.

mod groups;
pub mod limits;
pub(crate) mod topology;

use std::collections::BTreeMap;

use trialog_core::log::Sizes;
use trialog_core::wire::batch::Compression;

use crate::check::{Checker, TopicNo, Tp};
use crate::choice::{Choices, Subsystem};
use crate::client::admin::{self, Admin, NewTopic};
use crate::client::consumer::{self, Consumer};
use crate::client::producer::{self, Producer};
use crate::client::stranger::Stranger;
use crate::client::{Client, MILLISECOND, Profile, SECOND};
use crate::faults::{Fault, Swarm};
use crate::hash::subject;
use limits::Limit;

/// What producers compress with.
const CODECS: [Compression; 7] = [
    Compression::None,
    Compression::None,
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];
/// Topics that live through a run.
const LASTING: u32 = 3;
/// The topic with `flush.ms` or `flush.messages`. A power cut may take back its committed records, so only the last reader reads it.
const LOOSE: TopicNo = LASTING + 1;
/// Its one producer, which is not idempotent.
const LOOSE_PRODUCER: u64 = 8;
/// The shorter `delivery.timeout.ms` of producers, in nanoseconds.
const DELIVERY_TIMEOUT: u64 = 20 * SECOND;
/// How far back timestamps reach, in nanoseconds, where no clock is wrong.
const DISORDER_MAX: u64 = 5 * SECOND;
/// What the clocks of some clients are off by, in milliseconds: half a day behind; ahead, as far as a node takes it and further.
const WRONG_CLOCKS: [i64; 3] = [-12 * 3_600_000, 20 * 60_000, 48 * 3_600_000];

/// What a seed drew.
#[derive(Debug)]
pub struct Workload {
    /// All clients but the last reader.
    pub clients: Vec<Client>,
    /// Kafka properties of the node, besides its identity.
    pub properties: BTreeMap<String, String>,
    /// Sizes of the node that no property sets.
    pub sizes: Sizes,
}

struct Draw<'a> {
    choices: &'a mut Choices,
}

impl Draw<'_> {
    fn below(&mut self, bound: u64, what: u64) -> u64 {
        self.choices.below(bound, Subsystem::Workload, what)
    }

    fn pick<T: Copy>(&mut self, options: &[T], what: u64) -> T {
        self.choices.pick(options, Subsystem::Workload, what)
    }
}

impl Workload {
    /// Draws the clients of a seed and makes their producers known to the checker. `swarm` tells what the node's clock will be.
    #[must_use]
    pub fn draw(
        choices: &mut Choices,
        checker: &mut Checker,
        swarm: &Swarm,
        nodes: usize,
    ) -> Workload {
        let mut draw = Draw { choices };
        let mut topics: Vec<NewTopic> = (0..=LASTING)
            .map(|topic| new_topic(&mut draw, topic, nodes))
            .collect();
        let doomed = LASTING;
        let all: Vec<Tp> = topics
            .iter()
            .flat_map(|new| {
                (0..new.partitions).map(|index| Tp {
                    topic: new.topic,
                    index,
                })
            })
            .collect();
        let has_loose = draw.below(4, 8) == 0;
        topics.extend(has_loose.then(|| loose_topic(&mut draw, nodes)));
        let mut clients = vec![Client::Admin(Admin::new(
            admin::Settings {
                topics,
                interval: draw.pick(&[200, 800, 3000], 1) * MILLISECOND,
                trims: all.iter().filter(|tp| tp.topic == 1).copied().collect(),
                doomed: vec![doomed],
                creates_from: (draw.below(2, 2) == 0).then_some(100),
                shrinks_offsets: draw.below(4, 9) == 0,
            },
            profile(&mut draw, 0),
        ))];
        let expiry = expiry(&mut draw, swarm);
        for nth in 0..2 + draw.below(3, 3) {
            clients.push(producer(&mut draw, checker, nth, &all, expiry.is_some()));
        }
        for nth in 0..1 + draw.below(3, 4) {
            clients.push(consumer(&mut draw, nth, &all));
        }
        let mut properties: BTreeMap<String, String> =
            small(&mut draw, limits::of_node(), 4, 0).collect();
        if let Some(ms) = expiry {
            properties.insert("producer.id.expiration.ms".to_owned(), ms.to_string());
            // Producers expire where retention is checked.
            let interval = "log.retention.check.interval.ms".to_owned();
            properties.entry(interval).or_insert("2000".to_owned());
        }
        // Most runs check retention often. The others show that no segment expires before a check.
        let interval = draw.pick(&["500", "2000", "2000", "10000", "300000"], 190);
        let interval = properties
            .entry("log.retention.check.interval.ms".to_owned())
            .or_insert(interval.to_owned());
        checker.set_retention_interval(interval.parse::<u64>().expect("a number") * MILLISECOND);
        if nodes > 1 {
            let mut set =
                |name: &str, value: usize| properties.insert(name.to_owned(), value.to_string());
            set("offsets.topic.replication.factor", nodes.min(3));
            // Few faults outlast the default session: with a short one, leaders change more often.
            if draw.below(2, 7) == 0 {
                set("broker.session.timeout.ms", 3000);
                set("broker.heartbeat.interval.ms", 750);
            }
        }
        let lasting: Vec<TopicNo> = (0..LASTING).collect();
        clients.extend(groups::members(
            &mut draw,
            checker,
            &mut properties,
            &lasting,
            nodes,
        ));
        if draw.below(3, 5) == 0 {
            let interval = draw.pick(&[100, 700, 3000], 5) * MILLISECOND;
            clients.push(Client::Stranger(Stranger::new(interval)));
        }
        if has_loose {
            let only = [Tp {
                topic: LOOSE,
                index: 0,
            }];
            clients.push(producer(&mut draw, checker, LOOSE_PRODUCER, &only, false));
        }
        Workload {
            clients,
            properties,
            sizes: sizes(&mut draw),
        }
    }
}

/// The reader of the last word, over these partitions.
#[must_use]
pub fn last_reader(partitions: Vec<Tp>) -> Client {
    let settings = consumer::Settings {
        max_wait_ms: 10,
        min_bytes: 1,
        max_bytes: 16 << 20,
        partition_max_bytes: 1 << 20,
        sessions: false,
        lookup_interval: 0,
        seek_interval: 0,
        pause: MILLISECOND,
        partitions,
        verifies: true,
    };
    let profile = Profile {
        age: 0,
        request_timeout: 30 * SECOND,
        backoff: 50 * MILLISECOND,
    };
    Client::Consumer(Consumer::new(settings, profile, 99))
}

/// Some of these limits, each in one of `rarity` cases; `what` tells those of one thing from those of another.
fn small(
    draw: &mut Draw<'_>,
    limits: Vec<Limit>,
    rarity: u64,
    what: u64,
) -> impl Iterator<Item = (String, String)> {
    limits.into_iter().filter_map(move |limit| {
        let what = subject(limit.name) ^ what;
        let is_drawn = draw.below(rarity, what) == 0;
        is_drawn.then(|| {
            (
                limit.name.to_owned(),
                draw.pick(&limit.values, what).to_owned(),
            )
        })
    })
}

/// Producers that expire within a run, in milliseconds: not before they have given up what they might send again, by a clock that is
/// off and never set. Where the broker stamps batches itself, a clock that is behind leaves them no more time.
fn expiry(draw: &mut Draw<'_>, swarm: &Swarm) -> Option<i64> {
    let jumps = |(_, fault): &(u64, Fault)| *fault == Fault::ClockJump;
    // The clocks of several nodes are further apart.
    let alone = swarm.hardware.len() == 1;
    let is_drawn = draw.below(2, 6) == 0 && alone && !swarm.plan.iter().any(jumps);
    let needed = i64::try_from((DELIVERY_TIMEOUT + DISORDER_MAX) / MILLISECOND).unwrap_or(i64::MAX);
    let ahead = swarm.hardware.iter().map(|machine| machine.skew_ms).max();
    is_drawn.then(|| needed + 1000 + ahead.unwrap_or(0).max(0))
}

fn profile(draw: &mut Draw<'_>, client: u64) -> Profile {
    Profile {
        age: draw.pick(&[-1, 0, 0, 0, 1, 2, 4, 7], 10 + client),
        request_timeout: draw.pick(&[2, 5, 30], 10 + client) * SECOND,
        backoff: draw.pick(&[20, 50, 200], 10 + client) * MILLISECOND,
    }
}

fn new_topic(draw: &mut Draw<'_>, topic: u32, nodes: usize) -> NewTopic {
    let what = 40 + u64::from(topic);
    let mut configs: Vec<(String, String)> = small(draw, limits::of_topic(), 2, what).collect();
    let mut set = |name: &str, value: &str| configs.push((name.to_owned(), value.to_owned()));
    // The first topic keeps everything as it was sent: in every seed something has the strongest promise.
    if topic > 0 {
        let codecs = ["gzip", "snappy", "lz4", "zstd", "uncompressed", "producer"];
        if draw.below(3, what) == 0 {
            set("compression.type", draw.pick(&codecs, what));
        }
        if draw.below(4, what) == 0 {
            set("message.timestamp.type", "LogAppendTime");
        }
        if let Some(value) = draw.pick(&[None, None, None, Some("300"), Some("1000")], what) {
            set("max.message.bytes", value);
        }
        if let Some(value) = draw.pick(&[None, None, None, Some("2000"), Some("15000")], what) {
            set("retention.ms", value);
        }
        if let Some(value) = draw.pick(&[None, None, None, Some("2000"), Some("20000")], what) {
            set("retention.bytes", value);
        }
    }
    let mut copies = 1;
    if nodes > 1 {
        copies = draw.pick(&[1, 2, 3, 3, 5], 140 + what);
        copies = copies.min(i16::try_from(nodes).unwrap_or(i16::MAX));
        let least = draw.pick(&[None, Some("1"), Some("2"), Some("2")], 140 + what);
        if let Some(least) = least.filter(|_| copies > 1) {
            set("min.insync.replicas", least);
        }
    }
    NewTopic {
        topic,
        copies,
        partitions: 1 + i32::try_from(draw.below(3, what)).unwrap_or(0),
        configs,
    }
}

fn loose_topic(draw: &mut Draw<'_>, nodes: usize) -> NewTopic {
    let mut topic = new_topic(draw, LOOSE, nodes);
    let flushes = [
        ("flush.ms", "100"),
        ("flush.ms", "2000"),
        ("flush.messages", "5"),
        ("flush.messages", "1000"),
    ];
    let (name, value) = draw.pick(&flushes, 8);
    topic.configs.push((name.to_owned(), value.to_owned()));
    topic.partitions = 1;
    topic
}

fn some(draw: &mut Draw<'_>, all: &[Tp], what: u64) -> Vec<Tp> {
    let mut some: Vec<Tp> = all
        .iter()
        .filter(|_| draw.below(2, what) == 0)
        .copied()
        .collect();
    if some.is_empty() {
        some.push(all[0]);
    }
    some
}

fn producer(
    draw: &mut Draw<'_>,
    checker: &mut Checker,
    nth: u64,
    all: &[Tp],
    expires: bool,
) -> Client {
    let what = 60 + nth;
    // The first is always idempotent, so that every seed judges the strongest promise.
    let idempotent = nth == 0 || (nth != LOOSE_PRODUCER && draw.below(3, what) == 0);
    let acks = match idempotent {
        true => -1,
        false => draw.pick(&[-1, -1, 1, 1, 0], what),
    };
    let max_in_flight = match idempotent {
        true => draw.pick(&[1, 3, 5], what),
        false => draw.pick(&[1, 5], what),
    };
    let settings = producer::Settings {
        acks,
        idempotent,
        max_in_flight,
        records_max: draw.pick(&[1, 3, 12], what),
        value_max: draw.pick(&[1, 60, 300, 2000], what),
        interval: match nth {
            0 => draw.pick(&[30, 80, 150, 300], what),
            _ => draw.pick(&[30, 80, 150, 300, 3000], what),
        } * MILLISECOND,
        spell: draw.pick(&[0, 0, 3, 12], what) * SECOND,
        delivery_timeout: match expires {
            true => DELIVERY_TIMEOUT,
            false => draw.pick(&[DELIVERY_TIMEOUT, 120 * SECOND], what),
        },
        retry_backoff: draw.pick(&[10, 100], what) * MILLISECOND,
        disorder_ms: draw.pick(&[0, 50, DISORDER_MAX / MILLISECOND], what),
        // Who is half a day behind is forgotten at once where producers expire.
        wrong_clocks: match draw.below(4, what) {
            0 if !expires => WRONG_CLOCKS.to_vec(),
            _ => Vec::new(),
        },
        partitions: some(draw, all, what),
        renews: idempotent && draw.below(2, what) == 0,
        codec: draw.pick(&CODECS, what),
    };
    let ordered = idempotent || max_in_flight == 1;
    let number = checker.add_producer(idempotent, ordered, settings.codec);
    let mut profile = profile(draw, 1 + nth);
    if settings.codec == Compression::Zstd {
        // Produce takes zstd from version 7 on. KIP-110.
        profile.age = profile.age.min(4);
    }
    Client::Producer(Producer::new(settings, profile, number))
}

fn consumer(draw: &mut Draw<'_>, nth: u64, all: &[Tp]) -> Client {
    let what = 80 + nth;
    let partition_max_bytes = draw.pick(&[1, 300, 10_000, 1 << 20], what);
    let settings = consumer::Settings {
        max_wait_ms: draw.pick(&[0, 20, 20, 200, 200, 500, 500, 70_000], what),
        // Who asks for more than it takes waits every time: true of Kafka too, and a waste of a seed.
        min_bytes: draw
            .pick(&[1, 1, 1000, 50_000], what)
            .min(partition_max_bytes),
        max_bytes: draw.pick(&[1, 500, 100_000, 50 << 20], what),
        partition_max_bytes,
        sessions: draw.below(4, what) != 0,
        lookup_interval: draw.pick(&[0, 300, 1000, 5000], what) * MILLISECOND,
        seek_interval: draw.pick(&[0, 1000, 6000], what) * MILLISECOND,
        pause: draw.pick(&[1, 20, 100], what) * MILLISECOND,
        partitions: some(draw, all, what),
        verifies: false,
    };
    Client::Consumer(Consumer::new(
        settings,
        profile(draw, 10 + nth),
        u32::try_from(nth).unwrap_or(0),
    ))
}

fn sizes(draw: &mut Draw<'_>) -> Sizes {
    let deployed = Sizes::default();
    Sizes {
        hot_bytes: draw.pick(&[deployed.hot_bytes, 20_000, 1000], 125),
        cold_bytes: draw.pick(&[deployed.cold_bytes, 50_000, 1000], 126),
        cold_files: draw.pick(&[deployed.cold_files, 2], 127),
        frontier_bytes: draw.pick(&[deployed.frontier_bytes, 30_000, 2000], 128),
        fenced_logs: draw.pick(&[deployed.fenced_logs, 1, 3], 129),
        metadata_records: draw.pick(&[deployed.metadata_records, 1, 3], 131),
        appends: draw.pick(&[deployed.appends, 1, 2], 132),
    }
}
