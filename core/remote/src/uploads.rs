//! Chooses the segments to upload: for each partition that this broker leads, the oldest one without a copy, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use trialog_base::rng::Purpose;
use trialog_wire::ids::{LeaderEpoch, LogId, Uuid};

use crate::consumer::Consumer;
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::transfer::Transfer;
use crate::verification::Verification;

#[derive(Clone, Debug)]
enum Pass {
    First(Box<Verification>),
    Second(Box<Transfer>),
}

#[derive(Clone, Debug, Default)]
pub struct Uploads {
    /// An upload ends with its leader epoch, because the log may then be truncated.
    running: BTreeMap<LogId, (LeaderEpoch, Pass)>,
    /// The partitions that may have a segment to upload. They are served round-robin, from `cursor` on.
    candidates: BTreeSet<LogId>,
    cursor: LogId,
    attempts: u64,
    /// The upload that the rate limit serves first.
    next_grant: LogId,
}

impl Uploads {
    pub fn consider(&mut self, log: LogId) {
        self.candidates.insert(log);
    }

    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) {
        let mut first = self.running.split_off(&self.next_grant);
        let mut poll = |log: &LogId, (epoch, pass): &mut (LeaderEpoch, Pass)| {
            let pace = ctx.io.upload_pace;
            let continues = uploading_epoch(ctx, *log) == Some(*epoch)
                && advance(ctx, consumer, *log, pass).is_some();
            if let (false, Pass::Second(transfer)) = (continues, pass) {
                transfer.abort(ctx);
            }
            if ctx.io.upload_pace != pace {
                self.next_grant = LogId(log.0 + 1);
            }
            continues
        };
        first.retain(&mut poll);
        self.running.retain(poll);
        self.running.append(&mut first);
        while self.running.len()
            < ctx.logs.config.remote_log_manager_copier_thread_pool_size() as usize
            && let Some(&log) = self
                .candidates
                .range(self.cursor..)
                .next()
                .or(self.candidates.first())
        {
            self.candidates.remove(&log);
            self.cursor = LogId(log.0 + 1);
            self.start(ctx, log);
        }
    }

    fn start(&mut self, ctx: &mut Context, log: LogId) -> Option<()> {
        let epoch = uploading_epoch(ctx, log).filter(|_| !self.running.contains_key(&log))?;
        let view = ctx.view(log)?;
        let (tiering, start) = (view.config.tiering?, view.start);
        let segment = ctx
            .logs
            .store
            .closed_segment(log, view.copied_end.max(start))?;
        let age_ms = ctx.cx.now.wall.0.saturating_sub(segment.newest_ms).max(0);
        let is_due = (0..=age_ms).contains(&tiering.copy_lag_ms)
            || (0..=segment.bytes_after.cast_signed()).contains(&tiering.copy_lag_bytes);
        let end = segment.offsets.end;
        if is_due
            && (end <= ctx.last_stable_offset(log)
                || ctx.cx.mutants.has(Mutant::UploadUnstableRecords))
        {
            self.attempts += 1;
            let id = Uuid(ctx.cx.rng.bits(Purpose::RemoteSegmentId, 0, self.attempts));
            let verification = Verification::start(ctx, log, id, segment, start);
            self.running
                .insert(log, (epoch, Pass::First(Box::new(verification))));
        }
        Some(())
    }
}

fn uploading_epoch(ctx: &Context, log: LogId) -> Option<LeaderEpoch> {
    ctx.view(log)?
        .config
        .tiering
        .filter(|tiering| !tiering.is_copy_disabled)?;
    ctx.leader_epoch(log)
}

/// `None` once the upload has ended.
fn advance(ctx: &mut Context, consumer: &Consumer, log: LogId, pass: &mut Pass) -> Option<()> {
    if let Pass::First(verification) = pass
        && let ControlFlow::Break(verified) = verification.poll(ctx)
    {
        *pass = Pass::Second(Box::new(Transfer::start(ctx, consumer, log, verified?)?));
    }
    match pass {
        Pass::First(_) => Some(()),
        Pass::Second(transfer) => transfer.poll(ctx, consumer),
    }
}
