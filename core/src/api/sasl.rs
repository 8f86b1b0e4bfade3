//! SaslHandshake and SaslAuthenticate: the server's side of a login, and of re-authentication (KIP-152, KIP-368).
//!
//! Tokens pass through unread. The driver checks them, and returns an [`Outcome`].
//!
//! For SCRAM, the driver first requests the user's credential, which the node takes from its image.
//! A recording keeps the outcome and erases the tokens, so it still replays.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BufMut;
use trialog_base::config::Config;
use trialog_base::event::{Event, LoginEvent};
use trialog_base::io::{CloseWhy, Cx, Effect, FRAME_LIMIT_UNTRUSTED, SaslRole};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_sasl::{Lookup, Mechanism, Outcome, Secret, Step};
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::{
    ApiVersionsResponse, ErrorCode, ErrorCounts, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};

use super::connection::{Access, Connections, Response};
use super::context::RequestContext;
use crate::instrumentation::Mutant;

/// A connection must complete its login within this time.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The most deadlines that one step handles.
const DEADLINES_PER_STEP: usize = 256;

/// The logins in progress.
#[derive(Clone, Debug)]
pub struct Logins {
    /// By listener; `None` without SASL.
    listeners: Vec<Option<SaslListener>>,
    /// `connection.failed.authentication.delay.ms`
    failure_delay: Duration,
    logins: BTreeMap<ConnId, Login>,
    /// The `deadline` of each login.
    deadlines: BTreeSet<(Instant, ConnId)>,
}

#[derive(Clone, Debug)]
struct SaslListener {
    /// Each with its `connections.max.reauth.ms`.
    mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// The frame limit before the first login.
    frame_bytes: u32,
}

#[derive(Clone, Debug)]
struct Login {
    listener: ListenerId,
    deadline: Instant,
    /// Set by the handshake.
    mechanism: Option<Mechanism>,
    /// The connection has had a session, whose principal must stay.
    is_renewal: bool,
    /// Tokens have no request header.
    is_raw: bool,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// Waits for the client, with the state and credential for the next step.
    Idle(Step),
    /// The driver runs the step.
    Checking(RequestContext, Step),
    /// The login has failed. The client's next token gets this error.
    Doomed(String),
    /// The login has failed. The response leaves at the deadline, which slows down guessing.
    Failing(RequestContext, Response),
}

/// Where a SCRAM credential is looked up.
#[derive(Clone, Copy)]
pub struct Credentials<'a> {
    pub image: &'a Image,
    /// The node has not caught up yet, or a new cluster has not committed its first records.
    pub is_starting: bool,
}

impl Logins {
    pub fn new(config: &Config) -> Logins {
        let listeners = config.listeners().iter().map(|listener| {
            let sasl = || SaslListener::new(config, &listener.name);
            listener.protocol.has_sasl().then(sasl)
        });
        let delay_ms = config.connection_failed_authentication_delay_ms();
        Logins {
            listeners: listeners.collect(),
            failure_delay: Duration::from_millis(delay_ms.unsigned_abs()),
            logins: BTreeMap::new(),
            deadlines: BTreeSet::new(),
        }
    }

    /// Starts the login of a new connection. Returns its frame limit if the listener has SASL.
    pub fn opened(&mut self, now: Instant, conn: ConnId, listener: ListenerId) -> Option<u32> {
        let limit = self.listener(listener)?.frame_bytes;
        self.insert(conn, Login::new(now, listener));
        Some(limit)
    }

