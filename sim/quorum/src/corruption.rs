//! Corrupts the records in Fetch and FetchSnapshot responses. The checker notices a follower that
//! stores them, because it compares each committed batch and decodes each snapshot.

use trialog_base::time::Instant;
use trialog_sim_base::choice::Draws;
use trialog_wire::wire::{Parts, batch};

#[derive(Debug)]
pub struct Corruption {
    pub until: Instant,
    pub draws: Draws,
}

impl Corruption {
    /// Truncates the records, repeats them, flips a bit, or leaves them intact.
    pub fn apply(&mut self, now: Instant, records: &mut Parts) {
        if now >= self.until || records.is_empty() {
            return;
        }
        let mut bytes = records.to_bytes().to_vec();
        let position = self.draws.index(bytes.len());
        match self.draws.below(5) {
            0 => bytes.truncate(position),
            1 => bytes.extend_from_within(..),
            2 | 3 if !is_in_prefix(records, position) => {
                bytes[position] ^= 1_u8 << self.draws.below(8);
            }
            _ => return,
        }
        *records = Parts::from(bytes);
    }
}

/// No checksum covers the offset and the epoch at the start of a batch.
fn is_in_prefix(records: &Parts, position: usize) -> bool {
    let mut start = 0;
    for view in batch::batches(&records.to_bytes()).flatten() {
        if (start..start + batch::PREFIX_LEN).contains(&position) {
            return true;
        }
        start += view.bytes.len();
    }
    false
}
