//! The coordinator's state machine on its own. After every turn, its state must equal the replay of its records.

use trialog_base::io::Effects;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{ExpiryTime, Now, WallMs};
use trialog_wire::ids::RequestId;

use super::*;

const ID: Str = Str::from_static("id");
const TIMEOUT_MS: i32 = 60_000;
const LAST_EPOCH: i16 = i16::MAX - 1;

struct Bench {
    machine: Transactions,
    image: Image,
    config: Config,
    now: Now,
    log: Vec<Record>,
    /// The decisions whose markers are not written.
    endings: Vec<Ending>,
    /// The id and first epoch that the next request may use.
    spare: Producer,
}

impl Bench {
    fn new(transaction_version: i16, first_epoch: i16) -> Bench {
        let mut image = Image::default();
        let feature = features::TRANSACTION_VERSION.into();
        image.features.insert(feature, transaction_version);
        Bench {
            machine: Transactions::default(),
            image,
            config: Config::single(1, &["/a"], &[]).expect("valid"),
            now: Now {
                mono: Instant(1_000_000_000),
                wall: WallMs(1_700_000_000_000),
            },
            log: Vec::new(),
            endings: Vec::new(),
            spare: Producer::new(100, first_epoch),
        }
    }

    fn ctx(&mut self, act: impl FnOnce(&mut Transactions, &mut TxnContext)) -> Vec<Response> {
        let (mut mutants, mut out) = (Mutants::NONE, Effects::default());
        let (rng, mut drawn) = (Rng::new([1; 32]), 0);
        let (image, config) = (&self.image, &self.config);
        let mut ctx = TxnContext::new(
            self.now,
            image,
            config,
            &mut mutants,
            &mut out,
            &rng,
            &mut drawn,
        );
        act(&mut self.machine, &mut ctx);
        self.log.append(&mut ctx.records);
        self.endings.append(&mut ctx.actions);
        self.machine.check();
        let mut persistent = self.machine.ids.clone();
        persistent
            .values_mut()
            .for_each(|state| state.last_epoch = None);
        assert_eq!(persistent, self.replayed().ids);
        ctx.replies
            .into_iter()
            .map(|(_, response)| response)
            .collect()
    }

    fn replayed(&self) -> Transactions {
        let mut machine = Transactions::default();
        for record in &self.log {
            machine.replay(record, None).expect("our own record");
        }
        machine
    }

    fn fail_over(&mut self) {
        self.machine = self.replayed();
        self.endings.clear();
        self.ctx(|machine, ctx| machine.resume(ctx));
    }

    /// Returns the response, unless the request is parked.
    fn request(&mut self, request: Request) -> Option<Response> {
        self.spare.id.0 += 1;
        let sender = Sender {
            waiter: Waiter {
                request: RequestId(1),
                part: 0,
            },
            spare: request.may_need_producer_id().then_some(self.spare),
        };
        self.ctx(|machine, ctx| machine.handle(ctx, sender, request))
            .pop()
    }

    fn init(&mut self, expected: Option<Producer>) -> Option<Response> {
        let timeout_ms = TIMEOUT_MS;
        self.request(Request::Write(
            ID,
            Write::Init {
                timeout_ms,
                expected,
            },
        ))
    }

    fn add(&mut self, producer: Producer) -> Option<Response> {
        let write = Write::Add {
            producer,
            partitions: partitions(&[0]),
            bumps_epoch: false,
        };
        self.request(Request::Write(ID, write))
    }

    fn end(&mut self, producer: Producer, commit: bool, bumps_epoch: bool) -> Option<Response> {
        let write = Write::End {
            producer,
            commit,
            bumps_epoch,
        };
        self.request(Request::Write(ID, write))
    }

    /// A producer with an open transaction.
    fn open(&mut self) -> Producer {
        let producer = producer_in(self.init(None));
        assert_eq!(self.add(producer), added());
        producer
    }

    /// Completes the only pending decision. Returns its marker, and the responses to parked requests.
    fn write_markers(&mut self) -> (Marker, Vec<Response>) {
        let [ending] = &std::mem::take(&mut self.endings)[..] else {
            panic!("expected one decision");
        };
        let responses = self.ctx(|machine, ctx| _ = machine.complete(ctx, &ID, ending.marker));
        (ending.marker, responses)
    }

