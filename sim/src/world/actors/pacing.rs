//! Slows the clients down while a run has used up its budget of events.
//!
//! Tiny segments or a busy cleaner make some seeds ten times as expensive as others, without reaching more rules. With a budget, such a seed
//! alternates between bursts at its full load and quieter periods.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_env::{Actor, Stage};

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

const INTERVAL: u64 = 250 * MILLISECOND;
/// The credit, and the debt, are at most the budget of this many seconds.
const BURST_SECONDS: u64 = 3;
/// The liveness phases mostly wait for timeouts, so their budget is smaller by this factor.
const LIVENESS_DIVISOR: u64 = 2;

/// A token bucket of events.
#[derive(Clone, Debug, Default)]
pub struct Pacing {
    events_per_second: u64,
    /// The number of events that the run may have had by now.
    allowed: u64,
}

impl Actor<Simulation> for Pacing {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        self.events_per_second = u64::from(plan.clients.events_per_second);
        if self.events_per_second > 0 {
            self.allowed = BURST_SECONDS * self.events_per_second;
            env.set_timer::<Self>(INTERVAL);
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        let rate = match env.stage {
            Stage::Safety => self.events_per_second,
            Stage::Liveness => self.events_per_second / LIVENESS_DIVISOR,
            // The deadlines of the later phases assume the clients' own pace.
            _ => {
                env.host.clients.is_over_budget = false;
                return;
            }
        };
        env.host.clients.is_over_budget = self.refill(rate, env.queue.popped());
        env.set_timer::<Self>(env.now + INTERVAL);
    }
}

impl Pacing {
    /// Adds the credit of one interval, and returns whether the run's `events` so far exceed the budget.
    fn refill(&mut self, rate: u64, events: u64) -> bool {
        let burst = BURST_SECONDS * rate;
        let allowed = self.allowed + rate * INTERVAL / SECOND;
        self.allowed = allowed.clamp(events.saturating_sub(burst), events + burst);
        events > self.allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_credit_nor_debt_outlasts_a_burst() {
        let mut pacing = Pacing::default();
        assert!((0..1000).all(|_| !pacing.refill(100, 0)));
        assert!(pacing.refill(100, 326), "idle time saves only one burst");
        let quiet_intervals = (0..).take_while(|_| pacing.refill(100, 1_000_000)).count();
        assert_eq!(quiet_intervals as u64 * INTERVAL, BURST_SECONDS * SECOND);
    }
}
