//! A producer that follows the leaders of topic `t`, and remembers each acknowledged record.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::records::Compression;
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::cluster::until;

pub const PARTITIONS: i32 = 8;
const PAUSE: Duration = Duration::from_millis(20);
/// Each partition gets this many batches in [`Ledger::await_progress`].
const PROGRESS_BATCHES: usize = 5;

/// The producer ends at its first write after this is dropped.
pub struct Ledger {
    bootstraps: Vec<String>,
    /// `None` is a failed write.
    results: Receiver<Option<Acknowledged>>,
    acknowledged: Vec<Acknowledged>,
}

#[derive(Debug)]
struct Acknowledged {
    partition: i32,
    offset: i64,
    number: i32,
}

impl Ledger {
    pub fn start(bootstraps: Vec<String>) -> Ledger {
        let (sender, results) = mpsc::channel();
        let addresses = bootstraps.clone();
        thread::spawn(move || produce(&addresses, &sender));
        Ledger {
            bootstraps,
            results,
            acknowledged: Vec::new(),
        }
    }

    /// Waits until every partition has acknowledged new records.
    pub fn await_progress(&mut self) {
        self.acknowledged.extend(self.results.try_iter().flatten());
        let before = self.acknowledged.len();
        until("every partition acknowledges writes", || {
            self.acknowledged.extend(self.results.try_iter().flatten());
            (0..PARTITIONS).all(|partition| {
                let new = self.acknowledged[before..].iter();
                new.filter(|record| record.partition == partition).count() >= PROGRESS_BATCHES
            })
        });
    }

    pub fn assert_nothing_is_lost(mut self) {
        self.await_progress();
        drop(self.results);
        let mut stored = BTreeMap::new();
        for partition in 0..PARTITIONS {
            let mut records = None;
            until("the leader returns its log", || {
                let leader = connect_to_leader(&self.bootstraps, partition);
                records = leader.and_then(|mut leader| leader.read_all("t", partition).ok());
                records.is_some()
            });
            for record in records.expect("a log") {
                let value = record.value.expect("a value").to_vec();
                stored.insert((partition, record.offset), value);
            }
        }
        for record in &self.acknowledged {
            let found = stored.get(&(record.partition, record.offset));
            assert_eq!(found, Some(&value(record.number)), "{record:?}");
        }
    }
}

/// The metadata of the first node that responds.
pub fn metadata(bootstraps: &[String]) -> Option<MetadataResponse> {
    bootstraps
        .iter()
        .find_map(|address| Client::connect(address).ok()?.metadata().ok())
}

fn produce(bootstraps: &[String], results: &Sender<Option<Acknowledged>>) {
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
        Some(Acknowledged {
            partition,
            offset,
            number,
        })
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
