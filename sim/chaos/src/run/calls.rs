//! Follows the application's connections to its dependencies, splits their bytes into calls, and
//! decides when the proxy forwards them.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::ids::ConnId;

use super::{Output, Run, Settings};
use crate::calls::{CallConn, CallOutput, Patterns, ReplyMode, Scan};
use crate::faults::{Call, CallDraw, Recipient, Request};
use crate::history::{Action, CallNo, CallOutcome, Id, Process};

/// Dependencies are identified by their indexes in the settings.
#[derive(Debug)]
pub struct Dependencies {
    pub patterns: Patterns,
    pub draw: CallDraw,
    /// The dependencies that have had a call.
    pub called: BTreeSet<usize>,
    /// Those to which a client has spoken TLS.
    pub encrypted: BTreeSet<usize>,
    /// The indexes of the marks that have matched.
    pub marked: BTreeSet<usize>,
    /// The connection of each process's last Kafka request, which shows a fault's effect.
    pub broker_conns: BTreeMap<Process, ConnId>,
    connections: BTreeMap<CallConn, Connection>,
    holds: Vec<Hold>,
    /// The end of each outage.
    outages: BTreeMap<usize, u64>,
    /// Why the proxy has first failed by itself.
    failure: Option<String>,
}

#[derive(Debug)]
struct Connection {
    dependency: usize,
    process: Option<Process>,
    is_encrypted: bool,
    /// The latest call.
    call: Option<CallNo>,
    /// `None` once the reply has begun, so that the client's next bytes are a new call.
    scan: Option<Scan>,
}

/// What becomes of the bytes at which a fault comes. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    Forward,
    Hold {
        until: u64,
        /// The hold lasts as long as the pause of this process.
        paused: Option<Process>,
    },
    Drop,
}

/// The direction of waiting bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leg {
    Call,
    Reply,
}

#[derive(Debug)]
struct Hold {
    conn: CallConn,
    leg: Leg,
    since: u64,
    until: u64,
    paused: Option<Process>,
}

impl Dependencies {
    pub fn new(settings: &Settings) -> Dependencies {
        let mut patterns = Patterns::default();
        for pattern in &settings.calls.patterns {
            patterns.add(pattern);
        }
        Dependencies {
            patterns,
            draw: CallDraw::new(settings.seed, &settings.faults),
            called: BTreeSet::new(),
            encrypted: BTreeSet::new(),
            marked: BTreeSet::new(),
            broker_conns: BTreeMap::new(),
            connections: BTreeMap::new(),
            holds: Vec::new(),
            outages: BTreeMap::new(),
            failure: None,
        }
    }

    /// Whether a pause at a call is in its first half. The drawn faults of the cluster wait then:
    /// they would delay the takeover, and close the connection that shows the pause.
    pub fn awaits_takeover(&self, now: u64) -> bool {
        let mut holds = self.holds.iter();
        holds.any(|hold| hold.paused.is_some() && now < hold.since.midpoint(hold.until))
    }
}

impl Run {
    /// The application has connected to the dependency with this index.
    pub fn on_call_open(&mut self, conn: CallConn, dependency: usize, process: Option<Process>) {
        let connection = Connection {
            dependency,
            process,
            is_encrypted: false,
            call: None,
            scan: None,
        };
        self.dependencies.connections.insert(conn, connection);
        // The proxy has accepted it before it learned of the outage.
        if self.dependencies.outages.contains_key(&dependency) {
            self.reset(conn);
        }
    }

    /// The client has sent bytes. The proxy reads no further ones until an output decides on these.
    pub fn on_call_bytes(&mut self, conn: CallConn, bytes: &[u8]) {
        let (now, state) = (self.now(), &mut self.dependencies);
        let Some(connection) = state.connections.get_mut(&conn) else {
            return;
        };
        let name = &self.settings.calls.dependencies[connection.dependency];
        let (calls, process) = (&mut self.history.calls, connection.process);
        let is_start = connection.scan.is_none();
        let no = match connection.call {
            Some(no) if !is_start => no,
            _ => calls.add(now, process, Some(name)),
        };
        connection.call = Some(no);
        state.called.insert(connection.dependency);
        if is_start && is_client_hello(bytes) {
            connection.is_encrypted = true;
            state.encrypted.insert(connection.dependency);
        }
        let plaintext = if connection.is_encrypted { &[] } else { bytes };
        calls.extend(no, bytes.len(), plaintext);
        let scan = connection.scan.get_or_insert_default();
        let patterns = state.patterns.find(scan, plaintext);
        let fate = self.on_patterns(no, Some(conn), is_start, patterns);
        self.dispose(conn, Leg::Call, fate);
    }

