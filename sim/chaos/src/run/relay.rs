//! Relays bytes between the application's connections and the cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_hosted::Received;
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{ApiKey, Reader, RequestHeader, response_correlation_id};

use super::{Output, Run};
use crate::endpoints::Endpoints;
use crate::history::Process;
use crate::proxy::{Broken, Connection, with_length};

impl Run {
    /// The application has connected to a broker, from `process` if that is known.
    pub fn on_open(&mut self, broker: NodeId, process: Option<Process>) -> ConnId {
        let limit = self.cluster.view().config().socket_request_max_bytes();
        let conn = self.cluster.connect(broker);
        let mut connection = Connection::new(conn, broker, process, limit);
        connection.delivers_rejections = self.test.is_some();
        self.connections.insert(conn, connection);
        conn
    }

    /// The user's check has connected to a broker. Its requests are not the application's.
    pub fn on_open_by_check(&mut self, broker: NodeId) -> ConnId {
        let conn = self.on_open(broker, None);
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.is_of_check = true;
        }
        conn
    }

    /// The responses on this connection advertise other ports: the values in place of the keys.
    pub fn translate_ports(&mut self, conn: ConnId, ports: BTreeMap<u16, u16>) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.endpoints = Endpoints::new(ports);
        }
    }

    /// The application has sent bytes.
    pub fn on_bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        self.relay(conn, |run, connection| {
            connection.requests.push(bytes);
            while let Some(frame) = connection.next_request()? {
                if run.would_hide_loss(&frame) {
                    connection.held = Some(frame);
                    break;
                }

                run.effects.on_request(run.now(), conn);
                if let Some(observed) =
                    connection.on_request(&frame, run.now(), run.cluster.view(), &mut run.history)
                {
                    run.on_action(connection, observed);
                }
                run.cluster.send(conn, with_length(&frame));
            }
            Ok(())
        });
    }

    /// The application has closed a connection.
    pub fn on_close(&mut self, conn: ConnId) {
        self.effects.on_closed_by_application(conn);
        self.relay(conn, |_, connection| {
            // The member exists although its process may be dead, and its eviction needs its id.
            connection.is_abandoned = true;
            connection.awaits_member_id().then_some(()).ok_or(Broken)
        });
    }

    /// Acts on a connection, and closes both its ends if it breaks.
    fn relay(
        &mut self,
        conn: ConnId,
        act: impl FnOnce(&mut Run, &mut Connection) -> Result<(), Broken>,
    ) {
        let Some(mut connection) = self.connections.remove(&conn) else {
            return;
        };
        if act(self, &mut connection).is_ok() {
            self.connections.insert(conn, connection);
        } else {
            if let Some(test) = &mut self.test {
                test.on_closed(self.cluster.now(), &connection);
            }
            connection.on_close(self.now(), &mut self.history);
            self.effects.on_closed(self.now(), conn);
            self.script
                .on_closed(|request| request.key().is_some_and(|(other, _)| other == conn));
            self.cluster.close(conn);
            self.outputs.push(Output::Close(conn));
        }
    }

    pub(super) fn run_cluster(&mut self, end: u64) {
        self.cluster.run_until(end);
        while let Some((conn, received)) = self.cluster.receive() {
            self.relay(conn, |run, connection| {
                let Received::Bytes(bytes) = received else {
                    return Err(Broken);
                };
                connection.responses.push(&bytes);
                while let Some(frame) =
                    connection.next_response(run.now(), run.cluster.view(), &mut run.history)?
                {
                    if !connection.is_abandoned {
                        let id = response_correlation_id(&frame.slice(size_of::<u32>()..));
                        run.outputs.push(Output::Send(conn, frame));
                        if let Ok(id) = id {
                            run.on_response(connection, id);
                        }
                    } else if !connection.awaits_member_id() {
                        return Err(Broken);
                    }
                }
                Ok(())
            });
        }
        self.cluster
            .take_events()
            .into_iter()
            .for_each(|event| self.timeline.add(event));
    }

    /// Whether the request deletes topics while a failover decides over writes with weak acks.
    fn would_hide_loss(&self, frame: &Bytes) -> bool {
        let attempts = self.history.sends.attempts.iter().rev();
        self.failover.contains(&self.now())
            && RequestHeader::decode(&mut Reader::new(frame.clone()))
                .is_ok_and(|header| header.api == ApiKey::DeleteTopics)
            && attempts
                .take_while(|attempt| attempt.sent_at >= self.failover.start)
                .any(|attempt| attempt.acks != -1)
    }

    pub(super) fn resume_held_requests(&mut self) {
        let held = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.held.is_some());
        for conn in Vec::from_iter(held.map(|(conn, _)| *conn)) {
            self.on_bytes(conn, &[]);
        }
    }
}
