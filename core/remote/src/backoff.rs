//! The delay before a failed request to the object store is repeated:
//! `remote.log.manager.task.retry.*`.

use trialog_base::rng::Purpose;
use trialog_base::time::Instant;

use crate::context::Context;

/// Counts consecutive failures.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff(u32);

impl Backoff {
    /// Counts a failure, and returns the time of the next attempt.
    pub fn after_failure(&mut self, ctx: &Context) -> Instant {
        let config = ctx.logs.config;
        let first_ms = config.remote_log_manager_task_retry_backoff_ms();
        let max_ms = config.remote_log_manager_task_retry_backoff_max_ms();
        let ms = first_ms.saturating_mul(1 << self.0.min(32)).min(max_ms);
        self.0 = self.0.saturating_add(1);
        let jitter = config.remote_log_manager_task_retry_jitter().scaled(1000);
        let (now, rng) = (ctx.now().0, &ctx.cx.rng);
        let drawn = rng.below(2 * jitter + 1, Purpose::RemoteJitter, now, self.0.into());
        let per_mille = (1000 - jitter + drawn).cast_signed();
        ctx.after_ms((ms.saturating_mul(per_mille) / 1000).clamp(1, max_ms))
    }

    pub fn failures(self) -> u32 {
        self.0
    }

    pub fn reset(&mut self) {
        self.0 = 0;
    }
}
