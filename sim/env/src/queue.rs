//! The event queue of a run, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use trialog_base::io::{DiskError, Token};
use trialog_base::work::Job;
use trialog_sim_base::disk::OpId;
use trialog_sim_base::net::{ClientId, Endpoint, MachineId, NetEvent};

/// More events than this at one instant are a livelock.
pub const SPIN_LIMIT: u32 = 200_000;

/// Something that is scheduled. `incarnation` is the incarnation of the process that it is meant for.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Event {
    /// The process starts.
    Start {
        machine: MachineId,
        incarnation: u64,
    },
    /// A disk operation completes, or fails after so many bytes.
    Disk {
        machine: MachineId,
        incarnation: u64,
        op: OpId,
        token: Token,
        error: Option<(DiskError, u64)>,
    },
    /// A worker job completes.
    Worked {
        machine: MachineId,
        incarnation: u64,
        token: Token,
        job: Box<Job>,
    },
    /// A SASL step or a request to the object store ends.
    Completed {
        machine: MachineId,
        incarnation: u64,
        input: Box<trialog_base::io::Input>,
    },
    /// A node's timer expires.
    Wakeup {
        machine: MachineId,
        incarnation: u64,
        at: u64,
    },
    /// Something arrives at a node or client.
    Net(Endpoint, NetEvent),
    /// A client's timer expires.
    Client { client: ClientId, at: u64 },
    /// An operator repairs a full or failed disk, and restarts the node if necessary.
    Repair {
        machine: MachineId,
        incarnation: u64,
    },
    /// A clean shutdown must have ended.
    StopDeadline {
        machine: MachineId,
        incarnation: u64,
    },
    /// The timer of the actor with this index expires.
    Timer(usize),
}

impl Event {
    /// The machine whose process handles the event. A pause delays it.
    pub fn process(&self) -> Option<MachineId> {
        match self {
            Event::Disk { machine, .. }
            | Event::Worked { machine, .. }
            | Event::Completed { machine, .. }
            | Event::Wakeup { machine, .. }
            | Event::Net(Endpoint::Node(machine), _) => Some(*machine),
            _ => None,
        }
    }
}

/// The heap holds only keys, which are cheaper to move than events.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    heap: BinaryHeap<Reverse<Key>>,
    slots: Vec<Option<Event>>,
    free_slots: Vec<usize>,
    pushed: u64,
    last_time: u64,
    at_last_time: u32,
}

/// From the most significant bits: time (64), sequence number (40), slot (24).
type Key = u128;
const SLOT_BITS: u32 = 24;

impl Queue {
    /// Adds an event after the others of its time.
    pub fn push(&mut self, at: u64, event: Event) {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        assert!(slot < 1 << SLOT_BITS, "too many scheduled events");
        self.slots[slot] = Some(event);
        self.pushed += 1;
        self.heap.push(Reverse(
            Key::from(at) << 64 | Key::from(self.pushed << SLOT_BITS | slot as u64),
        ));
    }

    /// Removes the next event, and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        let Reverse(key) = self.heap.pop()?;
        let (at, slot) = ((key >> 64) as u64, key as usize % (1 << SLOT_BITS));
        self.at_last_time = if at == self.last_time {
            self.at_last_time + 1
        } else {
            0
        };
        self.last_time = at;
        self.free_slots.push(slot);
        Some((at, self.slots[slot].take()?))
    }

    /// The time of the next event.
    pub fn next_time(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(key)| (key >> 64) as u64)
    }

    /// The number of events so far.
    pub fn popped(&self) -> u64 {
        self.pushed - self.heap.len() as u64
    }

    /// Has time stopped advancing?
    pub fn is_spinning(&self) -> bool {
        self.at_last_time > SPIN_LIMIT
    }
}
