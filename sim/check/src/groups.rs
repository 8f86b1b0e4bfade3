//! The invariants of consumer groups, as far as their members can observe them.
//!
//! - *One owner.* In one generation (KIP-848: epoch) a partition belongs to one member. When a member is assigned a partition, the
//!   previous owner has revoked it, or its session has expired.
//! - *Offsets do not go back.* OffsetFetch returns the last acknowledged commit, or a commit with an unknown outcome that may have
//!   been applied later. A previous owner's commit has no effect once the next owner has received the assignment.
//! - *Nothing is skipped.* The next owner resumes at an offset that the group has reached, or at the log start if none is committed.
//!
//! The members, with [`Groups::is_fully_assigned`], check that a group stabilizes after the faults.
//! [`offsets_log`](crate::offsets_log) checks that its state equals the replay of its log. Owns the model of every group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::ids::{GroupNo, TopicNo, TopicPartition};
use trialog_sim_base::net::ClientId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::Check;

/// A client as the member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its group.
    pub group: GroupNo,
    /// The client.
    pub client: ClientId,
    /// Counts how often the client has joined as a new member.
    pub incarnation: u32,
    /// This incarnation has sent no request before this time.
    pub since: u64,
}

/// A commit of one offset, for `commit_ended`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitNo(usize);

/// The outcome of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitEnd {
    /// It was acknowledged.
    Acked,
    /// It was definitively rejected, and has no effect.
    Rejected,
}

#[derive(Clone, Copy, Debug)]
struct Commit {
    offset: i64,
    sent: u64,
    /// When it was acknowledged, or first returned by OffsetFetch.
    acked: Option<u64>,
    /// The commit took effect before this time, or never will.
    closed: u64,
    rejected: bool,
}

impl Commit {
    /// It took effect before this time, if it did at all.
    fn latest(&self) -> u64 {
        self.acked.unwrap_or(u64::MAX).min(self.closed)
    }
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    client: ClientId,
    /// Its [`Member::since`].
    member_since: u64,
    /// When the member received the assignment.
    since: u64,
    /// The coordinator keeps the member in the group at least until this time.
    until: u64,
}

/// The progress of a group in one partition.
#[derive(Clone, Debug, Default)]
struct Progress {
    commits: Vec<Commit>,
    /// One past the last record that a member has read, without a gap.
    read_to: i64,
}

#[derive(Clone, Debug, Default)]
struct GroupModel {
    owners: BTreeMap<TopicPartition, Owner>,
    /// The owner of each partition in each generation.
    assigned: BTreeMap<(i32, TopicPartition), Member>,
    /// How often the group had expired when `assigned` last grew. Each expiry restarts the generations.
    expirations: u64,
    /// The period in which each member is known to have been in the group.
    members: BTreeMap<(ClientId, u32), (u64, u64)>,
    /// Assignments that arrived after the member's session may have expired. They prove nothing until its next successful response.
    late: BTreeMap<ClientId, (i32, BTreeSet<TopicPartition>)>,
    /// The partitions of such late assignments, until the member revokes them: it commits them once more after a smaller assignment.
    unsure: BTreeSet<(ClientId, TopicPartition)>,
    progress: BTreeMap<TopicPartition, Progress>,
    rules: GroupRules,
}

/// The settings that decide whether a group may expire or be replaced during a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupRules {
    /// `offsets.retention.minutes` is 1: the offsets of a group without members may expire as soon as the clock jumps.
    pub expires: bool,
    /// Its members sometimes use the KIP-848 protocol. An offset may then expire as soon as the last member leaves.
    pub uses_consumer_protocol: bool,
    /// Its members use both protocols. The group may be replaced by another of the same name, whose generations start again.
    pub is_mixed: bool,
}

/// `offsets.retention.minutes`, minus the maximum clock drift.
const RETENTION: u64 = 59 * SECOND;

impl GroupModel {
    /// Whether the group certainly had members at this time.
    fn had_members(&self, at: u64) -> bool {
        let mut members = self.members.values();
        members.any(|(from, until)| (*from..=*until).contains(&at))
    }