    pub fn handshake(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        ctx: RequestContext,
        request: &SaslHandshakeRequest,
    ) {
        let mut response = SaslHandshakeResponse::default();
        let (listener, previous) = match (self.listener(ctx.listener), conns.access(ctx.conn)) {
            (Some(listener), Some(Access::Handshake)) => (listener, None),
            // As in Kafka, only a session that expires can be renewed.
            (
                Some(listener),
                Some(Access::Session {
                    mechanism,
                    until: Some(_),
                }),
            ) => (listener, Some(mechanism)),
            _ => {
                response.error_code = ErrorCode::ILLEGAL_SASL_STATE;
                return conns.respond(cx, &ctx, &response);
            }
        };
        let enabled = || listener.mechanisms.iter().map(|(mechanism, _)| *mechanism);
        response.mechanisms = enabled().map(|candidate| candidate.name().into()).collect();
        let chosen = enabled().find(|candidate| candidate.name() == request.mechanism.as_str());
        let mut login = self
            .remove(ctx.conn)
            .unwrap_or_else(|| Login::new(cx.now.mono, ctx.listener));
        (login.mechanism, login.is_renewal) = (chosen, previous.is_some());
        login.is_raw = ctx.version == 0;
        conns.set_access(cx, ctx.conn, Access::Tokens { raw: login.is_raw });
        let Some(chosen) = chosen else {
            let name = request.mechanism.chars().take(32).collect::<String>();
            login.report(cx, ctx.conn, format!("the mechanism {name} is not enabled"));
            response.error_code = ErrorCode::UNSUPPORTED_SASL_MECHANISM;
            let response = Response::encode(cx, &ctx, &response);
            return self.fail(cx, login, ctx, response);
        };
        if let Some(previous) = previous.filter(|previous| *previous != chosen) {
            let reason = format!(
                "SASL mechanism '{chosen}' requested by client is not supported for re-authentication of mechanism '{previous}'"
            );
            login.report(cx, ctx.conn, reason.clone());
            login.stage = Stage::Doomed(reason);
        }
        self.insert(ctx.conn, login);
        conns.respond(cx, &ctx, &response);
    }

