//! Runs the producers and fetchers of a phase on their threads, commits the offsets, and checks that every record arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use trialog_client::member::Member;
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Error, Offsets, TopicPartition};

use super::args::Args;
use super::check_interrupt;
use super::cpu::CpuTime;
use super::feed::Feeds;
use super::fetcher::{Expected, Fetcher, Positions};
use super::phase::{Extent, Phase, Tally};
use super::producer::Producer;

/// The Java consumer's `auto.commit.interval.ms`.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// A commit becomes one batch, which must stay below `message.max.bytes`.
const COMMIT_PARTITIONS_MAX: usize = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The connections of a run.
pub struct Load {
    producers: Vec<Producer>,
    fetchers: Vec<Fetcher>,
    positions: Positions,
    expected: Expected,
    timeout: Duration,
}

/// The result of a phase. A side without connections has no tally.
pub struct Outcome {
    pub produced: Option<Tally>,
    pub consumed: Option<Tally>,
    pub cpu: Option<CpuTime>,
}

type Worker<'scope> = ScopedJoinHandle<'scope, Result<Tally, Error>>;

/// The main thread's part of a phase.
struct Supervisor<'a> {
    phase: &'a Phase,
    positions: &'a Positions,
    member: Option<&'a mut Member>,
    next_commit: Duration,
}

impl Load {
    /// Waits until every partition has a leader that serves it.
    pub fn connect(
        client: &mut Client,
        args: &Args,
        partitions: &[TopicPartition],
    ) -> Result<Load, Error> {
        let mut resolve = |position| {
            offsets::resolve(
                client,
                partitions,
                position,
                &Offsets::new(),
                Isolation::ReadUncommitted,
            )
        };
        let ends = resolve(Position::End)?;
        let (starts, producer_count) = match args.read_only {
            true => (resolve(Position::Start)?, 0),
            false => (ends.clone(), args.producers.into()),
        };
        let positions = Positions::from_iter(
            starts
                .into_iter()
                .map(|(partition, offset)| (partition, Arc::new(AtomicI64::new(offset)))),
        );
        let leaders = client.retry(|client| {
            let routes = client.route(partitions.to_vec())?;
            routes.error.map_or(Ok(routes.by_leader), Err)
        })?;
        let (mut producers, mut fetchers) = (Vec::new(), Vec::new());
        let mut feeds = Feeds::new();
        for (broker, led) in &leaders {
            for subset in distribute(led, producer_count) {
                producers.push(Producer::connect(
                    client, args, broker, &subset, &mut feeds,
                )?);
            }
            for subset in distribute(led, led.len().min(args.fetchers.into())) {
                fetchers.push(Fetcher::connect(
                    client, broker, &subset, &positions, &mut feeds,
                )?);
            }
        }
        let expected = match args.read_only {
            true => Expected::Stored(ends),
            false => Expected::Produced,
        };
        Ok(Load {
            producers,
            fetchers,
            positions,
            expected,
            timeout: client.timeout(),
        })
    }

