//! Reads everything that a restore of a point would read.

use serde::Serialize;
use trialog_client::Result;

use super::catalog::{Choice, Summary};
use super::extents::{Damage, Extents};
use super::store::Store;
use crate::topics;

/// The result of a verification.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// The point.
    #[serde(flatten)]
    pub point: Summary,
    /// The size of its intact extents.
    pub bytes: u64,
    /// Empty if the point can be restored.
    pub damage: Vec<Damage>,
}

/// Checks that every offset of a point is in an intact object.
pub fn verify(store: &Store, choice: Choice) -> Result<Verdict> {
    let point = store.choose(choice)?;
    let mut extents = Extents::default();
    for (name, index, saved) in point.partitions() {
        extents.request(
            topics::partition(name, index),
            &saved.history,
            saved.offsets(),
        );
    }
    let (damage, bytes) = extents.read(store, &point, |_| Ok(()))?;
    Ok(Verdict {
        point: Summary::of(&point),
        bytes,
        damage,
    })
}
