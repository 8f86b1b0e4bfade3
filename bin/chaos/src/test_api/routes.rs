//! The HTTP side of the test API: the token, the paths and the bodies.
//!
//! It runs on the server's thread. The cluster's thread gets only complete and authorized calls,
//! and never waits for a client.

use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::sync::oneshot;
use trialog_chaos::faults::{FaultId, TimedFault};
use trialog_chaos::plan::parse_fault;
use trialog_http as http;
use trialog_http::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use trialog_http::{Method, Request, Response, StatusCode};

use crate::driver::Event;

const FAULT_BYTES_MAX: usize = 16 << 10;
const IDS_BYTES_MAX: usize = 16 << 20;

pub enum Call {
    Arm(Box<TimedFault>),
    Describe(FaultId),
    Disarm(FaultId),
    StartApplication,
    /// These two have all ids that the application has processed, if the test lists them.
    Recovery(Option<Vec<String>>),
    Verdict(Option<Vec<String>>),
}

/// Gets the reply to a call.
pub type Caller = oneshot::Sender<Reply>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `processed`")]
struct Results {
    processed: Option<Vec<Value>>,
}

/// The body of a response, or the status and the reason of a rejection.
pub type Reply = Result<Value, (StatusCode, String)>;

/// What a test needs to call the API.
pub struct Endpoint {
    pub url: String,
    pub token: String,
}

struct Server {
    token: String,
    events: SyncSender<Event>,
}

/// Serves a free port of loopback. A connection ends after `timeout`.
pub fn serve(events: SyncSender<Event>, timeout: Duration) -> io::Result<Endpoint> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let url = format!("http://{}", listener.local_addr()?);
    let token = format!("{:032x}", rand::random::<u128>());
    let server = Arc::new(Server {
        token: token.clone(),
        events,
    });
    http::spawn("test-api", listener, timeout, move |request| {
        let server = Arc::clone(&server);
        async move { response(server.reply(request).await) }
    })?;
    Ok(Endpoint { url, token })
}

impl Server {
    async fn reply(&self, request: Request) -> Reply {
        if !self.is_authorized(&request) {
            let why = "expected the header `Authorization: Bearer TOKEN`, with this run's token";
            return Err((StatusCode::UNAUTHORIZED, why.to_owned()));
        }
        let call = decode(request).await?;
        let (sender, reply) = oneshot::channel();
        let events = self.events.clone();
        // The queue may be full of the application's bytes. If it is gone, so is the sender.
        tokio::task::spawn_blocking(move || drop(events.send(Event::Call(call, sender))));
        let ended = (StatusCode::SERVICE_UNAVAILABLE, "the run has ended".into());
        reply.await.unwrap_or(Err(ended))
    }

    fn is_authorized(&self, request: &Request) -> bool {
        let header = request.headers().get(AUTHORIZATION);
        header
            .and_then(|value| value.to_str().ok()?.split_once(' '))
            .is_some_and(|(scheme, token)| {
                scheme.eq_ignore_ascii_case("Bearer")
                    && bool::from(token.as_bytes().ct_eq(self.token.as_bytes()))
            })
    }
}

async fn decode(request: Request) -> Result<Call, (StatusCode, String)> {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    // A connection that closes with unread bytes is reset, which may lose its response.
    let bytes_max = match path.as_str() {
        "/recovery" | "/verdict" => IDS_BYTES_MAX,
        _ => FAULT_BYTES_MAX,
    };
    let body = http::read_body(request, bytes_max).await?;
    let id = path.strip_prefix("/faults/");
    let id = id.and_then(|id| id.parse().ok()).map(FaultId);
    match (method, path.as_str(), id) {
        (Method::POST, "/faults", _) => serde_json::from_slice::<Value>(&body)
            .map_err(|error| error.to_string())
            .and_then(|entry| parse_fault(&entry))
            .map(|fault| Call::Arm(Box::new(fault)))
            .map_err(|why| (StatusCode::BAD_REQUEST, format!("invalid fault: {why}"))),
        (Method::GET, _, Some(id)) => Ok(Call::Describe(id)),
        (Method::DELETE, _, Some(id)) => Ok(Call::Disarm(id)),
        (Method::POST, "/application", _) if body.is_empty() => Ok(Call::StartApplication),
        (Method::POST, "/application", _) => Err((
            StatusCode::BAD_REQUEST,
            "expected no body; only the command line of `trialog chaos` names the application".to_owned(),
        )),
        (Method::POST, "/recovery", _) => processed_ids(&body).map(Call::Recovery),
        (Method::POST, "/verdict", _) => processed_ids(&body).map(Call::Verdict),
        _ => Err((
            StatusCode::NOT_FOUND,
            "expected POST /faults, GET or DELETE /faults/ID, POST /application, POST /recovery or POST /verdict".to_owned(),
        )),
    }
}

fn processed_ids(body: &[u8]) -> Result<Option<Vec<String>>, (StatusCode, String)> {
    if body.is_empty() {
        return Ok(None);
    }
    let invalid = |why: &dyn Display| (StatusCode::BAD_REQUEST, format!("invalid body: {why}"));
    let results: Results = serde_json::from_slice(body).map_err(|error| invalid(&error))?;
    let text = |id| match id {
        Value::String(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(invalid(&"each of `processed` must be a string or a number")),
    };
    let ids = results
        .processed
        .map(|ids| ids.into_iter().map(text).collect());
    ids.transpose()
}

fn response(reply: Reply) -> Response {
    let (status, body) = match reply {
        Ok(body) => (StatusCode::OK, body),
        Err((status, why)) => (status, json!({ "error": why })),
    };
    let mut response = http::response(status, "application/json", format!("{body}\n").into());
    if status == StatusCode::UNAUTHORIZED {
        let scheme = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
    }
    response
}
