//! Delivers what the network carries to the nodes and to the host's clients.

use trialog_base::io::Input;
use trialog_sim_base::net::{NetEvent, Outcome, ToNode};
use trialog_wire::ids::ListenerId;

use crate::{Env, Event, Host, Signal};

impl<H: Host> Env<H> {
    pub(crate) fn net_event(&mut self, event: NetEvent) {
        let mut out = Outcome::default();
        self.net
            .handle(self.now, event, &mut self.choices, &mut out);
        self.deliver(out);
    }

    /// Schedules and delivers the outcome of a network operation.
    pub fn deliver(&mut self, out: Outcome) {
        for (at, endpoint, event) in out.later {
            self.schedule(at, Event::Net(endpoint, event));
        }
        for (machine, input) in out.nodes {
            if !self.machines[machine].runs() {
                continue;
            }
            let opened = match input {
                ToNode::Opened(conn, ..) => Some(conn),
                _ => None,
            };
            let input = match input {
                ToNode::Opened(conn, listener, peer) => Input::Opened {
                    conn,
                    // A node without the broker role has no listener for clients before its own.
                    listener: match machine < self.brokers {
                        true => listener,
                        false => ListenerId(0),
                    },
                    peer,
                },
                ToNode::Connected(token, conn) => Input::Connected { token, conn },
                ToNode::ConnectFailed(token, reason) => Input::ConnectFailed { token, reason },
                ToNode::Frame(conn, frame) => Input::Frame { conn, frame },
                ToNode::Sent(conn, bytes) => Input::Sent { conn, bytes },
                ToNode::HalfClosed(conn) => Input::HalfClosed { conn },
                ToNode::Closed(conn, reason) => Input::Closed { conn, reason },
            };
            self.maybe_begin_batch(machine);
            self.step_node(machine, input);
            if let Some(conn) = opened {
                self.signal(machine, Signal::Accepted(conn));
            }
        }
        for (client, conn, event) in out.clients {
            H::on_client_event(self, client, conn, event);
        }
    }
}