    fn wait(&mut self, ms: u64) -> Vec<Response> {
        self.now.mono = self.now.mono + Duration::from_millis(ms);
        self.now.wall.0 += ms as i64;
        self.ctx(|machine, ctx| while machine.on_timer(ctx) {})
    }

    fn state(&self) -> Option<State> {
        self.machine.ids.get(&ID).map(|current| current.state)
    }
}

fn partitions(indexes: &[i32]) -> BTreeSet<TopicPartition> {
    indexes.iter().map(|index| ("t".into(), *index)).collect()
}

fn producer_in(response: Option<Response>) -> Producer {
    match response {
        Some(Ok(Reply::Producer(producer))) => producer,
        other => panic!("expected a producer, found {other:?}"),
    }
}

fn added() -> Option<Response> {
    Some(Ok(Reply::Rejected(BTreeMap::new())))
}

fn failed(error: ErrorCode) -> Option<Response> {
    Some(Err(error))
}

fn after(producer: Producer, epochs: i16) -> Producer {
    Producer::new(producer.id.0, producer.epoch + epochs)
}

#[test]
fn version_2_gives_each_transaction_an_epoch_and_recognises_retries() {
    let mut bench = Bench::new(2, 0);
    let first = bench.open();
    let second = producer_in(bench.end(first, true, true));
    assert_eq!(second, after(first, 1));
    assert_eq!(bench.write_markers().0.producer, second);
    bench.fail_over();
    assert_eq!(producer_in(bench.end(first, true, true)), second);
    let invalid = failed(ErrorCode::INVALID_TXN_STATE);
    assert_eq!(bench.end(first, false, true), invalid);
    assert_eq!(bench.end(second, true, true), invalid);
    assert_eq!(bench.add(first), failed(ErrorCode::PRODUCER_FENCED));
    // An abort without partitions takes an epoch too.
    assert_eq!(producer_in(bench.end(second, false, true)), after(first, 2));
}

#[test]
fn an_older_client_keeps_its_epoch() {
    let mut bench = Bench::new(2, 0);
    let producer = bench.open();
    assert_eq!(producer_in(bench.end(producer, false, false)), producer);
    let (marker, _) = bench.write_markers();
    assert_eq!((marker.producer, marker.version), (producer, 0));
    assert_eq!(producer_in(bench.end(producer, false, false)), producer);
    let invalid = failed(ErrorCode::INVALID_TXN_STATE);
    assert_eq!(bench.end(producer, true, false), invalid);
}

#[test]
fn a_commit_after_the_timeout_is_fenced() {
    let mut bench = Bench::new(2, 0);
    let producer = bench.open();
    bench.wait(900_000);
    assert!(!bench.write_markers().0.commit);
    assert_eq!(
        bench.end(producer, true, true),
        failed(ErrorCode::PRODUCER_FENCED)
    );
}

