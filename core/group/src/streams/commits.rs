//! The offsets of a streams group. A partition belongs to the task of the subtopology that reads its topic.

use trialog_base::mutate;
use trialog_wire::{ErrorCode, OffsetCommitRequest, Str};

use super::StreamsGroup;
use super::task::Role;
use crate::CoordinatorContext;
use crate::instrumentation::{Mark, Mutant};

impl StreamsGroup {
    /// Whether the group has members, and reads `topic`.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.members.is_empty()
            && self
                .topology
                .as_ref()
                .is_some_and(|topology| topology.reader(topic).is_some())
    }

    pub(crate) fn is_repartition_topic(&self, topic: &Str) -> bool {
        let reader = self
            .topology
            .as_ref()
            .and_then(|topology| topology.reader(topic));
        reader.is_some_and(|reader| !reader.source_topics.contains(topic))
    }

    /// Checks that the member can commit `partitions`, in a transaction or not. A heartbeat may raise its epoch while the commit is in flight,
    /// so an earlier epoch is valid for the tasks that it has owned since then.
    pub(crate) fn check_commit(
        &self,
        ctx: &mut CoordinatorContext,
        version: i16,
        request: &OffsetCommitRequest,
        partitions: &[(&Str, i32)],
    ) -> Result<(), ErrorCode> {
        let (roster, stale) = (self.roster(), ErrorCode::STALE_MEMBER_EPOCH);
        let (member, epoch) = (&request.member_id, request.generation_id_or_member_epoch);
        let checked = roster.check_commit(member, epoch, version);
        if checked != Err(stale) {
            return checked;
        }
        for (topic, partition) in partitions {
            let reader = self
                .topology
                .as_ref()
                .and_then(|topology| topology.reader(topic));
            mutate!(ctx.mutants, Mutant::RejectLateRepartitionCommit
                if self.is_repartition_topic(topic)
                => let reader = None);
            let task = Role::Active.of((reader.ok_or(stale)?.subtopology_id.clone(), *partition));
            let checked = roster.check_unit_commit(member, epoch, &task);
            mutate!(ctx.mutants, Mutant::AcceptCommitOfFormerTaskOwner => let checked = Ok(()));
            checked?;
        }
        ctx.mark(Mark::EarlierEpochAccepted);
        Ok(())
    }
}