    /// Whether the group may have had no members for `duration` between `since` and `now`.
    fn was_empty_for(&self, duration: u64, since: u64, now: u64) -> bool {
        let ends = self.members.values().map(|(_, until)| (*until).max(since));
        let mut begins = ends.chain([since]).filter(|begin| begin + duration <= now);
        begins.any(|begin| {
            let mut members = self.members.values();
            !members.any(|(from, until)| *from < begin + duration && begin < *until)
        })
    }
}

/// The checker of all groups. It needs only the reports of their members.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    groups: BTreeMap<GroupNo, GroupModel>,
}

impl Check for Groups {}

impl Groups {
    fn group(&mut self, group: GroupNo) -> &mut GroupModel {
        self.groups.entry(group).or_default()
    }

    /// Overrides the default rules of a group.
    pub fn group_rules(&mut self, group: GroupNo, rules: GroupRules) {
        self.group(group).rules = rules;
    }

    /// Whether an offset that was committed at `sent` may have expired.
    fn may_have_expired(&self, group: GroupNo, sent: u64, model: &Model) -> bool {
        let Some(state) = self.groups.get(&group).filter(|state| state.rules.expires) else {
            return false;
        };
        let is_old = model.now.saturating_sub(sent) >= RETENTION;
        let mut jumps = model.clocks.jumps().iter().filter(|at| **at >= sent);
        match state.rules.uses_consumer_protocol {
            true => is_old || jumps.next().is_some(),
            // The retention period of a classic group starts when its last member leaves.
            false => {
                state.was_empty_for(RETENTION, sent, model.now)
                    || jumps.any(|at| !state.had_members(*at))
            }
        }
    }

    /// The coordinator has accepted a request that the member sent at `requested_at`, so its session lasts at least until `until`.
    pub fn session_renewed(
        &mut self,
        member: Member,
        requested_at: u64,
        until: u64,
        model: &mut Model,
    ) {
        let now = model.now;
        let state = self.group(member.group);
        let key = (member.client, member.incarnation);
        let known = state.members.entry(key).or_insert((now, now));
        known.1 = known.1.max(requested_at);
        // Expired ownerships are not extended: another member may have the partition without having received its assignment yet.
        let owners = state.owners.values_mut();
        for owner in owners.filter(|owner| owner.client == member.client && owner.until > now) {
            owner.until = owner.until.max(until);
        }
        if let Some((epoch, partitions)) = state.late.remove(&member.client) {
            self.assigned(member, epoch, &partitions, until, model);
        }
    }

    /// A member received these partitions as its assignment in this generation or epoch.
    pub fn assigned(
        &mut self,
        member: Member,
        epoch: i32,
        partitions: &BTreeSet<TopicPartition>,
        until: u64,
        model: &mut Model,
    ) {
        let Member { group, client, .. } = member;
        let now = model.now;
        let expirations = model.group_expirations.get(&group).copied().unwrap_or(0);
        let state = self.group(group);
        if std::mem::replace(&mut state.expirations, expirations) != expirations {
            state.assigned.clear();
        }
        // A group that has lost its offsets and members is deleted, and its generations start again.
        let is_monotonic = !state.rules.expires && !state.rules.is_mixed;
        state.late.remove(&client);
        // The member may have been evicted meanwhile.
        if until <= now {
            state.late.insert(client, (epoch, partitions.clone()));
            state
                .unsure
                .extend(partitions.iter().map(|tp| (client, *tp)));
            return;
        }
        let mut wrong = None;
        for tp in partitions {
            state.unsure.remove(&(client, *tp));
            let same = state.assigned.insert((epoch, *tp), member);
            if let Some(other) = same.filter(|other| other.client != client && is_monotonic)
                && !exempt_rollback(member, other.since, model)
            {
                let other = other.client;
                let message = format!(
                    "{name}: {tp} belongs to client-{other} and to client-{client} in generation {epoch}",
                    tp = model.label(*tp),
                    name = model.names().group(group)
                );
                wrong = Some((*tp, message));
            }
            let owner = state.owners.get(tp).filter(|owner| owner.client == client);
            let since = owner.map_or(now, |owner| owner.since);
            let before = state.owners.insert(
                *tp,
                Owner {
                    client,
                    member_since: member.since,
                    since,
                    until,
                },
            );
            match before {
                Some(before) if before.client == client => {}
                Some(before) if before.until > now => {
                    if exempt_rollback(member, before.member_since, model) {
                        continue;
                    }
                    let message = format!(
                        "{name}: client-{client} was assigned {tp} in generation {epoch} before client-{} revoked it",
                        before.client,
                        tp = model.label(*tp),
                        name = model.names().group(group)
                    );
                    wrong = wrong.or(Some((*tp, message)));
                }
                Some(_) | None => {
                    let progress = state.progress.entry(*tp).or_default();
                    for commit in &mut progress.commits {
                        commit.closed = commit.closed.min(now);
                    }
                }
            }
        }
        if let Some((tp, message)) = wrong {
            let subject = Subject::Group(group, Some(tp));
            model.violate_of(subject, Invariant::GroupOwner, message);
        }
    }

