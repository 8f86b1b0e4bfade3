//! Takes a run from the application's first request through the faults to its recovery.

use trialog_sim_base::clock::{MILLISECOND, SECOND};

use super::{HEALING_TIMEOUT, Phase, Run, TICK};
use crate::faults::Schedule;
use crate::feed::Feeder;
use crate::recovery::Recovery;
use crate::verdict::Ending;

impl Run {
    /// Ends the faults and the feed, unless they have ended.
    pub fn end_faults(&mut self) {
        self.suspended = None;
        if !self.is_healed() {
            self.heal_at = Some(self.failover.end);
            self.phase = Phase::Healing {
                deadline: self.now().max(self.injector.pauses_end()) + HEALING_TIMEOUT,
            };
        }
    }

    /// The application has ended, or is being stopped. It gets no more faults, and no more time to catch up.
    pub fn end(&mut self, has_exited: bool) {
        self.history.clients.is_stopping = true;
        // An application that ends by itself must have completed its later work too.
        if has_exited && self.is_complete() {
            self.phase = Phase::Complete {
                cutoff: u64::MAX,
                at: self.now(),
                ending: Ending::Exited,
            };
        }
        self.complete();
    }

    /// The run has reached a limit of its own, so the application is not to blame for work that it
    /// has yet to complete.
    pub fn abort(&mut self) {
        if !self.is_complete() {
            self.end_faults();
            self.phase = Phase::Complete {
                cutoff: 0,
                at: self.now(),
                ending: Ending::CaughtUp,
            };
        }
    }

    /// Advances the time to `end`.
    pub fn advance(&mut self, end: u64) {
        while self.next_tick <= end {
            self.run_cluster(self.next_tick);
            self.tick();
            self.next_tick += TICK;
        }
        self.run_cluster(end);
    }

    pub(super) fn begin_faults(&mut self) {
        let (now, settings) = (self.now(), &self.settings);
        let schedule = Schedule::new(
            settings.seed,
            &settings.faults,
            settings.layout.nodes(),
            self.session(),
            now,
            self.random_faults_duration(),
        );
        let limit = settings.faults.cover_within.or(settings.duration);
        self.phase = Phase::Faults {
            schedule,
            until: settings
                .duration
                .map_or(u64::MAX, |duration| now + duration),
            limit: limit.map_or(u64::MAX, |limit| now + limit),
        };
        self.suspended = None;
        self.heal_at = None;
        self.faults_from.get_or_insert(now);
        self.script.begin(now);
    }

    /// The time over which the faults without a time of their own are spread.
    pub(super) fn random_faults_duration(&self) -> u64 {
        self.settings.duration.unwrap_or(60 * SECOND)
    }

    fn evict_terminated_members(&mut self) {
        for process in &self.terminated {
            let members = self.history.clients.take_members_of(*process).into_iter();
            // Its successor takes the place of a static member.
            self.evictions.add(
                members.filter(|member| !member.is_static),
                self.cluster.now() + 5 * TICK,
            );
        }
    }

    /// Whether the faults have had their time at `until`, or must go on for their coverage.
    fn may_end_faults(&self, until: u64, limit: u64) -> bool {
        let now = self.now();
        let is_covered = || self.hits.is_complete(now) && self.readiness.has_started(now);
        let is_futile = || self.is_out_of_work() || self.effects.ineffective_kind().is_some();
        limit <= now || (until <= now && (is_covered() || is_futile()))
    }

    fn resume_faults_for_coverage(&mut self) {
        if let Some(Phase::Faults { limit, .. }) = self.suspended
            && self.now() < limit
            && !self.is_complete()
            && self.hits.missing().next().is_some()
            && !self.is_out_of_work()
            && self.effects.ineffective_kind().is_none()
            && let Some(faults) = self.suspended.take()
        {
            self.phase = faults;
            self.heal_at = None;
        }
    }

    pub(super) fn session(&self) -> u64 {
        self.cluster
            .view()
            .config()
            .broker_session_timeout_ms()
            .unsigned_abs()
            * MILLISECOND
    }

    fn tick(&mut self) {
        self.effects.advance(self.now());
        self.discard_unseen_faults();
        self.resume_faults_for_coverage();
        let (now, is_healed) = (self.now(), self.is_healed());
        self.history.follow_logs(now, self.cluster.view());
        if self.heal_at.take_if(|at| *at <= now).is_some() {
            self.cluster.heal();
        }
        self.end_call_faults(is_healed);
        self.resume_held_requests();
        self.evict_terminated_members();
        self.evictions.advance(&mut self.cluster);
        if let Some(feeder) = &mut self.feeder {
            feeder.advance(&mut self.cluster, &self.history, !is_healed);
        }
        // A plan that has ended has no coverage to resume for.
        if matches!(self.phase, Phase::Faults { .. }) && self.advance_tail() {
            return self.end_faults();
        }
        match self.phase {
            Phase::Faults { until, limit, .. } if self.may_end_faults(until, limit) => {
                let faults = std::mem::replace(&mut self.phase, Phase::Waiting);
                self.end_faults();
                self.suspended = Some(faults);
            }
            Phase::Waiting | Phase::Faults { .. } => self.advance_faults(),
            Phase::Healing { deadline } => {
                let is_idle = self.feeder.as_ref().is_none_or(Feeder::is_idle)
                    && self.evictions.is_idle()
                    && self.effects.is_idle()
                    && self.heal_at.is_none()
                    && self.injector.pauses_end() <= now;
                if (is_idle && self.cluster.view().is_healthy()) || deadline <= now {
                    self.phase = Phase::Recovery(Recovery::new(now, self.settings.recovery));
                }
            }
            Phase::Recovery(mut recovery) if (now - recovery.started_at).is_multiple_of(SECOND) => {
                let cutoff = recovery.started_at;
                self.phase = match recovery.advance(now, self.backlog(cutoff)) {
                    Some(ending) => Phase::Complete {
                        cutoff,
                        at: now,
                        ending,
                    },
                    None => Phase::Recovery(recovery),
                };
            }
            Phase::Recovery(_) | Phase::Complete { .. } => {}
        }
    }
}
