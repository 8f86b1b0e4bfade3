//! A misbehaving client: it connects, sends bytes that are not a Kafka request, and waits for the node to close the connection.
//!
//! It checks nothing itself. Its input may cost the node only that connection, which the invariants of the other clients verify.

use bytes::Bytes;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::ToClient;

use crate::{Client, Cx, Line, NetAction};

/// Nanoseconds after which it closes the connection itself.
const IDLE_TIMEOUT: u64 = 10 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Phase {
    Away { until: u64 },
    Connecting { until: u64 },
    Sent { until: u64 },
}

/// A client that sends malformed requests.
#[derive(Clone, Debug)]
pub struct MisbehavingClient {
    phase: Phase,
    interval: u64,
    stopped: bool,
}

impl MisbehavingClient {
    /// A client that connects about every `interval` nanoseconds.
    #[must_use]
    pub fn new(interval: u64) -> MisbehavingClient {
        MisbehavingClient {
            phase: Phase::Away { until: interval },
            interval,
            stopped: false,
        }
    }

    fn leave(&mut self, cx: &mut Cx<'_>) {
        let spread = cx.below(self.interval + MILLISECOND, 1);
        let until = cx.now + self.interval / 2 + spread;
        self.phase = Phase::Away { until };
    }
}

impl Client for MisbehavingClient {
    fn name(&self) -> String {
        "a misbehaving client".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        let until = cx.now + IDLE_TIMEOUT;
        match (event, self.phase) {
            (Some(ToClient::Connected), _) => {
                let frame = malformed_frame(cx);
                cx.actions.push(NetAction::Send(Line::First, frame));
                self.phase = Phase::Sent { until };
            }
            (Some(ToClient::Failed | ToClient::Closed), _) => self.leave(cx),
            // Some of its frames get an error response.
            (Some(ToClient::Bytes(_)), _) => {}
            (None, Phase::Away { until: due }) if due <= cx.now && !self.stopped => {
                cx.actions.push(NetAction::Connect(Line::First, None));
                self.phase = Phase::Connecting { until };
            }
            (None, Phase::Connecting { until: due } | Phase::Sent { until: due })
                if due <= cx.now =>
            {
                cx.actions.push(NetAction::Close(Line::First));
                self.leave(cx);
            }
            (None, _) => {}
        }
    }

    fn next_wake(&self) -> u64 {
        match self.phase {
            Phase::Away { .. } if self.stopped => u64::MAX,
            Phase::Away { until } | Phase::Connecting { until } | Phase::Sent { until } => until,
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        if !matches!(self.phase, Phase::Away { .. }) {
            cx.actions.push(NetAction::Close(Line::First));
        }
        self.leave(cx);
    }

    fn wind_down(&mut self, _now: u64) {
        self.stopped = true;
    }
}

/// Bytes that start with a frame length but are not a valid request.
fn malformed_frame(cx: &mut Cx<'_>) -> Bytes {
    let framed = |body: &[u8]| {
        let len = u32::try_from(body.len()).unwrap_or(0);
        Bytes::from([&len.to_be_bytes()[..], body].concat())
    };
    match cx.below(9, 2) {
        0 => Bytes::from_static(b"\xff\xff\xff\xff"),
        1 => Bytes::from_static(b"\x7f\xff\xff\xff\0\0"),
        2 => framed(b""),
        3 => framed(b"\0"),
        // An API that Kafka does not have.
        4 => framed(b"\x7f\xff\0\0\0\0\0\x01\xff\xff"),
        // Metadata and Produce requests that claim 2^31 - 1 topics.
        5 => framed(b"\0\x03\0\x01\0\0\0\x01\xff\xff\x7f\xff\xff\xff"),
        6 => framed(b"\0\0\0\x03\0\0\0\x01\xff\xff\xff\xff\0\x01\0\0\0\0\x7f\xff\xff\xff"),
        // A frame that never ends.
        7 => Bytes::from_static(b"\0\0\x10\0\0\x03\0\x01"),
        _ => {
            let len = cx.below(120, 3);
            let body: Vec<u8> = (0..len).map(|_| cx.below(256, 4) as u8).collect();
            framed(&body)
        }
    }
}
