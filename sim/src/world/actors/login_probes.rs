//! Checks SASL logins while faults are injected: scripted clients try to get in without a valid session, and nodes must renew theirs.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::io::{CloseReason, Effect, Input};
use trialog_metadata::Resource;
use trialog_sasl::{Client, Outcome, Secret, Step, jaas};
use trialog_sim_base::choice::Subsystem;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::users::{NODE_USER, OTHER_USER, PASSWORD};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_client::api_probe;
use trialog_sim_env::plan::sasl::Sasl;
use trialog_sim_env::{Actor, Hook, Signal, Stage};
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{
    ApiKey, DescribeClusterRequest, DescribeConfigsRequest, ErrorCode,
    IncrementalAlterConfigsRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest,
    decode_response, request_frame,
};

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

/// Marks the connections and random choices of login probes. The other checkers skip them, as they skip API probes.
const TAG: u64 = api_probe::TAG | 1 << 40;
const INTERVAL: u64 = 200 * MILLISECOND;
const VERSION: i16 = 1;

#[derive(Clone, Debug, Default)]
pub struct LoginProbes {
    sasl: Option<Sasl>,
    opened: u64,
    current: Option<Probe>,
    /// When each connection that a node has opened last completed a login.
    sessions: BTreeMap<ConnId, u64>,
}

#[derive(Clone, Debug)]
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
    /// Response bytes that the client has not read.
    unread: u64,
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
    /// Requests a response so large that the node starts no further request until the client reads it.
    Stall,
    /// Queues a request behind that response, and waits until the session has expired.
    QueueTrespass,
    Read,
    /// Tries to change the listener's mechanisms, which only `server.properties` can.
    AlterMechanisms,
    ExpectRejection,
}

/// A probe's next action.
enum Next {
    Send(Bytes),
    Wait,
    /// Reads the responses so far.
    Read,
    Leave,
}

fn scripts(sasl: Sasl) -> Vec<(&'static str, Vec<Action>)> {
    use Action::{
        AlterMechanisms, ExpectRejection, ExpectSilence, Handshake, LogIn, OutliveSession,
        QueueTrespass, Read, Stall, Trespass,
    };
    let node = LogIn(NODE_USER, PASSWORD, true);
    let mut scripts = vec![
        ("never logs in", vec![Trespass]),
        ("stops after the handshake", vec![Handshake, Trespass]),
        (
            "has a wrong password",
            vec![Handshake, LogIn(NODE_USER, "wrong", false), Trespass],
        ),
        (
            "changes a security property",
            vec![Handshake, node, AlterMechanisms, ExpectRejection],
        ),
    ];
    if sasl.session_ms > 0 {
        scripts.push(("logs in twice", vec![Handshake, node, Handshake, node]));
        let other = LogIn(OTHER_USER, PASSWORD, false);
        let script = vec![Handshake, node, Handshake, other, Trespass];
        scripts.push(("logs in again as another user", script));
        let script = vec![Handshake, node, OutliveSession, Trespass];
        scripts.push(("lets its session expire", script));
        let script = vec![Handshake, node, Stall, QueueTrespass, Read, ExpectSilence];
        scripts.push(("queued a request until its session had expired", script));
    }
    scripts
}

impl Actor<Simulation> for LoginProbes {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        self.sasl = plan.cluster.sasl;
        if self.sasl.is_some() {
            env.set_timer::<Self>(INTERVAL);
        }
    }

    fn hooks(&self) -> &'static [Hook] {
        match self.sasl {
            Some(_) => &[Hook::Input, Hook::Effect],
            None => &[],
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        self.run_login_probe(env);
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        match *signal {
            Signal::Input(input) => self.observe_login_input(env, input),
            Signal::Effect(effect) => self.observe_login_effect(env, machine, effect),
            _ => {}
        }
    }
}

