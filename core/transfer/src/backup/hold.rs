//! Keeps a point from expiring while a restore reads it.
//!
//! A restore writes its hold, and then checks that the point exists. An expiry deletes points, and
//! then lists the holds again before it deletes data. So one of the two sees the other.

use trialog_base::mutate;

use super::point::Point;
use super::{catalog, timeline};
use crate::Mutant;
use crate::io::{Host, Result, Store};

const FOLDER: &str = "holds";
/// The hold of a killed restore lasts this long, so that the restore can continue.
const LIFETIME_MS: i64 = 24 * 3_600_000;
const RENEWAL_INTERVAL_MS: i64 = 3_600_000;
/// After a failed write, the restore works this many times as long as the write took, and then
/// tries again. So a store that keeps failing only writes does not stall it.
const RETRY_BACKOFF_FACTOR: i64 = 10;
const RETRY_BACKOFF_MIN_MS: i64 = 1000;

/// The object `holds/POINT-DEADLINE-OWNER-DEADLINE`. Its name says everything. The first deadline is
/// on the clock of the restore, and the second on the backup's timeline.
pub struct Hold {
    point: u64,
    /// The same in each run of one restore.
    owner: u64,
    renew_at_ms: i64,
    /// A write has succeeded, or its outcome is unknown.
    may_exist: bool,
}

/// A hold in the store.
pub struct Listed {
    pub key: String,
    pub point: u64,
    deadline_ms: i64,
    timeline_deadline_ms: i64,
    owner: u64,
}

impl Listed {
    /// Whether both deadlines have passed. One that lies too far ahead comes from a wrong clock.
    pub fn has_lapsed(&self, host: &mut dyn Host, newest: &Point) -> bool {
        let now_ms = host.now_ms();
        let remaining_ms = self.deadline_ms.saturating_sub(now_ms);
        let has_lapsed = !(0..2 * LIFETIME_MS).contains(&remaining_ms)
            && self.timeline_deadline_ms < timeline::present_ms(newest, now_ms);
        mutate!(host.mutants(), Mutant::LapseHoldByWallClock if remaining_ms < 0 => let has_lapsed = true);
        has_lapsed
    }
}

impl Hold {
    /// Holds a point. With a store that is read-only, it only warns.
    pub fn take(store: &mut dyn Store, point: u64, owner: u64) -> Result<Hold> {
        let mut hold = Hold {
            point,
            owner,
            renew_at_ms: i64::MIN,
            may_exist: false,
        };
        hold.renew(store);
        catalog::require_readable(store, point)?;
        Ok(hold)
    }

    /// Extends it if that is due.
    pub(crate) fn renew(&mut self, store: &mut dyn Store) {
        if store.uptime_ms() < self.renew_at_ms {
            return;
        }
        let started_ms = store.uptime_ms();
        self.renew_at_ms = started_ms + RENEWAL_INTERVAL_MS;
        let (point, deadline_ms) = (self.point, store.now_ms() + LIFETIME_MS);
        // Nothing expires while the newest point is unusable.
        let newest = catalog::numbers(store).and_then(|numbers| catalog::newest(store, &numbers));
        let timeline_deadline_ms = newest.ok().flatten().map_or(deadline_ms, |newest| {
            timeline::time_of(&newest)
                .max(0)
                .saturating_add(LIFETIME_MS)
        });
        let key = format!(
            "{FOLDER}/{point:012}-{deadline_ms}-{:016x}-{timeline_deadline_ms}",
            self.owner
        );
        let Err(error) = store.try_put(&key, b"trialog-backup 2 hold\n".to_vec().into()) else {
            self.may_exist = true;
            return;
        };
        if error.is_retriable {
            self.may_exist = true;
            let failed_ms = store.uptime_ms();
            let backoff_ms = RETRY_BACKOFF_FACTOR * (failed_ms - started_ms);
            self.renew_at_ms =
                failed_ms + backoff_ms.clamp(RETRY_BACKOFF_MIN_MS, RENEWAL_INTERVAL_MS);
        }
        store.warn(&format!(
            "{}. Without that hold, `trialog backup expire` can delete point {point} during the restore",
            error.message
        ));
    }

    /// Removes the holds of all runs of this restore. If that fails, they lapse.
    pub fn release(self, store: &mut dyn Store) {
        if !self.may_exist {
            return;
        }
        let own = list(store)
            .into_iter()
            .flatten()
            .filter(|hold| hold.owner == self.owner);
        if let Err(error) = store.delete(own.map(|hold| hold.key).collect()) {
            store.warn(&format!(
                "{}. Point {} cannot expire for a day",
                error.message, self.point
            ));
        }
    }
}

pub fn list(store: &mut dyn Store) -> Result<Vec<Listed>> {
    let holds = store.list(FOLDER)?.into_iter().filter_map(|name| {
        let mut fields = name.split('-');
        let point = fields.next()?.parse().ok()?;
        let deadline_ms = fields.next()?.parse().ok()?;
        Some(Listed {
            point,
            deadline_ms,
            owner: u64::from_str_radix(fields.next()?, 16).ok()?,
            timeline_deadline_ms: fields.next().map_or(Ok(deadline_ms), str::parse).ok()?,
            key: format!("{FOLDER}/{name}"),
        })
    });
    Ok(holds.collect())
}

#[cfg(test)]
mod tests;
