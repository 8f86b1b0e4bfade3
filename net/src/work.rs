//! Runs [`Job`]s: small ones where they stand, large ones on a thread of their own. What clients send has another thread than what the log
//! reads: a few kilobytes of theirs may take a second to unpack.
//!
//! Under madsim, where threads do not exist, every job runs where it stands.

use std::task::{Context, Poll};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trialog_core::io::Token;
use trialog_core::work::{self, Facts, Job};

/// A hand-off to another core and back takes about 100 us: longer than a checksum of 128 KiB, and as long as
/// the decompression of some 64 KiB.
const INLINE_BYTES: usize = 128 * 1024;
/// What a job may unpack where it stands: more than honest batches of that size do, and no more than some milliseconds of work for
/// one that is made to cost as much as it can.
const INLINE_UNPACKED_BYTES: u64 = 1024 * 1024;

/// The jobs in flight.
pub struct Work {
    /// To the thread of what clients send.
    sent: Option<Jobs>,
    /// To the thread of what the log reads.
    read: Option<Jobs>,
    facts_in: UnboundedSender<(Token, Facts)>,
    facts: UnboundedReceiver<(Token, Facts)>,
}

type Jobs = std::sync::mpsc::Sender<(Token, Job)>;

impl Default for Work {
    fn default() -> Work {
        let (facts_in, facts) = unbounded_channel();
        Work {
            sent: None,
            read: None,
            facts_in,
            facts,
        }
    }
}

impl Work {
    /// Runs `job` at once if it is small and returns its facts; else they come by [`Work::poll`].
    pub fn submit(&mut self, token: Token, job: Job) -> Option<Facts> {
        if cfg!(madsim) {
            return Some(work::run(job));
        }
        let mut job = job;
        if weight(&job) <= INLINE_BYTES {
            job = match work::run_within(job, INLINE_UNPACKED_BYTES) {
                Ok(facts) => return Some(facts),
                Err(job) => job,
            };
        }
        let jobs = match &job {
            Job::Validate { .. } => &mut self.sent,
            Job::Scan { .. } | Job::FindTimestamp { .. } | Job::Unpack { .. } => &mut self.read,
        };
        let jobs = jobs.get_or_insert_with(|| worker(&self.facts_in));
        match jobs.send((token, job)) {
            Ok(()) => None,
            // The worker is gone (it could not start): the loop does the work itself.
            Err(std::sync::mpsc::SendError((_, job))) => Some(work::run(job)),
        }
    }

    /// Takes what came from the thread.
    pub fn poll(&mut self, cx: &mut Context<'_>, out: &mut Vec<(Token, Facts)>) -> Poll<()> {
        match self.facts.poll_recv_many(cx, out, 64) {
            Poll::Ready(n) if n > 0 => Poll::Ready(()),
            _ => Poll::Pending,
        }
    }
}

fn worker(facts: &UnboundedSender<(Token, Facts)>) -> Jobs {
    let (jobs, inbox) = std::sync::mpsc::channel::<(Token, Job)>();
    let facts = facts.clone();
    let body = move || {
        while let Ok((token, job)) = inbox.recv() {
            if facts.send((token, work::run(job))).is_err() {
                return;
            }
        }
    };
    if let Err(error) = std::thread::Builder::new()
        .name("trialog-work".into())
        .spawn(body)
    {
        tracing::warn!(
            "Cannot start the worker thread: {error}. Large batches will delay other requests. Raise the thread limit (`ulimit -u`) and restart the node."
        );
    }
    jobs
}

/// How heavy a job is: the payload bytes that it goes through, as they come.
fn weight(job: &Job) -> usize {
    match job {
        Job::Validate { records, .. } => records.len(),
        Job::Scan { block } | Job::FindTimestamp { block, .. } | Job::Unpack { block } => {
            block.len()
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use trialog_core::wire::batch::{
        BatchHeader, BatchOptions, Compression, HEADER_LEN, RecordToWrite, encode_batch,
        header_and_body,
    };
    use trialog_core::work::ValidateRules;
    use trialog_core::work::codec::compress;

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

    #[test]
    fn a_small_job_that_unpacks_to_much_does_not_hold_up_the_loop() {
        let token = Token {
            room: trialog_core::io::Room::Log,
            slot: 1,
            generation: 0,
        };
        let mut work = Work::default();
        assert!(work.submit(token, zeros(100_000)).is_some());
        let bomb = zeros(10_000_000);
        assert!(weight(&bomb) < 10_000);
        assert!(work.submit(token, bomb).is_none(), "it ran on the loop");
        let told = work.facts.blocking_recv();
        assert!(
            matches!(told, Some((_, Facts::Validated(Ok(_))))),
            "{told:?}"
        );
    }

    #[test]
    fn what_the_log_reads_does_not_wait_for_what_clients_send() {
        let token = |slot| Token {
            room: trialog_core::io::Room::Log,
            slot,
            generation: 0,
        };
        let mut work = Work::default();
        let bomb = zeros(200_000_000);
        for n in 0..5 {
            assert!(work.submit(token(n), bomb.clone()).is_none());
        }
        let block = vec![0; 2 * INLINE_BYTES].into();
        assert!(work.submit(token(9), Job::Scan { block }).is_none());
        let told = work.facts.blocking_recv().map(|(token, _)| token.slot);
        assert_eq!(told, Some(9));
    }
}