    /// Ends a login whose client has sent ApiVersions after the handshake, in place of a token.
    pub fn reject_api_versions(&mut self, cx: &mut Cx, ctx: RequestContext) {
        let login = self.remove(ctx.conn);
        let login = login.unwrap_or_else(|| Login::new(cx.now.mono, ctx.listener));
        login.report(
            cx,
            ctx.conn,
            "the client sent ApiVersions after SaslHandshake".to_owned(),
        );
        let response = ApiVersionsResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE,
            ..Default::default()
        };
        // A version that this node does not know gets a response in version 0 (KIP-511).
        let is_known = ctx.api.versions().contains(&ctx.version);
        let version = if is_known { ctx.version } else { 0 };
        let ctx = RequestContext { version, ..ctx };
        let response = Response::encode(cx, &ctx, &response);
        self.fail(cx, login, ctx, response);
    }

    pub fn authenticate(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        ctx: RequestContext,
        request: SaslAuthenticateRequest,
    ) {
        let Some(mut login) = self.remove(ctx.conn) else {
            let message = match self.listener(ctx.listener) {
                Some(_) => "SaslAuthenticate request received after successful authentication",
                None => "This listener has no SASL: connect with PLAINTEXT or SSL.",
            };
            let response = SaslAuthenticateResponse {
                error_code: ErrorCode::ILLEGAL_SASL_STATE,
                error_message: Some(message.into()),
                ..Default::default()
            };
            return conns.respond(cx, &ctx, &response);
        };
        match login.take_stage() {
            Stage::Idle(mut step) => {
                step.token = Secret(request.auth_bytes);
                self.check(cx, login, ctx, step);
            }
            Stage::Doomed(message) => self.reject(cx, login, ctx, message),
            Stage::Checking(..) | Stage::Failing(..) => {
                unreachable!("a connection runs one SASL request at a time")
            }
        }
    }

    /// The driver has run a step. The connection may have closed meanwhile.
    pub fn on_outcome(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        credentials: Credentials,
        conn: ConnId,
        outcome: Outcome,
    ) {
        let Some(mut login) = self.remove(conn) else {
            return;
        };
        let (Stage::Checking(ctx, mut step), Some(mechanism)) =
            (login.take_stage(), login.mechanism)
        else {
            unreachable!("the driver returns one outcome for each step")
        };
        let (token, stage) = match outcome {
            Outcome::NeedCredential { user } => {
                let stored = credentials.image.scram_credential(&user, mechanism);
                let uses_file = credentials.is_starting && ctx.on_controller_listener;
                mutate!(cx.mutants, Mutant::LoginNeedsMetadata => let uses_file = false);
                step.lookup = if uses_file {
                    Lookup::Starting
                } else {
                    Lookup::Stored(stored)
                };
                return self.check(cx, login, ctx, step);
            }
            Outcome::Continue { token, state } => (
                token,
                Stage::Idle(Step {
                    token: Secret::default(),
                    state,
                    ..step
                }),
            ),
            Outcome::Failed {
                message,
                reason,
                is_challenge,
            } => {
                login.report(cx, conn, reason);
                if !is_challenge {
                    return self.reject(cx, login, ctx, message);
                }
                (Secret::from(message.clone()), Stage::Doomed(message))
            }
            Outcome::Done {
                token,
                principal,
                expires_ms,
            } => {
                let is_deleted = matches!(mechanism, Mechanism::Scram(_))
                    && !ctx.on_controller_listener
                    && !credentials.image.has_scram_user(&principal.clone().into());
                if is_deleted {
                    let reason = "the user was deleted during the login".to_owned();
                    login.report(cx, conn, reason.clone());
                    return self.reject(cx, login, ctx, reason);
                }
                let changes_user = login.is_renewal && ctx.client.principal.0 != *principal;
                mutate!(cx.mutants, Mutant::RenewAsAnotherUser => let changes_user = false);
                if changes_user {
                    let reason = format!(
                        "Cannot change principals during re-authentication from User.{}: User.{principal}",
                        ctx.client.principal.0
                    );
                    login.report(cx, conn, reason.clone());
                    return self.reject(cx, login, ctx, reason);
                }
                let lifetime = self.lifetime(cx, login.listener, mechanism, expires_ms);
                let until = lifetime.map(|lifetime| cx.now.mono + lifetime);
                cx.out.event(Event::Login(LoginEvent::Succeeded {
                    conn,
                    listener: login.listener,
                    mechanism,
                    principal: principal.clone(),
                }));
                conns.set_principal(conn, principal);
                conns.set_access(cx, conn, Access::Session { mechanism, until });
                return login.respond(cx, conns, &ctx, token, lifetime.unwrap_or_default());
            }
        };
        login.respond(cx, conns, &ctx, token, Duration::ZERO);
        self.insert(conn, Login { stage, ..login });
    }

    /// The connection has ended.
    pub fn closed(&mut self, cx: &mut Cx, conns: &mut Connections, conn: ConnId) {
        if let Some(Stage::Checking(ctx, _) | Stage::Failing(ctx, _)) =
            self.remove(conn).map(|login| login.stage)
        {
            conns.complete(cx, &ctx, Response::None);
        }
    }

    /// Sends the delayed failures, and closes the connections whose login takes too long.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections) {
        for _ in 0..DEADLINES_PER_STEP {
            let due = self.deadlines.first().filter(|(at, _)| *at <= cx.now.mono);
            let Some(&(_, conn)) = due else {
                return;
            };
            let why = match self.remove(conn).map(|login| login.stage) {
                Some(Stage::Failing(ctx, response)) => {
                    conns.complete(cx, &ctx, response);
                    CloseWhy::LoginFailed
                }
                Some(Stage::Checking(ctx, _)) => {
                    conns.complete(cx, &ctx, Response::None);
                    CloseWhy::LoginTimeout
                }
                Some(Stage::Idle(_) | Stage::Doomed(_)) | None => CloseWhy::LoginTimeout,
            };
            conns.close(conn, why, cx.out);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    fn listener(&self, listener: ListenerId) -> Option<&SaslListener> {
        self.listeners.get(usize::from(listener.0))?.as_ref()
    }

    fn insert(&mut self, conn: ConnId, login: Login) {
        self.deadlines.insert((login.deadline, conn));
        self.logins.insert(conn, login);
    }

    fn remove(&mut self, conn: ConnId) -> Option<Login> {
        let login = self.logins.remove(&conn)?;
        self.deadlines.remove(&(login.deadline, conn));
        Some(login)
    }

    fn check(&mut self, cx: &mut Cx, mut login: Login, ctx: RequestContext, step: Step) {
        let mechanism = login.mechanism.expect("tokens follow a handshake");
        let conn = ctx.conn;
        cx.out.push(Effect::Sasl {
            conn,
            role: SaslRole::Server(login.listener, mechanism),
            step: Box::new(step.clone()),
        });
        login.stage = Stage::Checking(ctx, step);
        self.insert(conn, login);
    }

    /// Fails a SaslAuthenticate request. A raw exchange cannot carry an error.
    fn reject(&mut self, cx: &mut Cx, login: Login, ctx: RequestContext, message: String) {
        let response = SaslAuthenticateResponse {
            error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
            error_message: Some(message.into()),
            ..Default::default()
        };
        let response = match login.is_raw {
            true => Response::None,
            false => Response::encode(cx, &ctx, &response),
        };
        self.fail(cx, login, ctx, response);
    }

    fn fail(&mut self, cx: &Cx, mut login: Login, ctx: RequestContext, response: Response) {
        let conn = ctx.conn;
        login.deadline = cx.now.mono + self.failure_delay;
        login.stage = Stage::Failing(ctx, response);
        self.insert(conn, login);
    }

    /// A session ends with its credential, or after `connections.max.reauth.ms`.
    fn lifetime(
        &self,
        cx: &Cx,
        listener: ListenerId,
        mechanism: Mechanism,
        expires_ms: Option<i64>,
    ) -> Option<Duration> {
        let mut mechanisms = self.listener(listener)?.mechanisms.iter();
        let (_, configured) = mechanisms.find(|(candidate, _)| *candidate == mechanism)?;
        // The driver has checked the credential by the machine's clock. To the client, 0 would mean
        // that the session never ends.
        let left_ms = expires_ms.map(|at| at.saturating_sub(cx.machine_wall.0).max(1));
        let left = left_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()));
        left.into_iter().chain(*configured).min()
    }
}