impl LoginProbes {
    fn run_login_probe(&mut self, env: &mut Env) {
        let (Some(sasl), Stage::Safety) = (self.sasl, env.stage) else {
            return;
        };
        env.set_timer::<Self>(env.now + INTERVAL);
        let Some(mut probe) = self.current.take() else {
            return self.open_login_probe(env, sasl);
        };
        let (machine, conn) = (probe.machine, probe.conn);
        let host = &env.machines[machine];
        if host.incarnation != probe.incarnation || !host.runs() {
            return;
        }
        let waits = probe.response.is_none() && !probe.is_closed && env.now < probe.resume_at;
        if waits || host.paused_until >= env.now {
            self.current = Some(probe);
            return;
        }
        let next = probe.advance(sasl, env.now).unwrap_or_else(|why| {
            let message = format!("node {} {why} a client that {}", machine + 1, probe.case);
            env.host
                .checker
                .violate_of(Subject::Node(machine), Invariant::Authentication, message);
            Next::Leave
        });
        let input = match next {
            Next::Leave => {
                let reason = CloseReason::PeerClosed;
                return env.step_for(self, machine, Input::Closed { conn, reason });
            }
            Next::Wait => None,
            Next::Send(frame) => Some(Input::Frame { conn, frame }),
            Next::Read => {
                let bytes = std::mem::take(&mut probe.unread);
                Some(Input::Sent { conn, bytes })
            }
        };
        self.current = Some(probe);
        if let Some(input) = input {
            env.step_for(self, machine, input);
        }
    }

    fn open_login_probe(&mut self, env: &mut Env, sasl: Sasl) {
        let machine = env
            .choices
            .below(env.machines.len() as u64, Subsystem::Client, TAG);
        let machine = machine as usize;
        let host = &env.machines[machine];
        if !host.roles().controller || !host.runs() || host.paused_until >= env.now {
            return;
        }
        let mut scripts = scripts(sasl);
        let index = env
            .choices
            .below(scripts.len() as u64, Subsystem::Client, TAG + 1);
        let (case, script) = scripts.swap_remove(index as usize);
        self.opened += 1;
        let conn = ConnId(TAG | self.opened);
        self.current = Some(Probe {
            machine,
            incarnation: host.incarnation,
            conn,
            case,
            script: script.into(),
            resume_at: 0,
            response: None,
            is_closed: false,
            state: None,
            unread: 0,
        });
        let opened = Input::Opened {
            conn,
            listener: ListenerId(u16::from(host.roles().broker)),
            peer: "127.0.0.1:30001".to_owned(),
        };
        env.step_for(self, machine, opened);
    }

    /// Notes the sessions that nodes open.
    fn observe_login_input(&mut self, env: &mut Env, input: &Input) {
        let sessions = &mut self.sessions;
        if let Input::Sasl {
            conn,
            outcome: Outcome::Done { .. },
        } = input
            && conn_role(*conn) == ConnRole::Outbound
        {
            sessions.insert(*conn, env.now);
        } else if let Input::Closed { conn, .. } = input {
            sessions.remove(conn);
        }
    }

    /// Passes a probe its response, and checks that a node sends no request in an expired session.
    fn observe_login_effect(&mut self, env: &mut Env, machine: MachineId, effect: &Effect) {
        let LoginProbes {
            sasl: Some(sasl),
            current,
            sessions,
            ..
        } = self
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
            probe.unread += parts.len() as u64;
        }
        let lifetime = u64::from(sasl.session_ms) * MILLISECOND;
        let is_login = |api: ApiKey| frame().starts_with(&api.code().to_be_bytes());
        if lifetime > 0
            && sessions.get(conn).is_some_and(|at| env.now > at + lifetime)
            && !is_login(ApiKey::SaslHandshake)
            && !is_login(ApiKey::SaslAuthenticate)
        {
            let message = format!("node {} sent a request in an expired session", machine + 1);
            env.host
                .checker
                .violate_of(Subject::Node(machine), Invariant::Authentication, message);
        }
    }
}