    /// The reply to the connection's latest call has begun. The proxy treats it by `mode`.
    pub fn on_reply(&mut self, conn: CallConn, mode: ReplyMode) {
        let Some(connection) = self.dependencies.connections.get_mut(&conn) else {
            return;
        };
        connection.scan = None;
        self.set_outcome(conn, CallOutcome::Replied(self.now()));
        if mode == ReplyMode::Hold {
            let fate = self.inject_at_reply(conn);
            self.dispose(conn, Leg::Reply, fate);
        }
    }

    /// A connection to a dependency has ended.
    pub fn on_call_close(&mut self, conn: CallConn) {
        let state = &mut self.dependencies;
        state.connections.remove(&conn);
        state.holds.retain(|hold| hold.conn != conn);
        for script in [&mut self.script, &mut state.draw.script] {
            script.on_closed(|request| request.is_call_on(conn));
        }
    }

    /// The proxy cannot reach a service, or cannot listen. The run then has no finding.
    pub fn on_proxy_failure(&mut self, why: String) {
        self.dependencies.failure.get_or_insert(why);
    }

    /// The reason that [`Run::on_proxy_failure`] has got.
    #[must_use]
    pub fn proxy_failure(&self) -> Option<&str> {
        self.dependencies.failure.as_deref()
    }

    /// A process has printed this line. It is ignored unless it is a mark.
    pub fn on_output(&mut self, process: Option<Process>, line: &[u8]) {
        let mut marks = self.settings.calls.marks.iter().enumerate();
        let Some((index, mark, groups)) =
            marks.find_map(|(index, mark)| Some((index, mark, mark.captures(line)?)))
        else {
            return;
        };
        self.dependencies.marked.insert(index);
        let mut patterns = vec![mark.as_str().to_owned()];
        let scan = &mut Scan::default();
        patterns.extend(self.dependencies.patterns.find(scan, line));
        let no = self.history.calls.add(self.now(), process, None);
        self.history.calls.extend(no, line.len(), line);
        if let Some(call) = self.history.calls.get_mut(no) {
            let id = groups.iter().skip(1).flatten().next();
            call.ids.extend(id.map(|id| Id::of(id.as_bytes())));
        }
        self.on_patterns(no, None, true, patterns);
    }

    /// Resets the connections to a dependency but `except`, and refuses new ones until then.
    pub(super) fn begin_outage(&mut self, dependency: usize, until: u64, except: Option<CallConn>) {
        let end = self.dependencies.outages.entry(dependency).or_default();
        *end = until.max(*end);
        self.output(CallOutput::StopListening(dependency));
        let connections = self.dependencies.connections.iter();
        let affected = connections.filter(|(conn, connection)| {
            connection.dependency == dependency && Some(**conn) != except
        });
        for conn in Vec::from_iter(affected.map(|(conn, _)| *conn)) {
            self.reset(conn);
        }
    }

    /// Ends the holds and the outages whose time is over, or (`is_healing`) all that are no pause.
    pub(super) fn end_call_faults(&mut self, is_healing: bool) {
        let now = self.now();
        self.release(|hold| hold.until <= now || (is_healing && hold.paused.is_none()));
        let outages = &mut self.dependencies.outages;
        let ended = outages.extract_if(.., |_, until| *until <= now || is_healing);
        for (dependency, _) in Vec::from_iter(ended) {
            self.output(CallOutput::Listen(dependency));
        }
    }

    /// Forwards what was held for a pause.
    pub(super) fn release_paused_calls(&mut self) {
        self.release(|hold| hold.paused.is_some());
    }

