//! Replaces `tls` under madsim, whose sockets are always plaintext.

use std::io;

use tokio::net::TcpStream;
use trialog_base::config::Channel;
use trialog_wire::ids::ListenerId;

use crate::conn::Task;
use crate::events::ConnectionWarning;

/// No TLS.
#[derive(Default)]
pub struct Tls {}

#[derive(Clone)]
pub(crate) enum Endpoint {}

pub(crate) enum State {
    Accepted(Endpoint),
}

impl Tls {
    pub(crate) fn listener(&self, _: ListenerId) -> Option<Endpoint> {
        None
    }

    pub(crate) fn channel(&self, _: Channel) -> Option<Endpoint> {
        None
    }
}

impl Endpoint {
    pub(crate) async fn connect(&self, _: &mut TcpStream, _: &str) -> io::Result<State> {
        match *self {}
    }
}

pub(crate) async fn serve(_: TcpStream, State::Accepted(never): State, _: Task) {
    match never {}
}

pub(crate) fn warning_for(_: &io::Error) -> Option<ConnectionWarning> {
    None
}
