//! The context of a request: everything besides its body.

use std::sync::Arc;

use bytes::Bytes;
use trialog_base::acl::{Access, Acls};
use trialog_base::config::Config;
use trialog_base::event::Requester;
use trialog_base::time::Instant;
use trialog_base::work::RecordsSummary;
use trialog_wire::ids::{ConnId, ListenerId, RequestId};
use trialog_wire::{ApiKey, ProduceRequest, Reader, Str};

use super::authorization::Denied;

/// The name of a principal of type `User`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal(pub Str);

impl Principal {
    /// The principal of a connection without authentication.
    pub const ANONYMOUS: Principal = Principal(Str::from_static("ANONYMOUS"));
}

/// The sender of a request. For a request in an Envelope this is the original client, not the forwarding broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    pub principal: Principal,
    /// `client.id`; empty if the header has none.
    pub id: Str,
    /// The IP address, without a port.
    pub address: Str,
}

impl Client {
    /// Its identity, for the log.
    pub fn requester(&self) -> Requester {
        Requester {
            user: self.principal.0.clone(),
            client_id: self.id.clone(),
            address: self.address.clone(),
        }
    }

    /// Its rights. `acls` is `None` until the node has loaded the metadata.
    pub fn access<'a>(&'a self, config: &Config, acls: Option<&'a Acls>) -> Access<'a> {
        Access::new(config, acls, &self.principal.0, &self.address)
    }
}

/// Accompanies a request from its decoding to its completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestContext {
    pub id: RequestId,
    pub conn: ConnId,
    pub listener: ListenerId,
    pub on_controller_listener: bool,
    pub client: Client,
    pub api: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    /// When the frame arrived, before any queueing.
    pub received_at: Instant,
    /// The size of the frame.
    pub size_bytes: u32,
    /// Set by the Fetch handlers if a replica sent the request.
    pub from_replica: bool,
    /// Set by the Fetch handler if a broker reads as a consumer to check a stray. No quota applies.
    pub checks_stray: bool,
    /// The header of the Envelope, if a broker forwarded the request.
    pub envelope: Option<EnvelopeHeader>,
    /// The errors for the parts of the request that the authorizer removed.
    pub denied: Option<Arc<Denied>>,
    /// Set if the driver has checked the batches of this Produce request.
    pub records: Option<RecordsSummary>,
}

/// The data needed to respond to an Envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnvelopeHeader {
    pub version: i16,
    pub correlation_id: i32,
}

/// A request whose header is decoded. In this form it can be queued or forwarded.
#[derive(Clone, Debug)]
pub struct Incoming {
    pub ctx: RequestContext,
    /// Positioned after the header. Empty if the driver has decoded the request.
    pub body: Reader,
    /// Header and body, as received.
    pub frame: Bytes,
    /// The body, if the driver has decoded it.
    pub decoded: Option<ProduceRequest>,
}

impl RequestContext {
    /// The name of the listener, as in `listeners`.
    pub fn listener_name<'a>(&self, config: &'a Config) -> &'a str {
        let listener = config.listeners().get(usize::from(self.listener.0));
        listener.map_or("", |listener| &listener.name)
    }

    #[cfg(test)]
    pub fn for_test(api: ApiKey, version: i16) -> RequestContext {
        RequestContext {
            id: RequestId(1),
            conn: ConnId(1),
            listener: ListenerId(0),
            on_controller_listener: false,
            client: Client {
                principal: Principal::ANONYMOUS,
                id: Str::EMPTY,
                address: "127.0.0.1".into(),
            },
            api,
            version,
            correlation_id: 7,
            received_at: Instant(0),
            size_bytes: 0,
            from_replica: false,
            checks_stray: false,
            envelope: None,
            denied: None,
            records: None,
        }
    }
}