    /// A member has stopped reading these partitions.
    pub fn revoked(
        &mut self,
        member: Member,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) {
        let state = self.group(member.group);
        let owners = &mut state.owners;
        for tp in partitions {
            state.unsure.remove(&(member.client, tp));
            if let Some((_, late)) = state.late.get_mut(&member.client) {
                late.remove(&tp);
            }
            if owners
                .get(&tp)
                .is_some_and(|owner| owner.client == member.client)
            {
                owners.remove(&tp);
            }
        }
    }

    /// A member sends a commit.
    pub fn commits(
        &mut self,
        group: GroupNo,
        tp: TopicPartition,
        offset: i64,
        model: &Model,
    ) -> CommitNo {
        let sent = model.now;
        let commits = &mut self.group(group).progress.entry(tp).or_default().commits;
        commits.push(Commit {
            offset,
            sent,
            acked: None,
            closed: u64::MAX,
            rejected: false,
        });
        CommitNo(commits.len() - 1)
    }

    /// A member received a response that determines the outcome of its commit.
    pub fn commit_ended(
        &mut self,
        member: Member,
        tp: TopicPartition,
        commit: CommitNo,
        end: CommitEnd,
        model: &mut Model,
    ) {
        let now = model.now;
        let Member { group, client, .. } = member;
        let state = self.group(group);
        let owner = state.owners.get(&tp).copied();
        let progress = state.progress.entry(tp).or_default();
        let Some(commit) = progress.commits.get_mut(commit.0) else {
            return;
        };
        if end == CommitEnd::Rejected {
            commit.rejected = true;
            return;
        }
        commit.acked = Some(now);
        let (offset, sent) = (commit.offset, commit.sent);
        // A member whose assignment arrived late may still own the partition.
        let is_sure = !state.unsure.contains(&(client, tp));
        if let Some(owner) =
            owner.filter(|owner| is_sure && owner.client != client && owner.since < sent)
        {
            if exempt_rollback(member, owner.member_since, model) {
                return;
            }
            let message = format!(
                "{name}: client-{client} committed offset {offset} for {tp}, which client-{} owned by then",
                owner.client,
                tp = model.label(tp),
                name = model.names().group(group)
            );
            let subject = Subject::Group(group, Some(tp));
            model.violate_of(subject, Invariant::CommittedOffset, message);
        }
    }

