//! One broker on the crash file system, for short scenarios with a power cut. Tracks the acknowledged records, and checks that they survive.
//!
//! A scenario fails with a sentence that names the violated guarantee. One sync may be omitted; the disk then freezes before a later sync of
//! the same file or directory can make up for it.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteTopicsRequest, OffsetForLeaderEpochRequest, TopicName,
};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, Producer, batch, text};
use trialog_tests::crashfs::{CrashFs, Missing, Plan, Rule, SyncKind};
use trialog_tests::ledger::{Ledger, Records};
use trialog_tests::wait::Wait;

/// The topic of a scenario; it has one partition.
pub const TOPIC: &str = "t";
/// How long a broker may take to do what is waited for.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Watches a thread that has a shorter timeout of its own.
const WATCH: Wait = Wait::within(Duration::from_secs(600)).every_ms(2);

/// Success, or the guarantee that was violated.
pub type Checked<T = ()> = Result<T, String>;

fn failed(what: &str) -> impl Fn(std::io::Error) -> String + '_ {
    move |why| format!("{what}: {why}")
}

/// A broker, its disk, and the records that must survive.
pub struct Stage {
    pub fs: CrashFs,
    setup: Setup,
    running: Option<Broker>,
    missing: Option<Rule>,
    /// Records that were acknowledged or read.
    ledger: Ledger<String>,
    ignored: u64,
    /// Of the ignored syncs, those before the scenario was armed.
    unarmed: u64,
    /// The kind and path of every requested sync.
    pub synced: BTreeSet<(SyncKind, String)>,
    /// Length of the broker's log when it was last started.
    log_from: usize,
    _home: tempfile::TempDir,
}

impl Stage {
    /// A node whose disk is empty. `missing` is the sync that is omitted once the scenario [arms](Stage::arm) it.
    pub fn new(missing: Option<Rule>) -> Stage {
        let home = tempfile::tempdir().expect("a home");
        let fs = CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
        Stage {
            setup: Setup::new(Kind::Trialog, home.path(), &fs.path().join("data")),
            fs,
            running: None,
            missing,
            ledger: Ledger::default(),
            ignored: 0,
            unarmed: 0,
            synced: BTreeSet::new(),
            log_from: 0,
            _home: home,
        }
    }

    /// Sets a property for the starts to come.
    pub fn set(&mut self, name: &str, value: &str) {
        self.setup = self.setup.clone().with(name, value);
    }

    /// Formats the directory; an error if the power fails meanwhile.
    pub fn format(&mut self) -> Checked {
        self.setup.try_format()
    }

    /// Formats and starts.
    pub fn begin(&mut self) -> Checked {
        self.format()?;
        self.start()
    }

    /// Starts, and waits until it serves. If the disk freezes meanwhile, the power fails.
    pub fn start(&mut self) -> Checked {
        self.log_from = self.log().len();
        let setup = self.setup.clone();
        let started = std::thread::scope(|scope| {
            let starting = scope.spawn(move || setup.try_start(TIMEOUT));
            WATCH.poll(|| (starting.is_finished() || self.fs.is_frozen()).then_some(()));
            if !starting.is_finished() && self.fs.is_frozen() {
                self.power_cut_while(Plan::lost(), || drop(starting.join()));
                return Err("the power failed before it served".to_owned());
            }
            let started = starting.join().expect("a start does not panic");
            started.map_err(|why| format!("it does not start: {why}"))
        });
        self.running = Some(started?);
        Ok(())
    }