impl SaslListener {
    fn new(config: &Config, listener: &str) -> SaslListener {
        let with_lifetime = |mechanism| {
            let text = config.mechanism_property(listener, mechanism, "connections.max.reauth.ms");
            let ms = text.and_then(|text| text.parse().ok()).filter(|ms| *ms > 0);
            (mechanism, ms.map(Duration::from_millis))
        };
        let limit = config.listener_property(listener, "sasl.server.max.receive.size");
        let limit = limit.and_then(|text| text.parse().ok());
        let mechanisms = config.mechanisms(listener).into_iter();
        SaslListener {
            mechanisms: mechanisms.map(with_lifetime).collect(),
            frame_bytes: limit.unwrap_or(FRAME_LIMIT_UNTRUSTED),
        }
    }
}

impl Login {
    fn new(now: Instant, listener: ListenerId) -> Login {
        Login {
            listener,
            deadline: now + LOGIN_TIMEOUT,
            mechanism: None,
            is_renewal: false,
            is_raw: false,
            stage: Stage::Idle(Step::default()),
        }
    }

    fn take_stage(&mut self) -> Stage {
        std::mem::replace(&mut self.stage, Stage::Idle(Step::default()))
    }

    fn report(&self, cx: &mut Cx, conn: ConnId, reason: String) {
        cx.out.event(Event::Login(LoginEvent::Failed {
            conn,
            listener: self.listener,
            mechanism: self.mechanism,
            reason,
        }));
    }

    fn respond(
        &self,
        cx: &mut Cx,
        conns: &mut Connections,
        ctx: &RequestContext,
        token: Secret,
        lifetime: Duration,
    ) {
        if self.is_raw {
            let mut frame = Vec::new();
            frame.put_u32(u32::try_from(token.0.len()).unwrap_or(u32::MAX));
            frame.put_slice(&token.0);
            let frame = bytes::Bytes::from(frame).into();
            return conns.complete(cx, ctx, Response::Frame(frame, ErrorCounts::default()));
        }
        let response = SaslAuthenticateResponse {
            auth_bytes: token.0,
            session_lifetime_ms: i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
            ..Default::default()
        };
        conns.respond(cx, ctx, &response);
    }
}
