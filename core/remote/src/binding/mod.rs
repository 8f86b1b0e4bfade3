//! Decides whether this broker may change its object store.
//!
//! Two mistakes of an operator would lose records. A broker can have another store than the rest
//! of its cluster: [`identity`] detects that. And a cluster that was restored from a backup can
//! share the store of its original: [`ownership`] detects that. Both compare small [`objects`] in
//! the store with the [`stamps`] in the metadata topic. Reads of records depend on neither.

mod identity;
mod objects;
mod ownership;
mod stamps;

use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::Uuid;

use crate::consumer::Consumer;
use crate::context::Context;
use identity::Identity;
use objects::Names;
use ownership::Ownership;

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

/// Why a broker does not change a store that it can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The store is not the cluster's, or has lost the marker and all sampled copies.
    WrongStore,
    /// No other broker has seen this store.
    Unconfirmed,
    /// Another cluster with the same id has used the store.
    RestoredCopy,
}

#[derive(Clone, Debug, Default)]
pub struct Binding {
    /// The id of the metadata topic that the other fields refer to.
    topic: Uuid,
    identity: Identity,
    ownership: Ownership,
    /// The current obstacle, and when to report it.
    obstacle: Option<(Obstacle, Instant)>,
}

impl Binding {
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) -> Option<Access> {
        if self.topic != consumer.topic {
            *self = Binding::default();
            self.topic = consumer.topic;
        }
        consumer.replayed_at(STAMP_SHARD)?;
        let names = Names::new(ctx.logs.store.cluster_id()?, self.topic);
        let stamps = &consumer.catalog.stamps;
        if let Some(store) = self.identity.poll(ctx, consumer, &names) {
            let is_binder = self.identity.has_bound(stamps);
            self.ownership.start_check(ctx, &names, store, is_binder);
        }
        self.ownership.poll(ctx, consumer, &names);
        let obstacle = self.identity.obstacle();
        let obstacle = obstacle.or(self.ownership.obstacle(consumer));
        if obstacle != self.obstacle.map(|(obstacle, _)| obstacle) {
            let report_at = ctx.now() + check_interval(ctx).min(REPORT_DELAY_MAX);
            self.obstacle = obstacle.map(|obstacle| (obstacle, report_at));
        }
        let store = stamps.store()?;
        let may_write = self.identity.has_found(store) && self.ownership.may_write(stamps);
        may_write.then(|| Access {
            marker: names.marker(store),
            may_delete: self.ownership.may_delete(ctx),
        })
    }

    /// This broker has uploaded a segment, so earlier backups of the cluster are outdated.
    pub fn on_upload(&mut self, stamps: &Stamps) {
        self.ownership.request_stamp(stamps);
    }

    pub fn obstacle(&self, now: Instant) -> Option<Obstacle> {
        let (obstacle, report_at) = self.obstacle?;
        (report_at <= now).then_some(obstacle)
    }
}

/// The time between two reads of the marker.
pub fn check_interval(ctx: &Context) -> Duration {
    ctx.timeout() / 3
}
