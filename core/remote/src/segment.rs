//! The metadata of one remote segment, and its comparison with a replica's leader epochs.

use trialog_base::time::Instant;
use trialog_log::Epochs;
use trialog_wire::ids::{LeaderEpoch, Offset, Uuid};

/// Kafka's `RemoteLogSegmentState`, with its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    CopyStarted,
    CopyFinished,
    DeleteStarted,
    DeleteFinished,
}

impl State {
    pub fn from_id(id: i8) -> Option<State> {
        [
            State::CopyStarted,
            State::CopyFinished,
            State::DeleteStarted,
            State::DeleteFinished,
        ]
        .into_iter()
        .find(|state| *state as i8 == id)
    }

    pub fn may_become(self, next: State) -> bool {
        matches!(
            (self, next),
            (
                State::CopyStarted,
                State::CopyFinished | State::DeleteStarted
            ) | (State::CopyFinished, State::DeleteStarted)
                | (State::DeleteStarted, State::DeleteFinished)
        )
    }
}

/// One attempt to copy a segment. Segments of different leaders may overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub id: Uuid,
    pub start: Offset,
    /// One past the last offset.
    pub end: Offset,
    pub size: u32,
    /// The greatest timestamp or, if no record has one, the time of the upload.
    pub max_timestamp: i64,
    /// When its last record has arrived. This is the event time of COPY_SEGMENT_STARTED, for which
    /// Kafka takes the time of the upload.
    pub arrival_ms: i64,
    /// Each leader epoch with its first offset, in ascending order.
    pub epochs: Box<[(LeaderEpoch, Offset)]>,
    pub state: State,
    /// When this node learned of the state.
    pub since: Instant,
}

impl Segment {
    pub fn is_finished(&self) -> bool {
        self.state == State::CopyFinished
    }

    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        let after = self.epochs.partition_point(|entry| entry.1 <= offset);
        self.epochs
            .get(after.saturating_sub(1))
            .map_or(LeaderEpoch::NONE, |entry| entry.0)
    }

    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epoch_at(self.end.previous())
    }

    /// The first offset from `from` on at which the segment ends, or belongs to another history than `local`, as after an unclean election.
    /// Offsets without a known epoch agree: a damaged `leader-epoch-checkpoint` must not cost the remote records.
    pub fn agrees_until(&self, local: &Epochs, from: Offset) -> Offset {
        let later = &local.entries()[local.entries().partition_point(|entry| entry.1 <= from)..];
        let changes = later
            .iter()
            .take_while(|entry| entry.1 < self.end)
            .chain(&self.epochs)
            .map(|entry| entry.1);
        let differs = |offset: &Offset| {
            ![LeaderEpoch::NONE, self.epoch_at(*offset)].contains(&local.at(*offset))
        };
        changes
            .filter(|offset| *offset > from)
            .chain([from])
            .filter(differs)
            .fold(self.end, Offset::min)
    }
}