    /// Drops what was held for the pause of a process that has been killed.
    pub(super) fn drop_paused_calls(&mut self, process: Process) {
        let holds = self.dependencies.holds.iter();
        let holds = holds.filter(|hold| hold.paused == Some(process));
        for conn in Vec::from_iter(holds.map(|hold| hold.conn)) {
            self.reset(conn);
        }
    }

    /// Offers a call to the faults: at its start, and whenever it has a further pattern.
    fn on_patterns(
        &mut self,
        no: CallNo,
        conn: Option<CallConn>,
        is_start: bool,
        found: Vec<String>,
    ) -> Fate {
        let Some(call) = self.history.calls.get_mut(no) else {
            return Fate::Forward;
        };
        let known = call.patterns.len();
        for pattern in found {
            let mut patterns = call.patterns.iter();
            if !patterns.any(|known| known.eq_ignore_ascii_case(&pattern)) {
                call.patterns.push(pattern);
            }
        }
        if !is_start && call.patterns.len() == known {
            return Fate::Forward;
        }
        let request = Request {
            action: conn.map_or(Action::Mark, |_| Action::Call),
            process: call.process,
            group: None,
            batches: Vec::new(),
            gets_response: conn.is_some(),
            is_test_input: false,
            recipient: Recipient::Dependency(Call {
                no,
                conn,
                dependency: call.dependency.clone(),
                patterns: call.patterns[known..].to_vec(),
                is_start,
                bytes: call.first_bytes,
            }),
        };
        self.inject_at_call(&request)
    }

    fn dispose(&mut self, conn: CallConn, leg: Leg, fate: Fate) {
        let (until, paused) = match fate {
            Fate::Forward => return self.forward(conn, leg),
            Fate::Hold { until, paused } => (until, paused),
            Fate::Drop => (0, None),
        };
        let since = self.now();
        self.dependencies.holds.push(Hold {
            conn,
            leg,
            since,
            until,
            paused,
        });
        if fate == Fate::Drop {
            self.reset(conn);
        }
    }

    fn release(&mut self, is_over: impl Fn(&Hold) -> bool) {
        let holds = self.dependencies.holds.extract_if(.., |hold| is_over(hold));
        for hold in Vec::from_iter(holds) {
            let time = self.now() - hold.since;
            if let Some(call) = self.latest_call(hold.conn) {
                call.held_for += time;
            }
            self.forward(hold.conn, hold.leg);
        }
    }

    fn forward(&mut self, conn: CallConn, leg: Leg) {
        let scripts = [&self.script, &self.dependencies.draw.script];
        let is_awaited = scripts
            .into_iter()
            .any(|script| script.awaits_response(|request| request.is_call_on(conn)));
        self.output(match leg {
            Leg::Call if is_awaited => CallOutput::Forward(conn, ReplyMode::Hold),
            Leg::Call => CallOutput::Forward(conn, ReplyMode::Report),
            Leg::Reply => CallOutput::ForwardReply(conn),
        });
    }

    /// The bytes that the connection holds are lost.
    fn reset(&mut self, conn: CallConn) {
        let mut holds = self.dependencies.holds.iter();
        match holds.find(|hold| hold.conn == conn).map(|hold| hold.leg) {
            Some(Leg::Call) => self.set_outcome(conn, CallOutcome::Dropped),
            Some(Leg::Reply) => self.set_outcome(conn, CallOutcome::ReplyLost),
            None => {}
        }
        self.on_call_close(conn);
        self.output(CallOutput::Reset(conn));
    }

    fn set_outcome(&mut self, conn: CallConn, outcome: CallOutcome) {
        if let Some(call) = self.latest_call(conn) {
            call.outcome = outcome;
        }
    }

    fn latest_call(&mut self, conn: CallConn) -> Option<&mut crate::history::Call> {
        let no = self.dependencies.connections.get(&conn)?.call?;
        self.history.calls.get_mut(no)
    }

    fn output(&mut self, output: CallOutput) {
        self.outputs.push(Output::Call(output));
    }
}

/// Whether a call begins a TLS handshake. Some protocols do that after a plaintext call.
fn is_client_hello(call: &[u8]) -> bool {
    matches!(call, [0x16, 0x03, 1..=4, _, _, 0x01, ..])
}
