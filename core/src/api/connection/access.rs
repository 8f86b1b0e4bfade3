//! The requests that a connection may send, according to its authentication. `api/sasl` runs the exchange.

use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes};
use trialog_base::acl::Operation;
use trialog_base::config::Config;
use trialog_base::io::{CloseWhy, Cx, Effect};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::{Instant, WallMs};
use trialog_metadata::Image;
use trialog_sasl::Mechanism;
use trialog_wire::ids::ConnId;
use trialog_wire::{ApiKey, Reader, RequestHeader};

use super::{Connections, RowHandle};
use crate::api::context::Principal;
use crate::instrumentation::Mutant;

/// The stage of a connection's authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The listener has no SASL.
    Open,
    /// The client has not chosen a mechanism.
    Handshake,
    /// The client sends SASL tokens. After SaslHandshake version 0 they are `raw`: a frame holds a token and no header.
    Tokens { raw: bool },
    /// The client is authenticated, and must authenticate again before `until` (KIP-368).
    Session {
        mechanism: Mechanism,
        until: Option<Instant>,
    },
}

impl Access {
    pub(super) fn is_granted(self) -> bool {
        matches!(self, Access::Open | Access::Session { .. })
    }

    /// The reason to close the connection instead of starting a request now. As in Kafka, a request that arrived within the session
    /// but waited behind others until after its end does not start.
    pub(super) fn rejection(
        self,
        api: ApiKey,
        received_at: Instant,
        now: Instant,
        mutants: &mut Mutants,
    ) -> Option<CloseWhy> {
        let is_expected = match self {
            Access::Open => true,
            Access::Handshake => matches!(api, ApiKey::ApiVersions | ApiKey::SaslHandshake),
            Access::Tokens { .. } => {
                // ApiVersions gets an error: see `Logins::reject_api_versions`.
                let is_expected = matches!(api, ApiKey::SaslAuthenticate | ApiKey::ApiVersions);
                mutate!(mutants, Mutant::ServeDuringLogin => let is_expected = true);
                is_expected
            }
            Access::Session { until, .. } => {
                let is_expired =
                    until.is_some_and(|until| now > until) && api != ApiKey::SaslHandshake;
                mutate!(mutants, Mutant::CheckExpiryOnArrival if Some(received_at) <= until
                    => let is_expired = false);
                mutate!(mutants, Mutant::IgnoreSessionExpiry => let is_expired = false);
                return is_expired.then_some(CloseWhy::SessionExpired);
            }
        };
        (!is_expected).then(|| CloseWhy::NotAuthenticated { key: api.code() })
    }
}

/// Presents a raw token as SaslAuthenticate version 0.
pub(super) fn wrap_raw_token(token: &Bytes) -> (RequestHeader, Reader) {
    let mut body = Vec::with_capacity(size_of::<u32>() + token.len());
    body.put_u32(u32::try_from(token.len()).unwrap_or(u32::MAX));
    body.put_slice(token);
    let header = RequestHeader {
        api: ApiKey::SaslAuthenticate,
        version: 0,
        correlation_id: 0,
        client_id: None,
    };
    (header, Reader::new(body.into()))
}

impl Connections {
    /// `None` once the connection is closed or closing.
    pub fn access(&self, conn: ConnId) -> Option<Access> {
        let connection = self.connections.get(&conn)?;
        connection.is_open().then_some(connection.access)
    }

    /// Moves a connection to another stage. Its first session lifts the frame limit.
    pub fn set_access(&mut self, cx: &mut Cx, conn: ConnId, access: Access) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        connection.access = access;
        if access.is_granted() && connection.is_open() {
            let limit = self.limits.frame_bytes;
            cx.out.push(Effect::FrameLimit { conn, limit });
        }
    }

    /// Notes an OffsetCommit. Returns the wall times between which the connection has sent earlier ones.
    pub fn note_commit(&mut self, conn: ConnId, now: WallMs) -> Option<RangeInclusive<i64>> {
        let period = &mut self.connections.get_mut(&conn)?.commits_ms;
        let (first, last) = period
            .clone()
            .map_or((now.0, now.0), RangeInclusive::into_inner);
        period.replace(first.min(now.0)..=last.max(now.0))
    }

    /// The next OffsetCommit of the connection counts as its first.
    pub fn forget_commits(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.commits_ms = None;
        }
    }

    /// Closes the connections of the clients whose user has no SCRAM credential any more.
    ///
    /// Those between nodes stay, or a mistaken deletion would stop the cluster before it can be
    /// undone. A client that deletes its own user still gets that response.
    pub fn close_deleted_users(&mut self, cx: &mut Cx, config: &Config, image: &Image) {
        let mut deleted = Vec::new();
        for (conn, connection) in self.connections.iter_mut() {
            // A request without entries is denied nothing, so it proves no right.
            let client = &connection.client;
            let is_from_node = connection.is_from_node
                && (client.access(config, Some(&image.acls)))
                    .allows_on_cluster(Operation::ClusterAction);
            if let Access::Session {
                mechanism: Mechanism::Scram(_),
                until,
            } = &mut connection.access
                && !connection.on_controller_listener
                && !is_from_node
                && !image.has_scram_user(&connection.client.principal.0)
            {
                if connection
                    .running
                    .iter()
                    .any(|running| running.alters_users)
                {
                    *until = Some(Instant::default());
                } else {
                    deleted.push(*conn);
                }
            }
        }
        for conn in deleted {
            self.close(conn, CloseWhy::UserDeleted, cx.out);
        }
    }

    /// Sets the principal of the connection's later requests.
    pub fn set_principal(&mut self, conn: ConnId, name: String) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.client.principal = Principal(name.into());
            connection.activity_row = RowHandle::default();
        }
    }

    /// The client has shown a certificate. On a SASL listener the login decides the principal instead.
    pub fn certified(&mut self, conn: ConnId, principal: String) {
        if self.access(conn) == Some(Access::Open) {
            self.set_principal(conn, principal);
        }
    }
}
