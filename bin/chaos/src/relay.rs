//! Paces the cluster by the wall clock, and moves the bytes between it and the sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_chaos::calls::CallConn;
use trialog_chaos::faults::Disruption;
use trialog_chaos::{Output, Process, Run};
use trialog_terminal::exit::Failure;
use trialog_wire::ids::ConnId;

use super::cpu_meter::CpuMeter;
use super::dependencies::Proxy;
use super::load::Load;
use super::security::{Channel, Security, Traffic};
use super::sockets::{Change, Peer, SocketEvent};

/// The cluster's events are microseconds apart. Running them in groups saves wake-ups.
const SLEEP_MIN: Duration = Duration::from_millis(2);
/// The cluster's clock advances by at most this much at once. Time in which the machine did not
/// run the cluster must count neither against the application nor towards a fault.
const STEP_MAX: Duration = Duration::from_millis(250);
/// So many different reasons for rejected connections are reported.
const REJECTIONS_MAX: usize = 5;

pub struct Relay<'a> {
    security: &'a Security,
    pub load: Load,
    pub proxy: Proxy,
    /// Why TLS or SASL rejected connections.
    pub rejections: BTreeSet<String>,
    /// When the application last sent records.
    pub written_at: Option<Instant>,
    /// The user's check has used the brokers.
    pub has_check_connected: bool,
    cpu: CpuMeter,
    sockets: BTreeMap<u64, ConnId>,
    /// Those of them that are not the application's.
    check_sockets: BTreeSet<u64>,
    writers: BTreeMap<ConnId, (Channel<'a>, Sender<Bytes>)>,
    advanced_at: Instant,
}

impl<'a> Relay<'a> {
    pub fn new(security: &'a Security, load: Load) -> Relay<'a> {
        Relay {
            security,
            load,
            proxy: Proxy::default(),
            rejections: BTreeSet::new(),
            written_at: None,
            has_check_connected: false,
            cpu: CpuMeter::default(),
            sockets: BTreeMap::new(),
            check_sockets: BTreeSet::new(),
            writers: BTreeMap::new(),
            advanced_at: Instant::now(),
        }
    }

    /// It also moves the bytes between the application and its dependencies.
    pub fn with_proxy(self, proxy: Proxy) -> Relay<'a> {
        Relay { proxy, ..self }
    }

    /// Whether the application has any. Those of a check or of a test's own clients do not count.
    pub fn has_sockets(&self) -> bool {
        self.sockets.len() > self.check_sockets.len()
    }

    /// Waits for an event until the cluster has work, and advances the cluster by that time.
    pub fn next_event<E>(&mut self, run: &mut Run, events: &Receiver<E>) -> Option<E> {
        let idle = Duration::from_nanos(run.next_event_at().saturating_sub(run.now()));
        let idle_since = Instant::now();
        let timeout = idle
            .saturating_sub(self.advanced_at.elapsed())
            .max(SLEEP_MIN);
        let event = events.recv_timeout(timeout);
        let now = Instant::now();
        // Beyond the timeout, the thread has waited for a core.
        self.load.on_idle((now - idle_since).min(timeout));
        self.cpu.on_late((now - idle_since).saturating_sub(timeout));
        // The start of an application is busy, and comes before any fault.
        if !run.is_waiting()
            && let Some(sample) = self.cpu.sample()
        {
            run.on_cpu_sample(&sample);
        }
        let step = (now - std::mem::replace(&mut self.advanced_at, now)).min(STEP_MAX);
        run.advance(run.now() + step.as_nanos() as u64);
        event.ok()
    }

    pub fn on_socket(
        &mut self,
        run: &mut Run,
        SocketEvent(socket, change): SocketEvent,
    ) -> Result<(), Failure> {
        match change {
            Change::Opened {
                broker,
                peer,
                writer,
                ports,
            } => {
                let conn = match peer {
                    Peer::Application(process) => run.on_open(broker, process),
                    Peer::Check => {
                        self.has_check_connected = true;
                        self.check_sockets.insert(socket);
                        run.on_open_by_check(broker)
                    }
                };
                self.sockets.insert(socket, conn);
                run.translate_ports(conn, ports);
                self.writers.insert(conn, (self.security.accept()?, writer));
            }
            Change::Call(event) => self.proxy.on_event(run, CallConn(socket), event),
            Change::Received(bytes) => self.on_bytes(run, self.sockets[&socket], bytes),
            Change::Closed => {
                self.check_sockets.remove(&socket);
                if let Some(conn) = self.sockets.remove(&socket) {
                    run.on_close(conn);
                }
            }
        }
        Ok(())
    }

    /// Carries out the run's outputs, in order.
    pub fn carry_out(
        &mut self,
        run: &mut Run,
        mut disrupt: impl FnMut(Process, Disruption, Duration),
    ) {
        for output in run.take_outputs() {
            match output {
                Output::Send(conn, bytes) => self.send(conn, bytes),
                Output::Call(output) => self.proxy.carry_out(output),
                Output::Close(conn) => drop(self.writers.remove(&conn)),
                Output::Disrupt(process, disruption, nanos) => {
                    disrupt(process, disruption, Duration::from_nanos(nanos))
                }
            }
        }
    }

    fn on_bytes(&mut self, run: &mut Run, conn: ConnId, bytes: Vec<u8>) {
        self.load.on_bytes(bytes.len());
        let Some((channel, _)) = self.writers.get_mut(&conn) else {
            return;
        };
        let mut traffic = Traffic::default();
        let received = channel.receive(bytes, &mut traffic);
        self.send(conn, traffic.to_client.into());
        let batches = run.batches();
        run.on_bytes(conn, &traffic.to_broker);
        if run.batches() > batches {
            self.written_at = Some(Instant::now());
        }
        if let Err(why) = received {
            let rejection = format!("a client was rejected: {why}");
            if self.rejections.len() < REJECTIONS_MAX && self.rejections.insert(rejection.clone()) {
                trialog_seeds::warn(rejection);
            }
            run.on_close(conn);
        }
    }

    fn send(&mut self, conn: ConnId, bytes: Bytes) {
        if let Some((channel, writer)) = self.writers.get_mut(&conn) {
            let bytes = channel.encode(bytes);
            if !bytes.is_empty() {
                // If the writer has ended, the reader reports that.
                drop(writer.send(bytes));
            }
        }
    }
}
