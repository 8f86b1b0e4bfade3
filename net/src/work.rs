//! Runs [`Job`]s: checksums, validation and decompression.
//!
//! A hand-off to another core costs more than a small job, so each submission runs inline up to a budget and the rest goes to worker threads.
//! Submissions grow with the load, so a busy node hands off most of its jobs. Clients' batches have their own threads: a few kilobytes of
//! them can take a second to decompress, which must not delay replication or recovery. Compaction and the planning of moves share
//! threads with a low priority, and never run inline.
//!
//! A job, or the window of its codec, may hold all that it has decompressed. So the queue counts
//! those bytes, and jobs that exceed their allowance run one at a time on a thread of their own.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trialog_base::io::Token;
use trialog_base::work::decoders::Decoders;
use trialog_base::work::{self, Job, JobResult};
use trialog_platform::Priority;
use trialog_wire::wire::batch::{BatchHeader, Compression};

use crate::pool::{Pool, Queue, Worker};

/// The [`cost`] that is worth a hand-off.
const HANDOFF_COST: usize = 256 * 1024;
/// Without spare cores a hand-off gains no throughput, so only latency limits the inline [`cost`].
const INLINE_COST_MAX: usize = 4 << 20;
/// An inline job that decompresses more than this restarts on a worker.
const INLINE_UNPACKED_BYTES: u64 = 1024 * 1024;
/// The most that a worker's job may decompress, whatever the memory.
const WORKER_UNPACKED_BYTES_MAX: u64 = 32 << 20;

/// The size of the pools of workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobThreads {
    /// The most threads for each of the three kinds of jobs.
    pub count: usize,
    /// The budget for the bytes that they decompress at a time.
    pub memory_bytes: u64,
}

impl JobThreads {
    /// A worker's job that decompresses more than this restarts on the thread for large jobs. Two
    /// pools divide the budget, because compaction has a limit of its own.
    fn unpacked_bytes(self) -> u64 {
        (self.memory_bytes / (2 * self.count.max(1) as u64))
            .clamp(INLINE_UNPACKED_BYTES, WORKER_UNPACKED_BYTES_MAX)
    }
}

/// A finished job.
pub type JobCompletion = (Token, JobResult);
type Chunk = Vec<(Token, Job)>;

/// Runs jobs. The default has no threads and runs every job inline.
#[derive(Default)]
pub struct Work {
    workers: Option<Workers>,
    /// For the inline jobs.
    decoders: Decoders,
}

struct Workers {
    inline_budget: usize,
    /// Jobs that the workers have, or whose results are in `results`.
    in_flight: usize,
    /// Dropped before the pools, so that the workers skip their remaining jobs.
    results: UnboundedReceiver<Vec<JobCompletion>>,
    /// For the log's jobs, for clients' batches, and for compaction.
    pools: [Pool<Chunk>; 3],
    /// The thread for large jobs. Only the other workers submit to it.
    _large_jobs: Pool<Chunk>,
}

struct JobWorker {
    decoders: Decoders,
    results: UnboundedSender<Vec<JobCompletion>>,
    /// Takes the jobs that exceed `unpacked_bytes`. `None` for the worker that runs them.
    large_jobs: Option<Arc<Queue<Chunk>>>,
    unpacked_bytes: u64,
}

impl Work {
    /// Starts the pools.
    ///
    /// # Errors
    /// If a thread cannot start.
    pub fn start(threads: JobThreads, has_spare_cores: bool) -> io::Result<Work> {
        let (sender, results) = unbounded_channel();
        let results_of_large = sender.clone();
        let large_jobs = Pool::start("trialog-unpack", 1, move || JobWorker {
            decoders: Decoders::default(),
            results: results_of_large.clone(),
            large_jobs: None,
            unpacked_bytes: u64::MAX,
        })?;
        let large_queue = Arc::clone(&large_jobs.queue);
        let new_worker = move || JobWorker {
            decoders: Decoders::default(),
            results: sender.clone(),
            large_jobs: Some(Arc::clone(&large_queue)),
            unpacked_bytes: threads.unpacked_bytes(),
        };
        let workers = Workers {
            inline_budget: if has_spare_cores {
                HANDOFF_COST
            } else {
                INLINE_COST_MAX
            },
            in_flight: 0,
            pools: [
                Pool::start("trialog-scan", threads.count, new_worker.clone())?,
                Pool::start("trialog-check", threads.count, new_worker.clone())?,
                Pool::start(
                    "trialog-clean",
                    threads.count,
                    Priority::Low.apply(new_worker),
                )?,
            ],
            results,
            _large_jobs: large_jobs,
        };
        Ok(Work {
            workers: Some(workers),
            decoders: Decoders::default(),
        })
    }

