//! Reads everything that a restore of a point would read.

use serde::Serialize;

use super::catalog::{self, Choice, Summary};
use super::extents::{Chunk, Damage, Extents};
use crate::io::{Result, Store};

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
pub fn verify(store: &mut dyn Store, choice: Choice) -> Result<Verdict> {
    let point = catalog::choose(store, choice)?;
    let contents = point.contents();
    let mut cuts = Vec::new();
    for (name, cut) in &contents {
        let partitions = cut.topic.partitions(name).zip(&cut.partitions);
        cuts.extend(partitions.map(|(partition, cut)| (partition, cut, 0)));
    }
    let mut extents = Extents::new(store, &point, &cuts)?;
    let mut damage = Vec::new();
    while let Some(chunks) = extents.read(store)? {
        for (_, chunk) in chunks {
            if let Chunk::Gap(gap) = chunk {
                damage.push(gap);
            }
        }
    }
    Ok(Verdict {
        point: Summary::of(&point),
        bytes: extents.bytes,
        damage,
    })
}
