//! The driver's side of the open connections: their channels, and the frames that the core has not taken yet.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use trialog_base::io::{FRAME_LIMIT_UNTRUSTED, Parts};
use trialog_base::work::Received;
use trialog_wire::ids::ConnId;

use crate::conn::Control;
use crate::frame_memory::Reservation;
use crate::id_map::IdMap;

/// A complete frame that the core has not taken.
pub(super) struct Queued {
    pub(super) frame: Received,
    pub(super) reservation: Option<Arc<Reservation>>,
}

/// Calls that name a closed connection do nothing.
#[derive(Default)]
pub(super) struct Connections {
    open: IdMap<ConnId, Connection>,
    last_id: u64,
}

struct Connection {
    /// `None` once the core has closed the connection. The task ends when it has sent the rest.
    out: Option<UnboundedSender<Parts>>,
    control: watch::Sender<Control>,
    /// All bytes that the core has sent.
    sent_bytes: u64,
    frames: VecDeque<Queued>,
    input: InputState,
    /// The remote address, for the log.
    peer: String,
    /// The task that owns the socket, once it runs.
    task: Option<JoinHandle<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InputState {
    Open,
    /// The peer has half-closed, which the core learns after the queued frames.
    Ending,
    Ended,
}

impl Connections {
    /// Registers a connection. Returns its id and the channels for its task.
    pub(super) fn add(
        &mut self,
        peer: String,
    ) -> (ConnId, watch::Receiver<Control>, UnboundedReceiver<Parts>) {
        self.last_id += 1;
        let conn = ConnId(self.last_id);
        let (out, out_receiver) = mpsc::unbounded_channel();
        let (control, control_receiver) = watch::channel(Control {
            limit: FRAME_LIMIT_UNTRUSTED,
            paused: false,
            closing: false,
            spill_end: 0,
        });
        let connection = Connection {
            out: Some(out),
            control,
            sent_bytes: 0,
            frames: VecDeque::new(),
            input: InputState::Open,
            peer,
            task: None,
        };
        self.open.insert(conn, connection);
        (conn, control_receiver, out_receiver)
    }

    pub(super) fn set_task(&mut self, conn: ConnId, task: JoinHandle<()>) {
        self.open
            .entry(conn)
            .and_modify(|open| open.task = Some(task));
    }

    pub(super) fn count(&self) -> usize {
        self.open.len()
    }

    pub(super) fn peer(&self, conn: ConnId) -> Option<&str> {
        self.open.get(&conn).map(|open| open.peer.as_str())
    }

    pub(super) fn send(&mut self, conn: ConnId, parts: Parts) {
        if let Some(open) = self.open.get_mut(&conn)
            && let Some(out) = &open.out
        {
            open.sent_bytes += parts.len() as u64;
            // If the task has ended, its last message is in the inbox.
            let _ = out.send(parts);
        }
    }

    pub(super) fn spill(&self, conn: ConnId) {
        if let Some(open) = self.open.get(&conn) {
            self.control(conn, |control| control.spill_end = open.sent_bytes);
        }
    }

    pub(super) fn control(&self, conn: ConnId, change: impl FnOnce(&mut Control)) {
        if let Some(open) = self.open.get(&conn) {
            open.control.send_modify(change);
        }
    }

    /// `reservation` is that of the first frame.
    pub(super) fn queue_frames(
        &mut self,
        conn: ConnId,
        frames: Vec<Received>,
        mut reservation: Option<Arc<Reservation>>,
    ) {
        if let Some(open) = self.open.get_mut(&conn).filter(|open| open.out.is_some()) {
            open.frames.extend(frames.into_iter().map(|frame| Queued {
                frame,
                reservation: reservation.take(),
            }));
        }
    }

    /// The next queued frame, unless the connection is paused.
    pub(super) fn next_frame(&mut self, conn: ConnId) -> Option<Queued> {
        let open = self.open.get_mut(&conn)?;
        open.frames.pop_front_if(|_| !open.control.borrow().paused)
    }

    pub(super) fn next_frame_even_if_paused(&mut self, conn: ConnId) -> Option<Queued> {
        self.open.get_mut(&conn)?.frames.pop_front()
    }

    /// Notes that no further frame arrives. Returns the remote address.
    pub(super) fn queue_half_close(&mut self, conn: ConnId) -> Option<&str> {
        let open = self.open.get_mut(&conn)?;
        open.input = InputState::Ending;
        Some(&open.peer)
    }

    /// True once, when the core has taken all frames of a half-closed connection.
    pub(super) fn take_half_close(&mut self, conn: ConnId) -> bool {
        let Some(open) = self.open.get_mut(&conn) else {
            return false;
        };
        let is_due = open.input == InputState::Ending && open.frames.is_empty();
        if is_due {
            open.input = InputState::Ended;
        }
        is_due && open.out.is_some()
    }

    pub(super) fn is_half_closed(&self, conn: ConnId) -> bool {
        let open = self.open.get(&conn);
        open.is_some_and(|open| open.input != InputState::Open)
    }

    /// Closes a connection after its pending bytes are sent.
    pub(super) fn close(&mut self, conn: ConnId) {
        self.open.entry(conn).and_modify(Connection::close);
    }

    pub(super) fn close_all(&mut self) {
        // The madsim test needs a deterministic order.
        let mut conns: Vec<ConnId> = self.open.keys().copied().collect();
        conns.sort_unstable();
        conns.into_iter().for_each(|conn| self.close(conn));
    }

    /// Forgets a connection and aborts its task. Returns its remote address.
    pub(super) fn remove(&mut self, conn: ConnId) -> Option<String> {
        let open = self.open.remove(&conn)?;
        if let Some(task) = open.task {
            task.abort();
        }
        Some(open.peer)
    }
}

impl Connection {
    fn close(&mut self) {
        self.control.send_modify(|control| control.closing = true);
        self.out = None;
        self.frames.clear();
    }
}