    /// Takes all of `jobs`. Appends the results of inline jobs to `done`; [`Work::poll`] returns the others.
    pub(crate) fn submit(&mut self, jobs: &mut Chunk, done: &mut Vec<JobCompletion>) {
        let Work { workers, decoders } = self;
        let Some(workers) = workers else {
            return done.extend(jobs.drain(..).map(|job| run(job, decoders)));
        };
        let mut budget = workers.inline_budget;
        let mut chunks: [(Chunk, usize); 3] = Default::default();
        for (token, mut job) in jobs.drain(..) {
            let mut cost = cost(&job);
            if cost <= budget {
                budget -= cost;
                match work::run_within(job, decoders, INLINE_UNPACKED_BYTES) {
                    Ok(result) => {
                        done.push((token, result));
                        continue;
                    }
                    Err(large) => (job, cost) = (large, HANDOFF_COST),
                }
                budget = 0;
            }
            let kind = match job {
                Job::Scan { .. }
                | Job::ScanEach(_)
                | Job::SkipCorruption { .. }
                | Job::FindTimestamp { .. }
                | Job::Unpack { .. }
                | Job::ListBatches(_)
                | Job::DeadLetters(_) => 0,
                Job::Validate { .. } => 1,
                Job::MapKeys(_) | Job::Clean(_) | Job::MatchKeys(_) | Job::PlanMoves(_) => 2,
            };
            let (chunk, chunk_cost) = &mut chunks[kind];
            chunk.push((token, job));
            workers.in_flight += 1;
            *chunk_cost += cost;
            if *chunk_cost >= HANDOFF_COST {
                workers.pools[kind]
                    .queue
                    .push([std::mem::take(&mut chunks[kind]).0]);
            }
        }
        for (pool, (chunk, _)) in workers.pools.iter().zip(chunks) {
            if !chunk.is_empty() {
                pool.queue.push([chunk]);
            }
        }
    }

    /// Appends the results of the workers to `done`, or wakes `cx` when there are some.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<JobCompletion>) -> Poll<()> {
        let Some(workers) = self
            .workers
            .as_mut()
            .filter(|workers| workers.in_flight > 0)
        else {
            return Poll::Pending;
        };
        let mut chunks = Vec::new();
        let polled = workers.results.poll_recv_many(cx, &mut chunks, 64);
        workers.in_flight -= chunks.iter().map(Vec::len).sum::<usize>();
        polled.map(|_| done.extend(chunks.into_iter().flatten()))
    }
}

impl Worker<Chunk> for JobWorker {
    fn batch_size(&self, _queued: &VecDeque<Chunk>) -> usize {
        1
    }

    fn run(&mut self, chunks: Vec<Chunk>, _queue: &Arc<Queue<Chunk>>) {
        let mut done = Vec::new();
        for job in chunks.into_iter().flatten() {
            if self.results.is_closed() {
                return;
            }
            done.extend(self.run_or_hand_off(job));
        }
        if !done.is_empty() {
            // The driver may have ended.
            let _ = self.results.send(done);
        }
    }
}

impl JobWorker {
    fn run_or_hand_off(&mut self, (token, job): (Token, Job)) -> Option<JobCompletion> {
        let Some(large_jobs) = &self.large_jobs else {
            return Some(run((token, job), &mut self.decoders));
        };
        match work::run_within(job, &mut self.decoders, self.unpacked_bytes) {
            Ok(result) => Some((token, result)),
            Err(job) => {
                large_jobs.push([vec![(token, job)]]);
                None
            }
        }
    }
}

fn run((token, job): (Token, Job), decoders: &mut Decoders) -> JobCompletion {
    (token, work::run_with(job, decoders))
}