    fn log(&self) -> String {
        let log = fs::read(self.setup.home().join("broker.log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Has the broker found no file of its own damaged since it was started?
    pub fn unharmed(&self) -> Checked {
        let log = self.log();
        let harm = |line: &&str| line.contains("damaged") || line.contains("missing or wrong");
        match log[self.log_from..].lines().find(harm) {
            Some(line) => Err(format!("it found its own files damaged: {line}")),
            None => Ok(()),
        }
    }

    /// From here on the sync is missing. Waits for the disk to be idle first, so that it is the one that is meant.
    pub fn arm(&mut self) {
        self.idle();
        if let Some(rule) = self.missing.take() {
            self.unarmed = self.ignored + self.fs.ignored();
            self.fs.add_rule(rule);
        }
    }

    /// Waits until the disk has had no operation for a moment.
    pub fn idle(&self) {
        let (mut seen, mut since) = (self.fs.operations(), Instant::now());
        Wait::within(Duration::from_secs(2)).every_ms(5).poll(|| {
            let now = self.fs.operations();
            if now != seen {
                (seen, since) = (now, Instant::now());
            }
            (since.elapsed() >= Duration::from_millis(40)).then_some(())
        });
    }

    /// The syncs that were omitted since the scenario was armed, across power cuts.
    pub fn missed(&self) -> u64 {
        self.ignored - self.unarmed
    }

    /// Where a file of the log directory is.
    pub fn path(&self, below: &str) -> PathBuf {
        self.setup.data().join(below)
    }

    /// Names in the log directory or below it.
    pub fn names(&self, below: &str) -> Vec<String> {
        self.fs.names(&format!("data/{below}")).unwrap_or_default()
    }

    /// Waits until `done`. A frozen disk ends the wait.
    pub fn until(&self, what: &str, mut done: impl FnMut(&Stage) -> bool) -> Checked {
        let result = while_powered(&self.fs, || done(self).then_some(()));
        result.ok_or_else(|| format!("in vain was waited for this: {what}"))
    }

    /// kill -9; the disk keeps its unsynced changes.
    pub fn kill(&mut self) {
        if let Some(mut running) = self.running.take() {
            running.kill();
        }
    }

    /// A clean stop.
    pub fn stop(&mut self) -> Checked {
        let running = self.running.as_mut().ok_or("nothing runs")?;
        running.begin_stop();
        // Only a power cut ends a process that waits for a frozen disk.
        let status = while_powered(&self.fs, || running.exit_status());
        let status = status.ok_or("the stop did not complete")?;
        self.running = None;
        match status.success() {
            true => Ok(()),
            false => Err(format!("the stop ended with {status}")),
        }
    }

    /// The power fails, whatever runs.
    pub fn power_cut(&mut self, plan: Plan) {
        self.power_cut_while(plan, || ());
    }

    fn power_cut_while(&mut self, plan: Plan, meanwhile: impl FnOnce()) {
        let syncs = self.fs.syncs();
        self.synced.extend(syncs.into_keys());
        let running = &mut self.running;
        let end = || {
            if let Some(running) = running {
                running.kill();
            }
            meanwhile();
        };
        let report = self.fs.power_cut(plan, end);
        self.ignored += report.expect("the file system comes back").syncs_ignored;
        self.running = None;
    }

    /// Does something with the node until a rule has frozen the disk, and then the power fails. True if it froze; else it was done.
    pub fn power_cut_when_frozen(
        &mut self,
        plan: Plan,
        look: impl FnOnce(&Stage),
        act: impl FnOnce(&Setup) -> Checked + Send,
    ) -> bool {
        let setup = self.setup.clone();
        std::thread::scope(|scope| {
            let acting = scope.spawn(move || act(&setup));
            WATCH.poll(|| (self.fs.is_frozen() || acting.is_finished()).then_some(()));
            let froze = self.fs.is_frozen();
            look(self);
            self.power_cut_while(plan, || drop(acting.join()));
            froze
        })
    }

    pub fn client(&self) -> Checked<Client> {
        let running = self.running.as_ref().ok_or("nothing runs")?;
        let mut client = Client::connect(&running.bootstrap()).map_err(failed("connecting"))?;
        client.timeout(Duration::from_secs(10));
        Ok(client)
    }

    pub fn topic(&self, name: &str, configs: &[(&str, &str)]) -> Checked {
        let created = self.client()?.create_topic(name, 1, configs);
        created.map_err(failed("creating a topic"))
    }

    /// Produces one record with acks=all, and returns its offset. The record must survive.
    pub fn produce(&mut self, value: &str) -> Checked<i64> {
        let offset = self.send(value, PLAIN)?;
        self.ledger.acknowledge((0, offset), value.to_owned());
        Ok(offset)
    }

    /// The offset at which a record is acknowledged; -1 for a duplicate without an offset.
    pub fn send(&self, value: &str, producer: Producer) -> Checked<i64> {
        let bytes = batch(&[value.into()], producer, Compression::None);
        let response = self.client()?.produce(TOPIC, 0, -1, bytes);
        match response.map_err(failed("an acknowledgement"))? {
            (0, offset) => Ok(offset),
            (46, _) => Ok(-1),
            (error, _) => Err(format!("a record was refused with error {error}")),
        }
    }

    /// Reads all records, which must survive from now on.
    pub fn read(&mut self) -> Checked {
        let records = self.records()?;
        self.ledger = Ledger::default();
        for (position, value) in records {
            self.ledger.acknowledge(position, value);
        }
        Ok(())
    }

    fn records(&self) -> Checked<Records<String>> {
        let records = self.client()?.read_all(TOPIC, 0);
        let records = records.map_err(|why| format!("the partition cannot be read: {why}"))?;
        let value = |record: &Record| {
            String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned()
        };
        Ok(records.iter().map(|r| ((0, r.offset), value(r))).collect())
    }

    /// Checks that every record that must survive is at its offset.
    pub fn check(&self) -> Checked {
        match self.records() {
            // A broker replaces a lost log with an empty one, unless its metadata already shows that it had the log.
            Err(why) if self.log()[self.log_from..].contains("/t-0 is missing") => {
                self.compare(&Records::new()).and(Err(why))
            }
            found => self.compare(&found?),
        }
    }

    fn compare(&self, found: &Records<String>) -> Checked {
        match self.ledger.lost(found).first() {
            Some(((_, offset), value)) => Err(format!(
                "{value} was promised at offset {offset}, and is lost"
            )),
            None => Ok(()),
        }
    }

    /// Corrupts the first batch. The broker must detect it, and not silently drop acknowledged records as a torn tail.
    pub fn check_corruption_is_detected(&mut self) -> Checked {
        let file = self.path("t-0/00000000000000000000.log");
        let mut bytes = fs::read(&file).map_err(failed("reading the log"))?;
        bytes[65] ^= 1;
        fs::write(&file, bytes).map_err(failed("writing the log"))?;
        self.fs.settle();
        self.start()?;
        match self.records() {
            Err(_) => Ok(()),
            Ok(found) => Err(format!(
                "rot passed for a torn tail: {} records are left of {}",
                found.len(),
                self.ledger.acknowledged().len()
            )),
        }
    }

    /// First offset of the partition.
    pub fn earliest(&self) -> Checked<i64> {
        self.offset_of(-2)
    }

    /// The offset of the first record that is at least so new, or of a special timestamp.
    pub fn offset_of(&self, timestamp: i64) -> Checked<i64> {
        match self.client()?.offset_of(TOPIC, 0, timestamp) {
            Ok((0, offset)) => Ok(offset),
            other => Err(format!("ListOffsets was answered with {other:?}")),
        }
    }

    pub fn idempotent(&self) -> Checked<Producer> {
        let (id, epoch) = self
            .client()?
            .init_producer_id()
            .map_err(failed("a producer id"))?;
        Ok(Producer {
            id,
            epoch,
            sequence: 0,
        })
    }

    pub fn delete_records(&self, to: i64) -> Checked {
        let part = DeleteRecordsPartition::default()
            .with_partition_index(0)
            .with_offset(to);
        let topic = DeleteRecordsTopic::default()
            .with_name(TopicName(text(TOPIC)))
            .with_partitions(vec![part]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        let response = self.client()?.call(2, &request);
        let response = response.map_err(failed("DeleteRecords"))?;
        match response.topics[0].partitions[0].error_code {
            0 => Ok(()),
            error => Err(format!("DeleteRecords was answered with error {error}")),
        }
    }

    pub fn delete_topic(&self) -> Checked {
        let topic = DeleteTopicState::default().with_name(Some(TopicName(text(TOPIC))));
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        let response = self.client()?.call(6, &request);
        match response.map_err(failed("DeleteTopics"))?.responses[0].error_code {
            0 => Ok(()),
            error => Err(format!("DeleteTopics was answered with error {error}")),
        }
    }

    /// Where the records of a leader's epoch end: (epoch, offset).
    pub fn end_of_epoch(&self, epoch: i32) -> Checked<(i32, i64)> {
        let part = OffsetForLeaderPartition::default()
            .with_partition(0)
            .with_leader_epoch(epoch);
        let topic = OffsetForLeaderTopic::default()
            .with_topic(TopicName(text(TOPIC)))
            .with_partitions(vec![part]);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        let response = self.client()?.call(4, &request);
        let response = response.map_err(failed("OffsetForLeaderEpoch"))?;
        let end = &response.topics[0].partitions[0];
        Ok((end.leader_epoch, end.end_offset))
    }

    /// The time, in ms since 1970.
    pub fn now(&self) -> i64 {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.expect("after 1970").as_millis() as i64
    }

    /// Produces one batch of one record for each timestamp.
    pub fn produce_dated(&self, timestamps: impl Iterator<Item = i64>) -> Checked {
        self.produce_batches(timestamps.map(|timestamp| dated(timestamp, 5)))
    }

    /// A batch that is too large for the journal.
    pub fn produce_large(&self, timestamp: i64) -> Checked {
        self.produce_batches(std::iter::once(dated(timestamp, 300_000)))
    }

    fn produce_batches(&self, batches: impl Iterator<Item = Bytes>) -> Checked {
        use trialog_tests::client::{PRODUCE, produce_request};
        let mut client = self.client()?;
        let mut sent = Vec::new();
        for batch in batches {
            let request = produce_request(TOPIC, 0, -1, batch);
            sent.push(client.send(PRODUCE, &request).map_err(failed("a batch"))?);
        }
        for correlation in sent {
            match client.produced(correlation).map_err(failed("a batch"))? {
                (0, _) => {}
                (error, _) => return Err(format!("a batch was refused with error {error}")),
            }
        }
        Ok(())
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // A process that waits for a frozen disk does not end.
        if self.running.is_some() {
            self.power_cut(Plan::lost());
        }
    }
}

/// Returns the first value, or `None` once the disk has frozen or the timeout has passed.
fn while_powered<T>(fs: &CrashFs, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let outcome = Wait::within(TIMEOUT).every_ms(5).poll(|| {
        let value = attempt();
        (value.is_some() || fs.is_frozen()).then_some(value)
    });
    outcome.flatten()
}

fn dated(timestamp: i64, len: usize) -> Bytes {
    let record = Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: -1,
        timestamp,
        key: None,
        value: Some(vec![b'x'; len].into()),
        headers: Default::default(),
    };
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut out = BytesMut::new();
    RecordBatchEncoder::encode(&mut out, [&record], &options).expect("a batch of a fresh record");
    out.freeze()
}

/// The rule for the `nth` sync of `path`, from 0, and the `count - 1` that follow it.
pub fn missing(kind: SyncKind, path: &str, nth: u64, count: u64) -> Rule {
    Rule::new(kind, path, Missing::These { nth, count })
}
