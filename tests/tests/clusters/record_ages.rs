//! Producer state, compaction and LogAppendTime go by when a batch was appended.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::{Client, PLAIN, Producer, batch, batch_at, now_ms};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::until;
use trialog_wire::wire::batch::{batches, checksum};

const DAY_MS: i64 = 86_400_000;

#[test]
fn the_retry_of_a_backfilled_batch_is_stored_once() {
    let mut cluster = Cluster::start(&[
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.check.interval.ms", "100"),
    ]);
    let cli = cluster.cli();
    cli.text("topic create t -p 1 -r 3");
    cli.text("topic create brief -p 3 -r 1 -X retention.ms=1");
    let producer = Producer {
        id: 7,
        epoch: 0,
        sequence: 0,
    };
    let old = batch_at(now_ms() - 2 * DAY_MS, &[b"x".to_vec()], producer);
    // Returns the leader.
    let assert_stored_once = |cluster: &Cluster| {
        let mut stored = None;
        until("a leader takes the batch", || {
            stored = (cluster.bootstraps().iter().zip(0..)).find_map(|(address, node)| {
                let mut client = Client::connect(address).ok()?;
                let (error, offset) = client.produce("t", 0, -1, old.clone()).ok()?;
                (error == 0).then_some((node, offset))
            });
            stored.is_some()
        });
        let (leader, offset) = stored.unwrap();
        assert_eq!(offset, 0);
        leader
    };
    assert_stored_once(&cluster);
    for partition in 0..3 {
        cli.pipe(&format!("produce brief -p {partition}"), "x\n");
    }
    until("each broker has checked its logs", || {
        cli.text("consume brief -e").is_empty()
    });

    let leader = assert_stored_once(&cluster);
    cluster.kill(leader);
    assert_stored_once(&cluster);
    cluster.restart(leader);
    cli.await_health();
    cluster.kill_all();
    cluster.start_all();
    assert_stored_once(&cluster);
    assert_eq!(cli.text("consume t -e"), "x\n");
}

#[test]
fn an_idle_partition_erases_a_value_at_its_maximum_lag_and_a_backfill_gets_its_minimum() {
    let cluster = Cluster::start(&[("log.cleaner.backoff.ms", "100")]);
    let cli = cluster.cli();
    let create = "topic create -p 1 -r 3 -X cleanup.policy=compact";
    cli.text(&format!("{create} erased -X max.compaction.lag.ms=1500"));
    cli.text(&format!(
        "{create} backfill -X min.compaction.lag.ms={DAY_MS} -X segment.ms=1"
    ));
    for value in 1..=3 {
        let timestamp = now_ms() - 2 * DAY_MS;
        let line = format!(r#"{{"key":"k","value":"{value}","timestamp":{timestamp}}}"#);
        cli.pipe("produce backfill --from-json", line + "\n");
    }
    for value in [r#""secret""#, "null"] {
        let line = format!(r#"{{"key":"k","value":{value}}}"#);
        cli.pipe("produce erased --from-json", line + "\n");
    }

    until("no replica has the value", || {
        let dirs = (0..NODES).map(|node| cluster.data(node).join("erased-0"));
        let files = dirs.flat_map(fs::read_dir).flatten().flatten();
        let mut contents = files.filter_map(|file| fs::read(file.path()).ok());
        !cli.text("consume erased -e").contains("secret")
            && contents.all(|bytes| !bytes.windows(6).any(|window| window == b"secret"))
    });
    assert_eq!(cli.json("consume erased -e")["offset"], 1);
    assert_eq!(cli.text("consume backfill -e"), "1\n2\n3\n");
    cli.text("topic alter backfill -X min.compaction.lag.ms=1");
    until("the backfill is compacted", || {
        cli.text("consume backfill -e") == "2\n3\n"
    });
}

#[test]
fn append_times_follow_the_offsets_beside_large_compressed_batches() {
    let node = Setup::temporary(Kind::Trialog).format_and_start();
    let mut client = node.client();
    let properties = [("message.timestamp.type", "LogAppendTime")];
    client.create_topic("t", 1, &properties).unwrap();
    let large = batch(&vec![vec![b'x'; 1000]; 20_000], PLAIN, Compression::Gzip);
    let small = batch(&[b"x".to_vec()], PLAIN, Compression::None);
    let (started_ms, is_done) = (now_ms(), AtomicBool::new(false));
    let errors = std::thread::scope(|scope| {
        let mut other = node.client();
        let is_done = &is_done;
        scope.spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                other.produce("t", 0, 1, small.clone()).unwrap();
            }
        });
        let results = Vec::from_iter((0..10).map(|_| client.produce("t", 0, -1, large.clone())));
        is_done.store(true, Ordering::Relaxed);
        Vec::from_iter(results.into_iter().map(|result| result.unwrap().0))
    });
    assert_eq!(errors, [0; 10]);

    let (_, end) = client.offset_of("t", 0, -1).unwrap();
    let (mut next, mut previous_ms) = (0, started_ms);
    while next < end {
        let records = client.fetch("t", 0, next).unwrap().records.unwrap();
        for batch in batches(&records).map(Result::unwrap) {
            let header = batch.header;
            assert_eq!(checksum(&batch.bytes), header.crc);
            assert!(header.max_timestamp >= previous_ms, "{header:?}");
            (next, previous_ms) = (header.next_offset().0, header.max_timestamp);
        }
    }
    assert!(previous_ms <= now_ms());
}
