//! A producer on rskafka writes through a power cut of its leader. `MADSIM_TEST_SEED=7 cargo test` repeats one run exactly.

use std::collections::BTreeMap;
use std::time::Duration;

use madsim::runtime::Handle;
use madsim::time::timeout;
use rskafka::client::ClientBuilder;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::record::Record;
use trialog_testkit::madsim::Brokers;
use trialog_testkit::{Config, Fault};

/// A machine without power sends no reset, so only a timeout reveals it.
const TIMEOUT: Duration = Duration::from_secs(2);

#[madsim::test]
async fn acknowledged_records_survive_a_power_cut() {
    let brokers = Brokers::start(&Config::new(3).topic("orders", 1))
        .await
        .unwrap();
    let node = Handle::current()
        .create_node()
        .ip([10, 0, 0, 1].into())
        .build();
    node.spawn(write_and_read(brokers.clone())).await.unwrap();
    println!("hash of the run: {:016x}", brokers.hash());
}

async fn write_and_read(brokers: Brokers) {
    let first_leader = brokers.leader("orders", 0).unwrap();
    let mut client = connect(&brokers).await;
    let mut acknowledged = BTreeMap::new();
    for number in 0..20 {
        if number == 10 {
            brokers.inject(first_leader, Fault::PowerCut, Duration::from_secs(60));
        }
        let record = Record {
            key: None,
            value: Some(vec![number]),
            headers: BTreeMap::new(),
            timestamp: Default::default(),
        };
        let offsets = loop {
            let sent = timeout(
                TIMEOUT,
                client.produce(vec![record.clone()], Compression::NoCompression),
            )
            .await;
            match sent {
                Ok(Ok(offsets)) => break offsets,
                _ => client = connect(&brokers).await,
            }
        };
        acknowledged.insert(offsets[0], record.value);
    }
    assert_ne!(brokers.leader("orders", 0), Some(first_leader));

    let (records, _) = client.fetch_records(0, 1..1_000_000, 1000).await.unwrap();
    let stored = BTreeMap::from_iter(
        records
            .into_iter()
            .map(|read| (read.offset, read.record.value)),
    );
    assert_eq!(acknowledged.len(), 20);
    for (offset, value) in acknowledged {
        assert_eq!(stored.get(&offset), Some(&value), "offset {offset}");
    }
}

async fn connect(brokers: &Brokers) -> PartitionClient {
    loop {
        let attempt = async {
            let servers = brokers
                .addresses()
                .iter()
                .map(ToString::to_string)
                .collect();
            let client = ClientBuilder::new(servers).build().await?;
            client
                .partition_client("orders", 0, UnknownTopicHandling::Retry)
                .await
        };
        if let Ok(Ok(client)) = timeout(TIMEOUT, attempt).await {
            return client;
        }
    }
}