/// Estimates the CPU time of a job, in bytes of uncompressed records to validate.
fn cost(job: &Job) -> usize {
    match job {
        Job::Validate { records, rules } => {
            let source = BatchHeader::decode(records)
                .ok()
                .and_then(|header| header.compression());
            let uses_codec = [source, rules.compression]
                .into_iter()
                .flatten()
                .any(|codec| codec != Compression::None);
            records.len() * if uses_codec { 32 } else { 1 }
        }
        // With spare cores, the checksums of a cold read or of a busy follower leave the stepping thread.
        Job::Scan { block } | Job::SkipCorruption { block, .. } => block.len(),
        Job::ScanEach(blocks) => blocks.iter().map(|block| block.len()).sum(),
        Job::FindTimestamp { block, .. } | Job::Unpack { block } => block.len() * 8,
        // Only headers, and a bounded number of them.
        Job::ListBatches(parts) => parts.len() / 64,
        Job::DeadLetters(job) => job.originals.len() * 8 + job.letters.len() * 1024,
        Job::MapKeys(_) | Job::Clean(_) | Job::MatchKeys(_) | Job::PlanMoves(_) => {
            INLINE_COST_MAX + 1
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use trialog_base::work::ValidateRules;
    use trialog_base::work::codec::compress;
    use trialog_wire::wire::batch::{
        BatchHeader, BatchOptions, Compression, HEADER_LEN, RecordToWrite, encode_batch,
        header_and_body,
    };

    /// A batch whose only record has a value of so many zeros.
    fn zeros(len: usize) -> Job {
        let record = RecordToWrite {
            value: Some(vec![0; len].into()),
            ..RecordToWrite::default()
        };
        let plain = encode_batch(BatchOptions::default(), &[record]);
        let mut header = BatchHeader::decode(&plain).expect("a batch");
        header.attributes |= Compression::Zstd.id();
        let mut records = &plain[HEADER_LEN..];
        let packed = compress(Compression::Zstd, 3, &mut records, usize::MAX).expect("it fits");
        Job::Validate {
            records: header_and_body(&mut header, &packed),
            rules: ValidateRules::default(),
        }
    }

    /// Returns the indexes of the jobs that ran inline.
    fn submit(work: &mut Work, jobs: Vec<Job>) -> Vec<u32> {
        let token = |slot| Token {
            component: trialog_base::io::Component::Log,
            slot,
            generation: 0,
        };
        let mut done = Vec::new();
        work.submit(&mut (0..).map(token).zip(jobs).collect(), &mut done);
        done.iter().map(|(token, _)| token.slot).collect()
    }

    fn receive(work: &mut Work) -> Vec<JobCompletion> {
        work.workers
            .as_mut()
            .unwrap()
            .results
            .blocking_recv()
            .unwrap()
    }

    fn threads(count: usize) -> JobThreads {
        JobThreads {
            count,
            memory_bytes: 128 << 20,
        }
    }

    fn scan(cost: usize) -> Job {
        Job::Scan {
            block: vec![0; cost].into(),
        }
    }

    #[test]
    fn the_workers_divide_the_budget() {
        let allowances = [1, 8, 1_000].map(|count| threads(count).unpacked_bytes());
        assert_eq!(allowances, [32 << 20, 8 << 20, 1 << 20]);
    }

    #[test]
    fn a_decompression_bomb_moves_to_a_worker() {
        let mut work = Work::start(threads(1), true).unwrap();
        let bomb = zeros(10_000_000);
        assert!(cost(&bomb) < HANDOFF_COST / 2);
        assert_eq!(submit(&mut work, vec![zeros(100_000), bomb]), [0]);
        assert!(matches!(
            receive(&mut work)[..],
            [(_, JobResult::Validated(Ok(_)))]
        ));
    }

    #[test]
    fn jobs_beyond_the_budget_go_to_workers_in_chunks() {
        let mut work = Work::start(threads(2), true).unwrap();
        assert_eq!(submit(&mut work, vec![scan(HANDOFF_COST / 2); 7]), [0, 1]);
        let mut sizes = [(); 3].map(|()| receive(&mut work).len());
        sizes.sort_unstable();
        assert_eq!(sizes, [1, 2, 2]);
    }

    #[test]
    fn a_scan_does_not_wait_for_client_batches() {
        let mut work = Work::start(threads(1), true).unwrap();
        let mut jobs = vec![zeros(200_000_000); 50];
        jobs.push(scan(2 * HANDOFF_COST));
        assert!(submit(&mut work, jobs).is_empty());
        let mut results = std::iter::repeat_with(|| receive(&mut work)).flatten();
        assert!(results.position(|(token, _)| token.slot == 50) < Some(50));
    }
}
