//! One disk thread of a node, which repeats one kind of operation.

use std::fmt;
use std::time::Duration;

use trialog_base::io::DiskPriority;
use trialog_base::time::Instant;
use trialog_scheduler::{Direction, Transfer, UrgentSync, Wait};
use trialog_sim_base::choice::Draws;

/// One for each flow that can run at once.
pub const NAMES: [&str; 8] = [
    "flow-1", "flow-2", "flow-3", "flow-4", "flow-5", "flow-6", "flow-7", "flow-8",
];

#[derive(Debug)]
pub struct Flow {
    pub operation: Operation,
    /// The time between two operations.
    pub pause: Duration,
    /// It ends after its current operation.
    pub is_stopping: bool,
    pub state: State,
    /// When it runs next, unless a change wakes it earlier.
    pub wake_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Sync(UrgentSync),
    Transfer(DiskPriority, Direction, Size),
    /// A small operation that no request waits for.
    Paced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    Bytes(u64),
    /// As much as one of the two threads of a flusher takes.
    HalfWindow,
}

#[derive(Debug)]
pub enum State {
    Idle,
    /// A paced operation waits for its turn.
    Pacing,
    Waiting(Request),
    /// Only a transfer that the scheduler has admitted has a request.
    OnDevice(Option<Request>),
}

/// A transfer, with what the checks know of it.
#[derive(Debug)]
pub struct Request {
    pub transfer: Transfer,
    pub priority: DiskPriority,
    pub direction: Direction,
    pub bytes: u64,
    /// The limit of the bytes in flight when it was requested.
    pub bytes_max: u64,
    pub requested: Instant,
    /// The scheduler's last response; `None` once it has started.
    pub wait: Option<Wait>,
    /// When it joined the queue, and the number of that step.
    pub queued: Option<(Instant, u64)>,
}

impl Flow {
    pub fn draw(draws: &mut Draws, now: Instant) -> Flow {
        use DiskPriority::{Background, Bulk, Bypass, Writeback};
        let priority = draws.pick(&[Bypass, Writeback, Bulk, Background]);
        let bytes = Size::Bytes(draws.pick(&[32 << 10, 512 << 10, 1 << 20, 8 << 20]));
        let write = |size| Operation::Transfer(priority, Direction::Write, size);
        let operation = draws.pick(&[
            Operation::Sync(UrgentSync::Metadata),
            Operation::Sync(UrgentSync::Commit),
            Operation::Sync(UrgentSync::Commit),
            write(Size::HalfWindow),
            write(Size::HalfWindow),
            write(bytes),
            Operation::Transfer(priority.max(Bulk), Direction::Read, bytes),
            Operation::Paced,
        ]);
        Flow {
            operation,
            pause: Duration::from_millis(draws.pick(&[0, 0, 1, 70])),
            is_stopping: false,
            state: State::Idle,
            wake_at: now,
        }
    }

    /// Its transfer in this direction, from the request to the completion.
    pub fn request(&self, direction: Direction) -> Option<&Request> {
        match &self.state {
            State::Waiting(request) | State::OnDevice(Some(request)) => {
                (request.direction == direction).then_some(request)
            }
            State::Idle | State::Pacing | State::OnDevice(None) => None,
        }
    }
}

impl Request {
    /// Whether it has left the queue.
    pub fn is_admitted(&self) -> bool {
        matches!(self.wait, None | Some(Wait::Sync(_)))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (priority, direction, size) = match self {
            Operation::Sync(UrgentSync::Metadata) => return f.write_str("syncs the metadata log"),
            Operation::Sync(UrgentSync::Commit) => return f.write_str("commits"),
            Operation::Paced => return f.write_str("runs small paced operations"),
            Operation::Transfer(priority, direction, size) => (priority, direction, size),
        };
        f.write_str(match direction {
            Direction::Read => "reads",
            Direction::Write => "writes",
        })?;
        match size {
            Size::Bytes(bytes) => write!(f, " {} KiB", bytes >> 10)?,
            Size::HalfWindow => f.write_str(" half a window")?,
        }
        write!(f, " with the priority {priority:?}")
    }
}
