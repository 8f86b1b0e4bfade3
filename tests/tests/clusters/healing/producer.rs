//! A producer that follows the leaders of topic `t`, and remembers each acknowledged record.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::records::Compression;
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::ledger::{Ledger, Position, Records};
use trialog_tests::wait::{until, until_some};

pub const PARTITIONS: i32 = 8;
const PAUSE: Duration = Duration::from_millis(20);
/// Each partition gets this many batches in [`Producer::await_progress`].
const PROGRESS_BATCHES: usize = 5;

/// The producer ends at its first write after this is dropped.
pub struct Producer {
    bootstraps: Vec<String>,
    /// `None` is a failed write.
    results: Receiver<Option<(Position, Vec<u8>)>>,
    ledger: Ledger<Vec<u8>>,
}

impl Producer {
    pub fn start(bootstraps: Vec<String>) -> Producer {
        let (sender, results) = mpsc::channel();
        let addresses = bootstraps.clone();
        thread::spawn(move || produce(&addresses, &sender));
        Producer {
            bootstraps,
            results,
            ledger: Ledger::default(),
        }
    }

    /// Waits until every partition has acknowledged new records.
    pub fn await_progress(&mut self) {
        self.receive_results();
        let before = self.ledger.acknowledged().len();
        until("every partition acknowledges writes", || {
            self.receive_results();
            (0..PARTITIONS).all(|index| {
                let new = self.ledger.acknowledged()[before..].iter();
                new.filter(|((partition, _), _)| *partition == index)
                    .count()
                    >= PROGRESS_BATCHES
            })
        });
    }

    pub fn assert_nothing_is_lost(mut self) {
        self.await_progress();
        drop(self.results);
        let mut stored = Records::new();
        for partition in 0..PARTITIONS {
            let records = until_some("the leader returns its log", || {
                connect_to_leader(&self.bootstraps, partition)?
                    .read_all("t", partition)
                    .ok()
            });
            for record in records {
                let value = record.value.expect("a value").to_vec();
                stored.insert((partition, record.offset), value);
            }
        }
        self.ledger.assert_kept(&stored);
    }

    fn receive_results(&mut self) {
        for (position, value) in self.results.try_iter().flatten() {
            self.ledger.acknowledge(position, value);
        }
    }
}

/// The metadata of the first node that responds.
pub fn metadata(bootstraps: &[String]) -> Option<MetadataResponse> {
    bootstraps
        .iter()
        .find_map(|address| Client::connect(address).ok()?.metadata().ok())
}

fn produce(bootstraps: &[String], results: &Sender<Option<(Position, Vec<u8>)>>) {
    let mut leaders: BTreeMap<i32, Client> = BTreeMap::new();
    let mut write = |number: i32| {
        let partition = number % PARTITIONS;
        let known = leaders.remove(&partition);
        let mut leader = known.or_else(|| connect_to_leader(bootstraps, partition))?;
        let records = batch(&[value(number)], PLAIN, Compression::None);
        let Ok((0, offset)) = leader.produce("t", partition, -1, records) else {
            return None;
        };
        leaders.insert(partition, leader);
        Some(((partition, offset), value(number)))
    };
    let mut number = 0;
    while results.send(write(number)).is_ok() {
        number += 1;
        thread::sleep(PAUSE);
    }
}

fn connect_to_leader(bootstraps: &[String], index: i32) -> Option<Client> {
    let metadata = metadata(bootstraps)?;
    let mut partitions = metadata.topics.first()?.partitions.iter();
    let partition = partitions.find(|partition| partition.partition_index == index)?;
    let mut brokers = metadata.brokers.iter();
    let leader = brokers.find(|broker| broker.node_id == partition.leader_id)?;
    Client::connect(&format!("127.0.0.1:{}", leader.port)).ok()
}

fn value(number: i32) -> Vec<u8> {
    format!("{number:0500}").into_bytes()
}
