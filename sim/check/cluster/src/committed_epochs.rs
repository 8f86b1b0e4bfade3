//! The leader epoch of each committed offset, kept as ranges: an import can skip 2^35 offsets.

use trialog_wire::ids::LeaderEpoch;

#[derive(Clone, Debug, Default)]
pub(crate) struct CommittedEpochs {
    /// The first offset of each range, ascending from 0 and below `end`.
    starts: Vec<(i64, LeaderEpoch)>,
    end: i64,
}

impl CommittedEpochs {
    pub fn end(&self) -> i64 {
        self.end
    }

    pub fn at(&self, offset: i64) -> Option<LeaderEpoch> {
        let (_, epoch) = self.starts.iter().rfind(|(start, _)| *start <= offset)?;
        (offset < self.end).then_some(*epoch)
    }

    pub fn truncate(&mut self, end: i64) {
        self.end = self.end.min(end);
        self.starts.retain(|(start, _)| *start < end);
    }

    /// Adds the offsets up to `end` from a log in which the offsets of an epoch are consecutive.
    pub fn extend_to(&mut self, end: i64, epoch_at: impl Fn(i64) -> LeaderEpoch) {
        while self.end < end {
            let epoch = epoch_at(self.end);
            if self.at(self.end - 1) != Some(epoch) {
                self.starts.push((self.end, epoch));
            }
            let mut count = end - self.end;
            while epoch_at(self.end + count - 1) != epoch {
                count /= 2;
            }
            self.end += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_keep_their_bounds_across_a_huge_gap_and_a_truncation() {
        const FAR: i64 = 1 << 35;
        let mut epochs = CommittedEpochs::default();
        epochs.extend_to(FAR + 2, |offset| {
            LeaderEpoch(i32::from(offset >= 3) + i32::from(offset >= FAR))
        });
        let found = [-1, 2, 3, FAR - 1, FAR, FAR + 2].map(|offset| Some(epochs.at(offset)?.0));
        assert_eq!(found, [None, Some(0), Some(1), Some(1), Some(2), None]);
        epochs.truncate(3);
        epochs.extend_to(4, |_| LeaderEpoch(7));
        let found = [2, 3, 4].map(|offset| Some(epochs.at(offset)?.0));
        assert_eq!(found, [Some(0), Some(7), None]);
    }
}
