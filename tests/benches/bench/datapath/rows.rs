//! The rows of the table that put a load on running nodes.

use super::loads::{Batches, Load};
use super::rates::Generator::{self, Java, Librdkafka, Perf};
use super::settings::{Presence, Settings};
use super::table::Column::{self, Kafka, KafkaWithSyncs, Trialog, TrialogWithoutSyncs};
use super::target::Listener;
use super::volume::Disk;

/// Rows that share their nodes.
pub struct Group {
    pub name: &'static str,
    pub nodes: usize,
    pub disk: Disk,
    /// The listener of the load, and of the replication.
    pub listener: Listener,
    pub rows: &'static [Row],
}

pub struct Row {
    pub partitions: u64,
    pub load: Load,
    pub columns: &'static [Column],
    pub presence: Presence,
}

const ALONE: &[Column] = &[Trialog];
const BOTH: &[Column] = &[Trialog, Kafka];
/// Kafka with syncs is far too slow for a fixed rate, so only saturating loads have these.
const ALL: &[Column] = &[Trialog, Kafka, KafkaWithSyncs, TrialogWithoutSyncs];

const LARGE: Load = Load::Saturating(Batches::Large);

pub const GROUPS: &[Group] = &[
    Group {
        name: "3, TLS",
        nodes: 3,
        disk: Disk::Local,
        listener: Listener::Tls,
        // The high rates come first, because they finish Kafka's warm-up sooner.
        rows: &[
            row(100, LARGE, BOTH),
            offered(Java, 64),
            offered(Java, 32),
            offered(Java, 16),
            offered(Java, 4),
            offered(Java, 1),
            offered(Librdkafka, 64),
            offered(Librdkafka, 32),
            offered(Librdkafka, 16),
            offered(Librdkafka, 4),
            offered(Librdkafka, 1),
            offered(Perf, 32),
            offered(Perf, 16),
            offered(Perf, 4),
            offered(Perf, 1),
            row(100, Load::Records(190), BOTH),
            row(12, Load::Move(1_000), BOTH),
            row(500, Load::Move(10), BOTH),
        ],
    },
    Group {
        name: "1, local",
        nodes: 1,
        disk: Disk::Local,
        listener: Listener::Plaintext,
        rows: &[
            row(100, LARGE, ALL),
            row(1_000, Load::Saturating(Batches::Small), BOTH),
            row(100, Load::Saturating(Batches::Zstd), BOTH),
            row(100, Load::Megabytes(100), BOTH),
            row(12, Load::Backlog, BOTH),
            row(1, Load::Logins(50), BOTH),
            row(1, Load::Logins(1), BOTH),
            row(1_000, Load::Commits, BOTH),
            row(10, Load::Commits, BOTH),
            on_request(1, Load::BesideColdReads, BOTH),
        ],
    },
    Group {
        name: "1, limited",
        nodes: 1,
        disk: Disk::Limited,
        listener: Listener::Plaintext,
        rows: &[
            row(12, LARGE, BOTH),
            row(1_000, LARGE, BOTH),
            row(100, Load::IdempotentKcat, BOTH),
            on_request(1, Load::BesideBurst, BOTH),
        ],
    },
    Group {
        name: "1, two limited",
        nodes: 1,
        disk: Disk::LimitedWithJournal,
        listener: Listener::Plaintext,
        rows: &[row(1_000, LARGE, ALONE)],
    },
    Group {
        name: "1, slow",
        nodes: 1,
        disk: Disk::Slow,
        listener: Listener::Plaintext,
        rows: &[
            on_request(1_000, LARGE, ALONE),
            on_request(1_000, Load::Megabytes(30), ALONE),
        ],
    },
    Group {
        name: "3, slow",
        nodes: 3,
        disk: Disk::Slow,
        listener: Listener::Plaintext,
        rows: &[on_request(100, Load::Records(190), ALONE)],
    },
];

const fn offered(generator: Generator, rate: u32) -> Row {
    row(12, Load::Offered(generator, rate), BOTH)
}

const fn row(partitions: u64, load: Load, columns: &'static [Column]) -> Row {
    Row {
        partitions,
        load,
        columns,
        presence: Presence::Always,
    }
}

const fn on_request(partitions: u64, load: Load, columns: &'static [Column]) -> Row {
    Row {
        presence: Presence::OnRequest,
        ..row(partitions, load, columns)
    }
}

impl Row {
    pub fn label(&self, settings: &Settings) -> String {
        match settings.scaled(self.partitions) {
            1 => self.load.label(),
            partitions => format!("{}, {partitions} partitions", self.load.label()),
        }
    }
}