impl Probe {
    /// An error completes "the node …".
    fn advance(&mut self, sasl: Sasl, now: u64) -> Result<Next, &'static str> {
        let response = self.response.take();
        self.resume_at = now + 5 * SECOND;
        let after_session = now + u64::from(sasl.session_ms) * MILLISECOND + SECOND;
        let Some(&action) = self.script.front() else {
            return Ok(Next::Leave);
        };
        let next = match action {
            Action::ExpectSilence => {
                let trespass = i32::from(ApiKey::DescribeCluster.code()).to_be_bytes();
                return match response {
                    Some(response) if response.starts_with(&trespass) => Err("served"),
                    // A starting node responds late to the handshake.
                    Some(_) => Ok(Next::Wait),
                    None => Ok(Next::Leave),
                };
            }
            Action::ExpectRejection => {
                let decode =
                    |frame| decode_response::<IncrementalAlterConfigsRequest>(frame, VERSION).ok();
                let mut results = response
                    .and_then(decode)
                    .into_iter()
                    .flat_map(|(_, response)| response.responses);
                return match results.any(|result| result.error_code == ErrorCode::NONE) {
                    true => Err("reported success to"),
                    false => Ok(Next::Leave),
                };
            }
            Action::LogIn(user, password, must_succeed) => {
                // A fault may have delayed the response.
                let Some(response) = response else {
                    return Ok(Next::Leave);
                };
                match self.exchange(sasl, (user, password), response) {
                    Ok(_) if self.is_closed => return Ok(Next::Leave),
                    Ok(frame) => return Ok(Next::Send(frame)),
                    Err(succeeded) if succeeded == must_succeed => {
                        self.resume_at = now;
                        Next::Wait
                    }
                    Err(true) => return Err("authenticated"),
                    Err(false) => return Err("rejected"),
                }
            }
            Action::Handshake => Next::Send(encode(&SaslHandshakeRequest {
                mechanism: sasl.mechanism().name().into(),
                ..Default::default()
            })),
            Action::OutliveSession => {
                self.resume_at = after_session;
                Next::Wait
            }
            Action::Trespass => {
                self.script.push_back(Action::ExpectSilence);
                Next::Send(encode(&DescribeClusterRequest::default()))
            }
            Action::Stall => Next::Send(encode(&request_with_large_response())),
            Action::QueueTrespass if response.is_some() => {
                self.resume_at = after_session;
                Next::Send(encode(&DescribeClusterRequest::default()))
            }
            Action::Read if response.is_none() => Next::Read,
            // The node has not stalled, so it may have served the request within the session.
            Action::QueueTrespass | Action::Read => Next::Leave,
            Action::AlterMechanisms => Next::Send(encode(&alter_mechanisms(self.machine))),
        };
        self.script.pop_front();
        Ok(if self.is_closed { Next::Leave } else { next })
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

/// The response repeats these invalid names, which come to more than 1 MiB.
fn request_with_large_response() -> DescribeConfigsRequest {
    let resource = |index| DescribeConfigsResource {
        resource_type: Resource::BROKER,
        resource_name: format!("{index:x<30000}").into(),
        ..Default::default()
    };
    DescribeConfigsRequest {
        resources: (0..36_u8).map(resource).collect(),
        ..Default::default()
    }
}

fn alter_mechanisms(machine: MachineId) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: "listener.name.controller.sasl.enabled.mechanisms".into(),
        value: Some("PLAIN,SCRAM-SHA-256".into()),
        ..Default::default()
    };
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: Resource::BROKER,
            resource_name: (machine + 1).to_string().into(),
            configs: vec![config],
            ..Default::default()
        }],
        validate_only: true,
        ..Default::default()
    }
}

/// The correlation id is the API key.
fn encode<R: Request>(request: &R) -> Bytes {
    let frame = request_frame(VERSION, R::API.code().into(), Some("probe".into()), request);
    let frame = frame.expect("probes use only fields of version 1");
    frame.to_bytes().slice(size_of::<u32>()..)
}
