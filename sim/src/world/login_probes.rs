//! Checks SASL logins while faults are injected: scripted clients try to get in without a valid session, and nodes must renew theirs.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_core::ids::{ConnId, ListenerId};
use trialog_core::io::{CloseReason, Effect, Input};
use trialog_core::sasl::{Client, Outcome, Secret, Step, jaas};
use trialog_core::wire::{
    ApiKey, DescribeClusterRequest, ErrorCode, Request, SaslAuthenticateRequest,
    SaslHandshakeRequest, decode_response, request_frame,
};

use super::{Event, Stage, World};
use crate::check::Invariant;
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND, api_probe};
use crate::net::{MachineId, Talk, talk};
use crate::plan::sasl::{NODE_USER, OTHER_USER, PASSWORD, Sasl};

/// Marks the connections and random choices of login probes. The other checkers skip them, as they skip API probes.
const TAG: u64 = api_probe::TAG | 1 << 40;
const INTERVAL: u64 = 200 * MILLISECOND;
const VERSION: i16 = 1;

#[derive(Debug, Default)]
pub(super) struct LoginProbes {
    sasl: Option<Sasl>,
    opened: u64,
    current: Option<Probe>,
    /// When each connection that a node has opened last completed a login.
    sessions: BTreeMap<ConnId, u64>,
}

#[derive(Debug)]
struct Probe {
    machine: MachineId,
    incarnation: u64,
    conn: ConnId,
    /// Completes "a client that …".
    case: &'static str,
    script: VecDeque<Action>,
    /// The next action waits for this time, or for a response.
    resume_at: u64,
    response: Option<Bytes>,
    is_closed: bool,
    /// The SASL client's state, once it has sent a token.
    state: Option<Secret>,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Handshake,
    /// Exchanges tokens as this user with this password. The flag says whether the login must succeed.
    LogIn(&'static str, &'static str, bool),
    OutliveSession,
    /// Sends a request that must get no response.
    Trespass,
    ExpectSilence,
}

fn scripts(sasl: Sasl) -> Vec<(&'static str, Vec<Action>)> {
    use Action::{Handshake, LogIn, OutliveSession, Trespass};
    let node = LogIn(NODE_USER, PASSWORD, true);
    let mut scripts = vec![
        ("never logs in", vec![Trespass]),
        ("stops after the handshake", vec![Handshake, Trespass]),
        (
            "has a wrong password",
            vec![Handshake, LogIn(NODE_USER, "wrong", false), Trespass],
        ),
        ("logs in twice", vec![Handshake, node, Handshake, node]),
        (
            "logs in again as another user",
            vec![
                Handshake,
                node,
                Handshake,
                LogIn(OTHER_USER, PASSWORD, false),
                Trespass,
            ],
        ),
    ];
    if sasl.session_ms > 0 {
        let script = vec![Handshake, node, OutliveSession, Trespass];
        scripts.push(("lets its session expire", script));
    }
    scripts
}

impl World {
    pub(super) fn start_login_probes(&mut self, sasl: Option<Sasl>) {
        self.login_probes.sasl = sasl;
        if sasl.is_some() {
            self.schedule(INTERVAL, Event::LoginProbe);
        }
    }

    /// True if controller listeners need a login.
    pub(super) fn has_sasl(&self) -> bool {
        self.login_probes.sasl.is_some()
    }

    pub(super) fn run_login_probe(&mut self) {
        let (Some(sasl), Stage::Safety) = (self.login_probes.sasl, self.phases.stage) else {
            return;
        };
        self.schedule(self.now + INTERVAL, Event::LoginProbe);
        let Some(mut probe) = self.login_probes.current.take() else {
            return self.open_login_probe(sasl);
        };
        let (machine, conn) = (probe.machine, probe.conn);
        let host = &self.machines[machine];
        if host.incarnation != probe.incarnation || !host.runs() {
            return;
        }
        let waits = probe.response.is_none() && !probe.is_closed && self.now < probe.resume_at;
        if waits || host.paused_until >= self.now {
            self.login_probes.current = Some(probe);
            return;
        }
        let next = probe.advance(sasl, self.now).unwrap_or_else(|why| {
            let message = format!("node {} {why} a client that {}", machine + 1, probe.case);
            self.checker.violate(Invariant::Authentication, message);
            None
        });
        match next {
            Some(frame) => {
                self.login_probes.current = Some(probe);
                if !frame.is_empty() {
                    self.step(machine, Input::Frame { conn, frame });
                }
            }
            None => {
                let reason = CloseReason::PeerClosed;
                self.step(machine, Input::Closed { conn, reason });
            }
        }
    }

    fn open_login_probe(&mut self, sasl: Sasl) {
        let machine = self
            .choices
            .below(self.machines.len() as u64, Subsystem::Client, TAG);
        let machine = machine as usize;
        let host = &self.machines[machine];
        if !host.roles().controller || !host.runs() || host.paused_until >= self.now {
            return;
        }
        let mut scripts = scripts(sasl);
        let index = self
            .choices
            .below(scripts.len() as u64, Subsystem::Client, TAG + 1);
        let (case, script) = scripts.swap_remove(index as usize);
        self.login_probes.opened += 1;
        let conn = ConnId(TAG | self.login_probes.opened);
        self.login_probes.current = Some(Probe {
            machine,
            incarnation: host.incarnation,
            conn,
            case,
            script: script.into(),
            resume_at: 0,
            response: None,
            is_closed: false,
            state: None,
        });
        let opened = Input::Opened {
            conn,
            listener: ListenerId(u16::from(host.roles().broker)),
            peer: "127.0.0.1:30001".to_owned(),
        };
        self.step(machine, opened);
    }

