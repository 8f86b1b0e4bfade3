//! One connection: its two ends, and the items in flight towards each.
//!
//! Holds the state of both sides' operating systems and drivers. It never decides when an item arrives.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_base::io::{CloseReason, ConnectError, FRAME_LIMIT_UNTRUSTED, Token};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::FrameDecoder;

use super::{Endpoint, LinkDirection, MachineId, NetEvent, Outcome, Side, ToNode};

#[derive(Clone, Debug)]
pub(super) enum Item {
    Data(Bytes),
    Fin,
    Reset,
}

/// The items in flight in one direction, each with its arrival time.
#[derive(Clone, Debug, Default)]
pub(super) struct Pipe {
    pub(super) queue: VecDeque<(u64, Item)>,
    pub(super) last: u64,
    pub(super) clogged_until: u64,
    /// Until this time the items are delayed in the network, where the loss of the sender's end does not discard them.
    pub(super) late_until: u64,
    /// The rate of a receiver that reads more slowly than the link delivers.
    pub(super) bytes_per_second: Option<u64>,
}

/// One side's state. A client reads raw bytes as they arrive, without framing or byte counts.
#[derive(Clone, Debug)]
pub(super) struct End {
    pub(super) endpoint: Endpoint,
    /// This side's id for the connection.
    pub(super) conn: ConnId,
    pub(super) incoming: Pipe,
    /// This side knows the connection and has not seen it end. For a client: it has not closed it.
    pub(super) open: bool,
    /// This side has requested a close, and receives no more frames.
    pub(super) closing: bool,
    /// The listener has reported the end of its input.
    pub(super) is_half_closed: bool,
    /// The machine has no state for the connection.
    pub(super) forgotten: bool,
    pub(super) decoder: FrameDecoder,
    pub(super) held: VecDeque<Bytes>,
    pub(super) paused: bool,
    /// The pause has not taken effect yet: items that have already arrived are still read.
    pub(super) is_pause_late: bool,
    /// Bytes that the node has sent. The other side has read `arrived` of them, and the node was notified of `reported`.
    pub(super) sent: u64,
    pub(super) arrived: u64,
    pub(super) reported: u64,
    /// The end of the sent bytes that the node has moved to a file.
    pub(super) spilled: u64,
    pub(super) sent_due: bool,
}

impl End {
    pub(super) fn new(endpoint: Endpoint, conn: ConnId) -> End {
        End {
            endpoint,
            conn,
            incoming: Pipe::default(),
            open: false,
            closing: false,
            is_half_closed: false,
            forgotten: false,
            decoder: FrameDecoder::new(FRAME_LIMIT_UNTRUSTED),
            held: VecDeque::new(),
            paused: false,
            is_pause_late: false,
            sent: 0,
            arrived: 0,
            reported: 0,
            spilled: 0,
            sent_due: false,
        }
    }

    /// Queues an item right behind those in flight, without a latency of its own.
    pub(super) fn receive_soon(
        &mut self,
        now: u64,
        (conn, side): (ConnId, Side),
        item: Item,
        out: &mut Outcome,
    ) {
        let at = now.max(self.incoming.last);
        self.incoming.queue.push_back((at, item));
        out.later
            .push((at, self.endpoint, NetEvent::Deliver(conn, side)));
    }

    /// Decodes bytes, and queues the complete frames in `held`.
    pub(super) fn decode_frames(&mut self, bytes: &[u8]) -> Result<(), CloseReason> {
        self.decoder.push(bytes);
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => self.held.push_back(frame),
                Ok(None) => return Ok(()),
                Err(_) => return Err(CloseReason::FrameLimit),
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Connection {
    pub(super) opener: End,
    pub(super) listener: End,
    pub(super) port: u16,
    /// The token of a node's connect, until its result is delivered.
    pub(super) connect_token: Option<Token>,
    pub(super) connect_error: Option<ConnectError>,
}

impl Connection {
    pub(super) fn end(&self, side: Side) -> &End {
        match side {
            Side::Listener => &self.listener,
            Side::Opener => &self.opener,
        }
    }

    /// The end of this side, and the other one.
    pub(super) fn ends(&mut self, side: Side) -> (&mut End, &mut End) {
        match side {
            Side::Listener => (&mut self.listener, &mut self.opener),
            Side::Opener => (&mut self.opener, &mut self.listener),
        }
    }

    /// The direction towards this side.
    pub(super) fn direction(&self, to: Side) -> LinkDirection {
        LinkDirection {
            from: self.end(to.other()).endpoint,
            to: self.end(to).endpoint,
        }
    }

    /// Whether it connects two nodes.
    pub(super) fn joins_nodes(&self) -> bool {
        matches!(self.opener.endpoint, Endpoint::Node(_))
    }

    /// Notifies this side's node that the connection has ended, after any complete frames that it has not read.
    pub(super) fn ends_at(
        &mut self,
        side: Side,
        machine: MachineId,
        reason: CloseReason,
        out: &mut Outcome,
    ) {
        let (end, _) = self.ends(side);
        end.open = false;
        let conn = end.conn;
        let held = std::mem::take(&mut end.held);
        if !end.closing {
            let frames = held.into_iter().map(|frame| ToNode::Frame(conn, frame));
            out.nodes.extend(frames.map(|frame| (machine, frame)));
        }
        out.nodes.push((machine, ToNode::Closed(conn, reason)));
    }
}