    /// Runs one phase, until the consumer has all its records.
    pub fn run(&mut self, extent: Extent, member: Option<&mut Member>) -> Result<Outcome, Error> {
        check_interrupt()?;
        let cpu = CpuTime::read();
        let (phase, expected, count) = (
            &Phase::start(extent),
            &self.expected,
            self.producers.len() as u64,
        );
        // A short phase pays for one commit, too.
        let next_commit = COMMIT_INTERVAL.min(phase.duration() / 2);
        let mut supervisor = Supervisor {
            phase,
            positions: &self.positions,
            member,
            next_commit,
        };
        let (produced, consumed) = thread::scope(|scope| {
            let fetchers = Vec::from_iter(self.fetchers.iter_mut().map(|fetcher| {
                scope.spawn(move || fetcher.run(phase, expected).inspect_err(|_| phase.stop()))
            }));
            let producers =
                Vec::from_iter(self.producers.iter_mut().zip(0..).map(|(producer, index)| {
                    scope.spawn(move || {
                        producer
                            .run(phase, index, count)
                            .inspect_err(|_| phase.stop())
                    })
                }));
            let produced = match expected {
                Expected::Stored(ends) => supervisor.await_offsets(ends).map(|()| None),
                Expected::Produced => supervisor.await_producers(producers),
            };
            let drained = match &produced {
                Ok(Some(tally)) if !fetchers.is_empty() => {
                    supervisor.await_records(tally.records, self.timeout)
                }
                _ => Ok(()),
            };
            phase.stop();
            (drained.and(produced), join(fetchers))
        });
        let (produced, consumed) = (produced?, consumed?);
        // Each fetcher has checked the sequence numbers, so equal counts mean equal records.
        if let (Some(produced), Some(consumed)) = (&produced, &consumed)
            && produced.records != consumed.records
        {
            return Err(Error::fatal(format_args!(
                "{} records were acknowledged, but the consumer received {}, and no more within --timeout",
                produced.records, consumed.records
            )));
        }
        Ok(Outcome {
            produced,
            consumed,
            cpu: cpu.and_then(CpuTime::elapsed),
        })
    }

    pub fn close(self) {
        self.fetchers.into_iter().for_each(Fetcher::close);
    }
}

impl Supervisor<'_> {
    fn await_producers(&mut self, producers: Vec<Worker<'_>>) -> Result<Option<Tally>, Error> {
        self.wait_until(|| producers.iter().all(Worker::is_finished))?;
        join(producers)
    }

    /// Gives up after `timeout` without a new record.
    fn await_records(&mut self, records: u64, timeout: Duration) -> Result<(), Error> {
        let (phase, mut consumed, mut progress) = (self.phase, 0, Instant::now());
        self.wait_until(|| {
            if phase.consumed_records() > consumed {
                (consumed, progress) = (phase.consumed_records(), Instant::now());
            }
            consumed >= records || progress.elapsed() > timeout
        })
    }

    fn await_offsets(&mut self, ends: &Offsets) -> Result<(), Error> {
        let (phase, positions) = (self.phase, self.positions);
        self.wait_until(|| {
            let mut pairs = positions.values().zip(ends.values());
            phase.elapsed() >= phase.duration()
                || pairs.all(|(position, end)| position.load(Ordering::Relaxed) >= *end)
        })
    }

    /// Also returns if a thread has failed.
    fn wait_until(&mut self, mut is_done: impl FnMut() -> bool) -> Result<(), Error> {
        while !self.phase.is_stopped() && !is_done() {
            check_interrupt()?;
            if self.phase.elapsed() >= self.next_commit {
                self.commit()?;
                self.next_commit = self.phase.elapsed() + COMMIT_INTERVAL;
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Error> {
        let Some(member) = &mut self.member else {
            return Ok(());
        };
        let mut offsets = self
            .positions
            .iter()
            .map(|(partition, position)| (partition.clone(), position.load(Ordering::Relaxed)));
        while offsets.len() > 0 {
            if !member.commit(&offsets.by_ref().take(COMMIT_PARTITIONS_MAX).collect())? {
                return Err(Error::fatal("the consumer lost its group membership"));
            }
        }
        Ok(())
    }
}

/// Splits `partitions` into `count` subsets. They overlap only if there are too few partitions.
fn distribute(
    partitions: &[TopicPartition],
    count: usize,
) -> impl Iterator<Item = Vec<TopicPartition>> {
    (0..count).map(move |index| {
        partitions[index % partitions.len()..]
            .iter()
            .step_by(count)
            .cloned()
            .collect()
    })
}

fn join(workers: Vec<Worker<'_>>) -> Result<Option<Tally>, Error> {
    let mut total: Option<Tally> = None;
    for worker in workers {
        total
            .get_or_insert_default()
            .merge(worker.join().expect("no worker panics")?);
    }
    Ok(total)
}
