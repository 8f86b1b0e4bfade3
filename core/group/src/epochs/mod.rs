//! Member epochs and reconciliation, for the group types whose coordinator assigns the work. KIP-848, KIP-1071.
//!
//! A change of the members or the topics bumps the *group epoch*. A *target assignment* is computed for that epoch, and each member is
//! reconciled towards its part of it, heartbeat by heartbeat: it first revokes what it loses, then gets what other members have revoked.
//! Nothing here writes a record.

mod assignment;
mod reconciliation;
mod roster;
mod setting;
mod topics;

use trialog_wire::{ErrorCode, Str};

pub(crate) use assignment::{CurrentAssignment, MemberState, Unit, grouped, with_stored_epochs};
pub(crate) use reconciliation::Goal;
pub(crate) use roster::{EpochMember, Roster};
pub(crate) use setting::{Setting, group_property, millis};
pub(crate) use topics::Topics;

use crate::{CoordinatorContext, Groups};

/// The epoch with which a member joins or rejoins.
pub(crate) const JOIN: i32 = 0;
/// The epoch with which a member leaves. Also the epoch of a member whose current assignment was deleted.
pub(crate) const LEAVE: i32 = -1;
/// The epoch of a static member that has left temporarily, and is expected back within its session timeout.
pub(crate) const STATIC_LEAVE: i32 = -2;

/// The error with which a heartbeat is rejected.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub error_code: ErrorCode,
    /// The error message for the client.
    pub message: String,
}

pub(crate) fn reject(error_code: ErrorCode, message: impl Into<String>) -> Rejection {
    let message = message.into();
    Rejection {
        error_code,
        message,
    }
}

/// The fields that the heartbeats of all protocols have.
pub(crate) struct CommonFields<'a> {
    pub group: &'a Str,
    /// `None` if the coordinator may generate it.
    pub member: Option<&'a Str>,
    pub instance: Option<&'a Str>,
    pub rack: Option<&'a Str>,
    pub epoch: i32,
    pub rebalance_timeout_ms: i32,
}

impl CommonFields<'_> {
    pub fn check(&self) -> Result<(), Rejection> {
        let invalid = |message: &str| Err(reject(ErrorCode::INVALID_REQUEST, message));
        for (field, id) in [
            ("MemberId", self.member),
            ("GroupId", Some(self.group)),
            ("InstanceId", self.instance),
            ("RackId", self.rack),
        ] {
            if id.is_some_and(|id| id.trim_ascii().is_empty()) {
                return invalid(&format!("{field} must not be empty."));
            }
        }
        match self.epoch {
            JOIN if self.rebalance_timeout_ms == -1 => {
                invalid("RebalanceTimeoutMs is required when joining.")
            }
            STATIC_LEAVE if self.instance.is_none() => {
                invalid("Only a member with an InstanceId leaves with epoch -2.")
            }
            ..STATIC_LEAVE => invalid("Invalid MemberEpoch."),
            _ => Ok(()),
        }
    }
}

/// Whether the target assignment of the wall-clock time `assigned_at` (0 if unknown) is too recent for the next one.
pub(crate) fn is_recent(ctx: &CoordinatorContext, assigned_at: i64, interval_ms: i64) -> bool {
    // A clock that was set back must not keep the group from an assignment.
    assigned_at != 0 && (0..interval_ms).contains(&ctx.now.wall.0.saturating_sub(assigned_at))
}

impl Groups {
    /// Rejects a heartbeat that would create a group beyond a limit.
    pub(crate) fn admit_group(
        &self,
        ctx: &mut CoordinatorContext,
        name: &Str,
    ) -> Result<(), Rejection> {
        self.check_limits(ctx, name).map_err(|limit| {
            let property = limit.property();
            let message =
                format!("The coordinator accepts no new group, because it has reached {property}.");
            reject(ErrorCode::POLICY_VIOLATION, message)
        })
    }
}
