//! The authorizer of a simulated cluster.

use serde::{Deserialize, Serialize};
use trialog_base::config::authorizer::STANDARD;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::users::{NODE_USER, WORKLOAD_USER};

use super::Properties;

/// The authorizer's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acls {
    /// `allow.everyone.if.no.acl.found`. Without it the workload runs as a super user, because it starts before any ACL exists.
    pub allow_everyone: bool,
}

impl Acls {
    /// Draws the settings.
    pub fn draw(mut draws: Draws) -> Acls {
        let allow_everyone = !draws.one_in(4);
        Acls { allow_everyone }
    }

    pub(crate) fn properties(self) -> Properties {
        let mut super_users = format!("User:ANONYMOUS;User:{NODE_USER}");
        if !self.allow_everyone {
            super_users += &format!(";User:{WORKLOAD_USER}");
        }
        Properties::from([
            ("authorizer.class.name".to_owned(), STANDARD.to_owned()),
            ("super.users".to_owned(), super_users),
            (
                "allow.everyone.if.no.acl.found".to_owned(),
                self.allow_everyone.to_string(),
            ),
        ])
    }
}
