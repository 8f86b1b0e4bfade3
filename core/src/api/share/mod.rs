//! The APIs of share partitions and of the share coordinator. KIP-932. Those of the share group itself are in `groups`.

pub mod describe_offsets;
pub mod fetch;
mod request;
mod response;
pub mod state;

use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_share::ShareKey;
use trialog_share::client::StateClient;
use trialog_share::leader::Leaders;
use trialog_share::sessions::{Member, Sessions};
use trialog_wire::ids::ConnId;

/// A broker's state for delivering records to share groups.
#[derive(Clone, Debug)]
pub struct Shares {
    pub sessions: Sessions,
    pub leaders: Leaders,
    pub client: StateClient,
}

impl Shares {
    pub fn new(config: &Config) -> Shares {
        Shares {
            sessions: Sessions::default(),
            leaders: Leaders::default(),
            client: StateClient::new(config),
        }
    }

    /// Ends the sessions that were opened on a connection.
    pub fn on_disconnect(&mut self, cx: &mut Cx, conn: ConnId) {
        while let Some(member) = self.sessions.member_on(conn) {
            self.close_session(cx, &member);
        }
    }

    fn close_session(&mut self, cx: &mut Cx, member: &Member) {
        for partition in self.sessions.close(member) {
            self.leaders
                .release(cx, &ShareKey::new(&member.group, partition), &member.id);
        }
    }
}
