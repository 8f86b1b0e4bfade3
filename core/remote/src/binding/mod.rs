//! Decides whether this broker may change its object store.
//!
//! Two mistakes of an operator would lose records. A broker can have another store than the rest
//! of its cluster: [`identity`] detects that. And a cluster that was restored from a backup can
//! share the store of its original: [`ownership`] detects that. Both compare small [`objects`] in
//! the store with the [`stamps`] in the metadata topic. Reads of records depend on neither.
//! If the original is down, [`lineage`] still keeps a file copy of the cluster from deleting.
//!
//! The operator overrides all three with a [`rebind`]. A copy of the store passes both checks: only a
//! comparison of the brokers' [`report`]s reveals it, and only a [`check`] shows what it lacks.

mod check;
mod identity;
mod lineage;
mod objects;
mod ownership;
mod rebind;
mod stamps;
mod survey;

use std::time::Duration;

use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_extension::report::store::{BindingReport, Obstacle, StoreProblem};
use trialog_wire::ids::Uuid;

use crate::consumer::Consumer;
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::report::held_deletions;
use check::StoreCheck;
use identity::Identity;
use lineage::{Lineage, Standing};
use objects::Names;
use ownership::Ownership;
use rebind::Rebind;

pub use objects::Marker;
pub use stamps::{STAMP_SHARD, Stamp, Stamps};

/// An obstacle is reported after this time at most. Short ones are normal while a store is bound.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(3);

/// What this broker may do. Without it, the broker only reads.
#[derive(Clone, Debug)]
pub struct Access {
    /// A mount can vanish at any time, so an operation reads this again before it counts.
    pub marker: Marker,
    pub may_delete: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Binding {
    /// The id of the metadata topic that the other fields refer to.
    topic: Uuid,
    identity: Identity,
    ownership: Ownership,
    lineage: Lineage,
    rebind: Rebind,
    check: StoreCheck,
    /// The current obstacle, and when to report it.
    obstacle: Option<(Obstacle, Instant)>,
    /// When to report that this broker writes to the store, but holds its deletions.
    report_hold_at: Option<Instant>,
}

impl Binding {
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) -> Option<Access> {
        if self.topic != consumer.topic {
            *self = Binding::default();
            self.topic = consumer.topic;
        }
        // Before any early return: a run drops the results that are not taken.
        self.check.poll(ctx, consumer);
        consumer.replayed_at(STAMP_SHARD)?;
        let names = Names::new(ctx.logs.store.cluster_id()?, self.topic);
        let stamps = &consumer.catalog.stamps;
        self.rebind.poll(ctx, consumer, &names, &mut self.check);
        if let Some(store) = self.identity.poll(ctx, consumer, &names) {
            let is_binder = self.identity.has_bound(stamps) || self.rebind.has_bound(stamps);
            self.ownership.start_check(ctx, &names, store, is_binder);
        }
        let owns_store = self.ownership.may_delete(ctx);
        self.lineage.poll(ctx, consumer, owns_store);
        let standing = self.lineage.standing();
        self.ownership.poll(ctx, consumer, &names, standing);
        let obstacle = self.identity.obstacle();
        // With outdated metadata, this broker may replay a deposed leader's log, which lacks stamps.
        let obstacle = obstacle.or(self
            .ownership
            .obstacle(consumer)
            .filter(|_| ctx.is_connected));
        let report_at = ctx.now() + check_interval(ctx).min(REPORT_DELAY_MAX);
        if obstacle != self.obstacle.map(|(obstacle, _)| obstacle) {
            self.obstacle = obstacle.map(|obstacle| (obstacle, report_at));
        }
        let store = stamps.store()?;
        let may_write = self.identity.has_found(store) && self.ownership.may_write(stamps);
        let is_held = standing == Standing::Held;
        self.report_hold_at =
            (may_write && is_held).then(|| self.report_hold_at.unwrap_or(report_at));
        mutate!(ctx.cx.mutants, Mutant::DeleteInCopiedCluster => let is_held = false);
        may_write.then(|| Access {
            marker: names.marker(store),
            may_delete: self.ownership.may_delete(ctx) && !is_held,
        })
    }

    /// This broker has uploaded a segment, so earlier backups of the cluster are outdated.
    pub fn on_upload(&mut self, stamps: &Stamps) {
        self.ownership.request_stamp(stamps);
    }

    /// Held deletions, and the missing segments that a check has found.
    pub fn problems(&self, ctx: &Context) -> Vec<StoreProblem> {
        let hold = self.report_hold_at.filter(|at| *at <= ctx.now());
        let hold = hold.map(|_| held_deletions(ctx.logs.config));
        hold.into_iter().chain(self.check.problem()).collect()
    }

    pub fn report(&self, ctx: &Context, stamps: &Stamps) -> BindingReport {
        let url = ctx.logs.config.trialog_remote_url().unwrap_or_default();
        let obstacle = self.obstacle.filter(|(_, at)| *at <= ctx.now());
        let rebind = rebind::pending(ctx, stamps);
        BindingReport {
            url: url.to_owned(),
            obstacle: obstacle.map(|(obstacle, _)| obstacle),
            claim: self.ownership.observed_claim(ctx),
            rebind,
            sample: rebind.and_then(|request| self.rebind.sample(request)),
            check: self.check.report(),
        }
    }
}

/// The time between two reads of the marker.
pub fn check_interval(ctx: &Context) -> Duration {
    ctx.timeout() / 3
}
