//! The rules for member ids, instance ids and epochs in heartbeats, offset commits and offset fetches.

use std::collections::BTreeMap;

use trialog_wire::{ErrorCode, Str};

use super::{CurrentAssignment, JOIN, Rejection, STATIC_LEAVE, Unit, reject};

/// The first version of OffsetCommit that supports member epochs.
const COMMIT_WITH_EPOCH_FROM: i16 = 9;

/// A member that has an epoch.
pub(crate) trait EpochMember {
    type Unit: Unit;

    fn current(&self) -> &CurrentAssignment<Self::Unit>;

    /// `group.instance.id` of a static member.
    fn instance(&self) -> Option<&Str>;

    /// Whether the member uses the classic protocol.
    fn is_classic(&self) -> bool {
        false
    }

    /// Checks that `epoch` is the member's current epoch.
    fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == self.current().epoch {
            Ok(())
        } else if self.is_classic() {
            Err(ErrorCode::ILLEGAL_GENERATION)
        } else {
            Err(ErrorCode::STALE_MEMBER_EPOCH)
        }
    }
}

/// A view of a group's members and epochs.
pub(crate) struct Roster<'a, M> {
    pub members: &'a BTreeMap<Str, M>,
    /// The member id of each `group.instance.id`.
    pub static_members: &'a BTreeMap<Str, Str>,
    pub epoch: i32,
    pub assignment_epoch: i32,
}

impl<'a, M: EpochMember> Roster<'a, M> {
    /// `Empty`, `Assigning`, `Reconciling` or `Stable`.
    pub fn state(&self) -> &'static str {
        let reconciled = |member: &M| member.current().is_reconciled_to(self.assignment_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Checks the group's size limit. A known member always passes, and so does a known instance id with any member id.
    pub fn check_size(&self, id: &Str, instance: Option<&Str>, max: i64) -> Result<(), Rejection> {
        let members = i64::try_from(self.members.len()).unwrap_or(i64::MAX);
        let returns = instance.is_some_and(|instance| self.static_members.contains_key(instance));
        if members < max || returns || self.members.contains_key(id) {
            return Ok(());
        }
        let message = format!("The group has {max} members: more are not allowed.");
        Err(reject(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    /// Validates the ids and the epoch of a heartbeat. Returns the id of the static member that this one replaces, if any.
    pub fn check_member(
        &self,
        id: &Str,
        instance: Option<&Str>,
        epoch: i32,
        owned: Option<&[M::Unit]>,
    ) -> Result<Option<Str>, Rejection> {
        if epoch == JOIN {
            return instance.map_or(Ok(None), |instance| self.check_static_join(instance));
        }
        self.member(id, instance)?
            .current()
            .check_heartbeat(epoch, owned)?;
        Ok(None)
    }

    /// A joining static member may replace the holder of its instance id only if that has left with epoch -2, or uses the classic protocol.
    fn check_static_join(&self, instance: &Str) -> Result<Option<Str>, Rejection> {
        let Some(id) = self.static_members.get(instance) else {
            return Ok(None);
        };
        let member = self.members.get(id);
        if member
            .is_some_and(|member| member.current().epoch == STATIC_LEAVE || member.is_classic())
        {
            return Ok(Some(id.clone()));
        }
        let message = format!("Member {id} has the instance id {instance} and has not left.");
        Err(reject(ErrorCode::UNRELEASED_INSTANCE_ID, message))
    }

    /// The member `id`, which must be the holder of `instance` if that is given.
    pub fn member(&self, id: &Str, instance: Option<&Str>) -> Result<&'a M, Rejection> {
        if let Some(instance) = instance {
            let Some(owner) = self.static_members.get(instance) else {
                let message = format!("The group has no member with the instance id {instance}.");
                return Err(reject(ErrorCode::UNKNOWN_MEMBER_ID, message));
            };
            if owner != id {
                let message = format!("Member {owner} has the instance id {instance} now.");
                return Err(reject(ErrorCode::FENCED_INSTANCE_ID, message));
            }
        }
        let message = || format!("The group has no member {id}.");
        let member = self.members.get(id);
        member.ok_or_else(|| reject(ErrorCode::UNKNOWN_MEMBER_ID, message()))
    }

    /// Checks that the member can commit offsets now, like Kafka's `ConsumerGroup.validateOffsetCommit`.
    ///
    /// After STALE_MEMBER_EPOCH (ILLEGAL_GENERATION for a classic member), [`Roster::check_unit_commit`] may still accept each partition.
    pub fn check_commit(&self, member: &str, epoch: i32, version: i16) -> Result<(), ErrorCode> {
        // An admin client, or a consumer that assigns its partitions manually.
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self.known(member)?;
        if !member.is_classic() && version < COMMIT_WITH_EPOCH_FROM {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        member.check_epoch(epoch)
    }

    /// Accepts a commit with a stale member epoch if the member has owned `unit` since that epoch or earlier (KIP-1251).
    pub fn check_unit_commit(
        &self,
        member: &str,
        epoch: i32,
        unit: &M::Unit,
    ) -> Result<(), ErrorCode> {
        let member = self.known(member)?;
        let since = member.current().assigned_since(unit);
        if epoch < member.current().epoch && since.is_some_and(|since| since <= epoch) {
            return Ok(());
        }
        member.check_epoch(epoch)
    }

    /// Checks that the member can fetch offsets, like Kafka's `ConsumerGroup.validateOffsetFetch`.
    pub fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match member {
            None if epoch < 0 => Ok(()),
            None => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            Some(member) => self.known(member)?.check_epoch(epoch),
        }
    }

    fn known(&self, id: &str) -> Result<&'a M, ErrorCode> {
        self.members.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    /// Passes each invariant of the epochs and instance ids to `require`. `targets` are the members that have a target assignment.
    pub fn check(&self, mut targets: impl Iterator<Item = &'a Str>, require: impl Fn(bool, &str)) {
        require(
            self.assignment_epoch <= self.epoch,
            "the assignment is ahead of the group",
        );
        require(
            targets.all(|id| self.members.contains_key(id)),
            "a former member has a target assignment",
        );
        let mut static_members = 0;
        for (id, member) in self.members {
            let current = member.current();
            require(
                current.epoch <= self.assignment_epoch,
                "a member is ahead of the assignment",
            );
            let mut revoking = current.revoking.keys();
            require(
                !revoking.any(|unit| current.assigned.contains_key(unit)),
                "a partition or task is both assigned and being revoked",
            );
            if let Some(instance) = member.instance() {
                static_members += 1;
                require(
                    self.static_members.get(instance) == Some(id),
                    "an instance id maps to the wrong member",
                );
            }
        }
        require(
            static_members == self.static_members.len(),
            "an instance id has no member",
        );
    }
}