#[test]
fn a_request_waits_for_the_previous_markers_but_not_for_ever() {
    let mut bench = Bench::new(2, 0);
    let first = bench.open();
    let second = producer_in(bench.end(first, true, true));
    assert_eq!(bench.add(second), None);
    assert_eq!(bench.wait(99), []);
    assert_eq!(bench.wait(1), [Err(ErrorCode::CONCURRENT_TRANSACTIONS)]);
    assert_eq!(bench.add(second), None);
    assert_eq!(bench.write_markers().1.pop(), added());
    assert_eq!(bench.state(), Some(State::Ongoing));
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_its_owner() {
    for version in [0, 1, 2] {
        let mut bench = Bench::new(version, 0);
        let old = bench.open();
        assert_eq!(bench.init(None), None);
        let (marker, mut responses) = bench.write_markers();
        assert_eq!((marker.producer, marker.commit), (after(old, 1), false));
        assert_eq!(producer_in(responses.pop()), after(old, 2));
        let fenced = failed(ErrorCode::PRODUCER_FENCED);
        assert_eq!(bench.end(old, true, version == 2), fenced);
        assert_eq!(bench.init(Some(old)), fenced);
        let format = bench.log[0].value.as_ref().map(|value| value[1]);
        assert_eq!(format, Some(u8::from(version > 0)));
    }
}

#[test]
fn a_retried_epoch_bump_gets_the_same_epoch() {
    for first_epoch in [0, LAST_EPOCH - 1, LAST_EPOCH] {
        let mut bench = Bench::new(1, first_epoch);
        let old = producer_in(bench.init(None));
        let new = producer_in(bench.init(Some(old)));
        assert_eq!(new.id != old.id, first_epoch == LAST_EPOCH);
        for _ in 0..2 {
            assert_eq!(producer_in(bench.init(Some(old))), new);
        }
    }
}

#[test]
fn the_last_epoch_ends_with_a_new_producer_id_that_survives_failovers() {
    let mut bench = Bench::new(2, LAST_EPOCH);
    let old = bench.open();
    let new = producer_in(bench.end(old, true, true));
    assert!(new.id != old.id && new.epoch == 0);
    bench.fail_over();
    assert_eq!(bench.write_markers().0.producer, after(old, 1));
    bench.fail_over();
    assert_eq!(producer_in(bench.end(old, true, true)), new);
    assert_eq!(bench.add(new), added());
}

#[test]
fn no_producer_gets_the_epoch_of_a_timeout_in_the_last_one() {
    for aborts in [true, false] {
        let mut bench = Bench::new(2, LAST_EPOCH);
        let old = bench.open();
        bench.wait(71_000);
        assert_eq!(bench.write_markers().0.producer.epoch, i16::MAX);
        let recover = |bench: &mut Bench| match aborts {
            true => producer_in(bench.end(old, false, true)),
            false => producer_in(bench.init(Some(old))),
        };
        let new = recover(&mut bench);
        assert!(new.id != old.id && new.epoch == 0);
        assert_eq!(recover(&mut bench), new);
    }
}

#[test]
fn a_transaction_times_out_whatever_the_clock_of_the_next_coordinator() {
    let mut bench = Bench::new(2, 0);
    bench.open();
    bench.now.wall.0 -= 3_600_000;
    bench.fail_over();
    bench.wait(59_999);
    assert_eq!(bench.state(), Some(State::Ongoing));
    bench.wait(10_001);
    assert_eq!(bench.state(), Some(State::PrepareAbort));
}

#[test]
fn an_idle_id_expires() {
    let mut bench = Bench::new(2, 0);
    let producer = producer_in(bench.init(None));
    bench.wait(7 * 24 * 3_600_000 - 1);
    assert_eq!(bench.state(), Some(State::Empty));
    bench.wait(3_600_001);
    assert_eq!(bench.state(), None);
    let unknown = failed(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    assert_eq!(bench.add(producer), unknown);
}

#[test]
fn a_load_without_a_trusted_clock_delays_an_expiry_by_one_check() {
    let mut bench = Bench::new(2, 0);
    bench.init(None);
    bench.wait(7 * 24 * 3_600_000 - 1);
    bench.machine = bench.replayed();
    bench.ctx(|machine, ctx| {
        ctx.expiry = ExpiryTime::UNKNOWN;
        machine.resume(ctx);
    });
    bench.wait(3_600_001);
    assert_eq!(bench.state(), None);
}

#[test]
fn verification_accepts_only_the_partitions_of_the_open_transaction() {
    let mut bench = Bench::new(2, 0);
    let producer = bench.open();
    let verify = || Request::Verify(ID, producer, partitions(&[0, 1]));
    let missing = BTreeMap::from([(("t".into(), 1), ErrorCode::TRANSACTION_ABORTABLE)]);
    assert_eq!(bench.request(verify()), Some(Ok(Reply::Rejected(missing))));
    bench.end(producer, false, false);
    let concurrent = failed(ErrorCode::CONCURRENT_TRANSACTIONS);
    assert_eq!(bench.request(verify()), concurrent);
}

/// A deposed coordinator cannot commit that record, so it never responds.
#[test]
fn a_client_that_adds_a_partition_again_waits_for_a_record() {
    let mut bench = Bench::new(1, 0);
    let producer = bench.open();
    let records = bench.log.len();
    assert_eq!(bench.add(producer), added());
    assert_eq!(bench.log.len(), records + 1);
}

#[test]
fn a_repeated_commit_in_the_same_epoch_waits_for_a_record() {
    let mut bench = Bench::new(1, 0);
    let producer = bench.open();
    bench.end(producer, true, false);
    bench.write_markers();
    let records = bench.log.len();
    assert_eq!(producer_in(bench.end(producer, true, false)), producer);
    assert_eq!(bench.log.len(), records + 1);
    assert!(bench.endings.is_empty());
}
