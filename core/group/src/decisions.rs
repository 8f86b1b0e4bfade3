//! Reports the checks of a member's id and epoch as decisions, with the state that they compare.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_wire::{ErrorCode, OffsetCommitRequest, Str};

use crate::epochs::EpochMember;
use crate::{CoordinatorContext, Group, Groups};

impl Groups {
    /// Call before the offsets are written. `error` is the reason why none is.
    pub(crate) fn report_commit(
        &self,
        ctx: &mut CoordinatorContext,
        request: &OffsetCommitRequest,
        error: Option<ErrorCode>,
    ) {
        decision!(
            ctx.out,
            Subject::Group(request.group_id.clone()),
            match error {
                None => "accepts a commit of offsets",
                Some(_) => "rejects a commit of offsets",
            },
            error.map_or("the sender may commit", reason_of),
            error,
            member = request.member_id,
            sent_epoch = request.generation_id_or_member_epoch,
            member_epoch = self.member_epoch(&request.group_id, &request.member_id),
            group_exists = self.groups.contains_key(&request.group_id),
            producer = ctx.producer.map(|(producer, _)| producer)
        );
    }

    pub(crate) fn report_rejected_heartbeat(
        &self,
        ctx: &mut CoordinatorContext,
        group: &Str,
        (member, sent_epoch): (&Str, i32),
        error: ErrorCode,
    ) {
        decision!(
            ctx.out,
            Subject::Group(group.clone()),
            "rejects a heartbeat",
            reason_of(error),
            error,
            member,
            sent_epoch,
            member_epoch = self.member_epoch(group, member)
        );
    }

    /// The generation or epoch that a request of the member must have; `None` if it is unknown.
    fn member_epoch(&self, group: &Str, member: &Str) -> Option<i32> {
        match self.groups.get(group)? {
            Group::Classic(group) => group.generation_of(member),
            Group::Consumer(group) => Some(group.roster().members.get(member)?.current().epoch),
            Group::Streams(group) => Some(group.roster().members.get(member)?.current().epoch),
        }
    }
}

fn reason_of(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::GROUP_ID_NOT_FOUND => "no such group exists",
        ErrorCode::UNKNOWN_MEMBER_ID => "the sender is no member",
        ErrorCode::FENCED_INSTANCE_ID | ErrorCode::UNRELEASED_INSTANCE_ID => {
            "another member has the instance id"
        }
        ErrorCode::ILLEGAL_GENERATION
        | ErrorCode::STALE_MEMBER_EPOCH
        | ErrorCode::FENCED_MEMBER_EPOCH => "the sender's epoch is not its current one",
        ErrorCode::REBALANCE_IN_PROGRESS => "the group is rebalancing",
        ErrorCode::GROUP_MAX_SIZE_REACHED | ErrorCode::POLICY_VIOLATION => "a limit is reached",
        _ => "the request is invalid or too large",
    }
}