    /// An OffsetFetch sent at `requested_at` returned the committed offset of a partition; `None` if there is none.
    pub fn committed_offset_fetched(
        &mut self,
        group: GroupNo,
        tp: TopicPartition,
        fetched: Option<i64>,
        requested_at: u64,
        model: &mut Model,
    ) {
        let now = model.now;
        // Kafka's `OffsetExpirationConditionImpl` compares the clock of one coordinator with the timestamps of another, which may be minutes
        // apart. The model of the coordinator checks each expiry against that clock.
        let may_expire_early = self.group(group).rules.expires && model.is_cluster();
        let progress = self.group(group).progress.entry(tp).or_default();
        let known = progress
            .commits
            .iter()
            .filter(|commit| commit.acked.is_some_and(|at| at < requested_at));
        let last = known.max_by_key(|commit| commit.sent).copied();
        // A commit is superseded by an acknowledged one that was sent after it took effect.
        let surpassed = |commit: &Commit| {
            let later = progress.commits.iter();
            let mut later = later.filter(|later| later.acked.is_some_and(|at| at < requested_at));
            later.any(|later| later.sent > commit.latest())
        };
        let explains = |commit: &Commit| {
            Some(commit.offset) == fetched && !commit.rejected && !surpassed(commit)
        };
        let explained = progress.commits.iter().position(explains);
        let same = progress.commits.iter().filter(|commit| explains(commit));
        let unique = same.count() == 1;
        match explained {
            Some(nth) if unique => {
                // A commit that OffsetFetch returns has taken effect.
                let commit = &mut progress.commits[nth];
                commit.acked = Some(commit.latest().min(now));
            }
            Some(_) => {}
            None if fetched.is_none() && last.is_none() => {}
            None if fetched.is_none() && may_expire_early => model.exempt(Exemption::ExpiredGroup),
            None if model
                .group_rolled_back_at(group)
                .is_some_and(|at| last.is_none_or(|last| last.sent <= at)) =>
            {
                model.exempt(Exemption::Rollback)
            }
            None if fetched.is_none()
                && last.is_some_and(|last| self.may_have_expired(group, last.sent, model)) =>
            {
                let commits = &mut self.group(group).progress.entry(tp).or_default().commits;
                for commit in commits.iter_mut().filter(|commit| commit.acked.is_some()) {
                    commit.rejected = true;
                    commit.acked = None;
                }
            }
            None => {
                let fetched = fetched.map_or("nothing".to_owned(), |offset| offset.to_string());
                let last = last.map_or("nothing".to_owned(), |last| last.offset.to_string());
                model.violate_of(
                    Subject::Group(group, Some(tp)),
                    Invariant::CommittedOffset,
                    format!("{name}: OffsetFetch returned {fetched} for {tp}, but the last acknowledged commit is {last}", tp = model.label(tp), name = model.names().group(group)),
                );
            }
        }
    }

    /// A member resumes at `offset`, the group's committed offset.
    pub fn resumes(&mut self, group: GroupNo, tp: TopicPartition, offset: i64, model: &mut Model) {
        let read_to = self.group(group).progress.entry(tp).or_default().read_to;
        if offset > read_to {
            model.violate_of(
                Subject::Group(group, Some(tp)),
                Invariant::GroupSkip,
                format!(
                    "{name} resumes {tp} at {offset}, but has read up to {read_to}",
                    tp = model.label(tp),
                    name = model.names().group(group)
                ),
            );
        }
    }

    /// A member starts at the first record, because no offset is committed or the committed one is out of range.
    pub fn resets(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) {
        let progress = self.group(group).progress.entry(tp).or_default();
        progress.read_to = progress.read_to.max(offset);
    }

    /// A member receives `offsets`. Returns how many of them its group has received before.
    pub fn redeliveries(&mut self, group: GroupNo, tp: TopicPartition, offsets: Range<i64>) -> u64 {
        let read_to = self.group(group).progress.entry(tp).or_default().read_to;
        u64::try_from(read_to.min(offsets.end) - offsets.start).unwrap_or(0)
    }

    /// A member has read everything up to `next`.
    pub fn read_up_to(&mut self, group: GroupNo, tp: TopicPartition, next: i64) {
        let progress = self.group(group).progress.entry(tp).or_default();
        progress.read_to = progress.read_to.max(next);
    }

    /// Whether every partition of these topics has an owner in the group.
    pub fn is_fully_assigned(&self, group: GroupNo, topics: &[TopicNo], model: &Model) -> bool {
        let Some(state) = self.groups.get(&group) else {
            return false;
        };
        let existing = topics
            .iter()
            .filter_map(|topic| Some((*topic, model.topics.partition_count(*topic)?)));
        let mut all = existing.flat_map(|(topic, partitions)| {
            (0..partitions).map(move |index| TopicPartition { topic, index })
        });
        // In a cluster a member may have nothing to commit, and so no later response that confirms a late assignment.
        let is_late = |tp: &TopicPartition| state.late.values().any(|(_, late)| late.contains(tp));
        let late_too = model.is_cluster();
        all.all(|tp| state.owners.contains_key(&tp) || (late_too && is_late(&tp)))
    }
}

/// Exempts a conflict between two members if either is older than a rollback of their group, and
/// returns whether it did.
fn exempt_rollback(member: Member, other_since: u64, model: &mut Model) -> bool {
    let is_void = model.is_membership_void(member.group, member.since.min(other_since));
    if is_void {
        model.exempt(Exemption::Rollback);
    }
    is_void
}

#[cfg(test)]
mod tests;