    /// Notes the sessions that nodes open.
    pub(super) fn observe_login_input(&mut self, input: &Input) {
        let sessions = &mut self.login_probes.sessions;
        if let Input::Sasl {
            conn,
            outcome: Outcome::Done { .. },
        } = input
            && talk(*conn) == Talk::Asks
        {
            sessions.insert(*conn, self.now);
        } else if let Input::Closed { conn, .. } = input {
            sessions.remove(conn);
        }
    }

    /// Passes a probe its response, and checks that a node sends no request in an expired session.
    pub(super) fn observe_login_effect(&mut self, machine: MachineId, effect: &Effect) {
        let LoginProbes {
            sasl: Some(sasl),
            current,
            sessions,
            ..
        } = &mut self.login_probes
        else {
            return;
        };
        if let (Effect::Close { conn, .. }, Some(probe)) = (effect, current.as_mut()) {
            probe.is_closed |= probe.conn == *conn;
        }
        let Effect::Send { conn, parts } = effect else {
            return;
        };
        let frame = || parts.to_bytes().slice(size_of::<u32>()..);
        if let Some(probe) = current.as_mut().filter(|probe| probe.conn == *conn) {
            probe.response = Some(frame());
        }
        let lifetime = u64::from(sasl.session_ms) * MILLISECOND;
        let is_login = |api: ApiKey| frame().starts_with(&api.code().to_be_bytes());
        if lifetime > 0
            && sessions
                .get(conn)
                .is_some_and(|at| self.now > at + lifetime)
            && !is_login(ApiKey::SaslHandshake)
            && !is_login(ApiKey::SaslAuthenticate)
        {
            let message = format!("node {} sent a request in an expired session", machine + 1);
            self.checker.violate(Invariant::Authentication, message);
        }
    }
}

impl Probe {
    /// Returns the next frame, which is empty for a wait, or `None` at the end. An error completes "the node …".
    fn advance(&mut self, sasl: Sasl, now: u64) -> Result<Option<Bytes>, &'static str> {
        let response = self.response.take();
        self.resume_at = now + 5 * SECOND;
        let Some(&action) = self.script.front() else {
            return Ok(None);
        };
        let frame = match action {
            Action::ExpectSilence => {
                let trespass = i32::from(ApiKey::DescribeCluster.code()).to_be_bytes();
                return match response {
                    Some(response) if response.starts_with(&trespass) => Err("served"),
                    // A starting node responds late to the handshake.
                    Some(_) => Ok(Some(Bytes::new())),
                    None => Ok(None),
                };
            }
            Action::LogIn(user, password, must_succeed) => {
                // A fault may have delayed the response.
                let Some(response) = response else {
                    return Ok(None);
                };
                match self.exchange(sasl, (user, password), response) {
                    Ok(frame) => return Ok(Some(frame).filter(|_| !self.is_closed)),
                    Err(succeeded) if succeeded == must_succeed => Bytes::new(),
                    Err(true) => return Err("authenticated"),
                    Err(false) => return Err("rejected"),
                }
            }
            Action::Handshake => encode(&SaslHandshakeRequest {
                mechanism: sasl.mechanism().name().into(),
                ..Default::default()
            }),
            Action::OutliveSession => Bytes::new(),
            Action::Trespass => {
                self.script.push_back(Action::ExpectSilence);
                encode(&DescribeClusterRequest::default())
            }
        };
        if frame.is_empty() {
            let lifetime = u64::from(sasl.session_ms) * MILLISECOND;
            let outlives = matches!(action, Action::OutliveSession);
            self.resume_at = now + if outlives { lifetime + SECOND } else { 0 };
        }
        self.script.pop_front();
        Ok(Some(frame).filter(|_| !self.is_closed))
    }

    /// Returns the next request of a login, or else whether it has succeeded.
    fn exchange(
        &mut self,
        sasl: Sasl,
        (user, password): (&str, &str),
        response: Bytes,
    ) -> Result<Bytes, bool> {
        let mut step = Step::default();
        if let Some(state) = self.state.take() {
            let response = decode_response::<SaslAuthenticateRequest>(response, VERSION);
            let (_, response) = response.map_err(|_| false)?;
            if response.error_code != ErrorCode::NONE {
                return Err(false);
            }
            (step.token, step.state) = (Secret(response.auth_bytes), state);
        }
        let line = format!("module required username={user} password={password};");
        let entry = jaas::parse_line(&line).expect("the line is valid");
        let client = Client::new(sasl.mechanism(), &|_| None, &[entry]);
        let client = client.expect("the entry has a user");
        match client.step(&step, &[0; 24], |_| Err(String::new())) {
            Outcome::Continue { token, state } => {
                self.state = Some(state);
                Ok(encode(&SaslAuthenticateRequest {
                    auth_bytes: token.0,
                    ..Default::default()
                }))
            }
            outcome => Err(matches!(outcome, Outcome::Done { .. })),
        }
    }
}

/// The correlation id is the API key.
fn encode<R: Request>(request: &R) -> Bytes {
    let frame = request_frame(VERSION, R::API.code().into(), Some("probe".into()), request);
    let frame = frame.expect("probes use only fields of version 1");
    frame.to_bytes().slice(size_of::<u32>()..)
}
