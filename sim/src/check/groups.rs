//! The invariants of consumer groups, as far as their members can observe them.
//!
//! - *One owner.* In one generation (KIP-848: epoch) a partition belongs to one member. When a member is assigned a partition, the
//! previous owner has revoked it, or its session has expired.
//! - *Offsets do not go back.* OffsetFetch returns the last acknowledged commit, or a commit with an unknown outcome that may have
//! been applied later. A previous owner's commit has no effect once the next owner has received the assignment.
//! - *Nothing is skipped.* The next owner resumes at an offset that the group has reached, or at the log start if none is committed.
//!
//! The members' [`is_done`](crate::client::Client::is_done) and [`Checker::is_fully_assigned`] check that a group stabilizes after the faults.
//! [`offsets_log`](super::offsets_log) checks that its state equals the replay of its log. Owns the model of every group.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Invariant, Subject, TopicNo, TopicPartition, TopicState};
use crate::client::SECOND;
use crate::net::ClientId;

/// The number of a group in the run.
pub type GroupNo = u32;

/// A client as the member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its group.
    pub group: GroupNo,
    /// The client.
    pub client: ClientId,
    /// Counts how often the client has joined as a new member.
    pub incarnation: u32,
}

/// A commit of one offset, for [`Checker::commit_ended`].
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
pub(super) struct GroupModel {
    owners: BTreeMap<TopicPartition, Owner>,
    /// The owner of each partition in each generation.
    assigned: BTreeMap<(i32, TopicPartition), ClientId>,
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

impl Checker {
    fn group(&mut self, group: GroupNo) -> &mut GroupModel {
        self.groups.entry(group).or_default()
    }

    /// Overrides the default rules of a group.
    pub fn group_rules(&mut self, group: GroupNo, rules: GroupRules) {
        self.group(group).rules = rules;
    }

    /// A group without members and offsets was deleted, as by Kafka's `GroupCoordinatorShard.cleanupGroupMetadata`. The next group
    /// of this name counts its generations from the start.
    pub(super) fn group_expired(&mut self, group: GroupNo) {
        self.group(group).assigned.clear();
    }

    /// A broker's wall clock jumps.
    pub fn clock_is_set(&mut self) {
        self.clock_set.push(self.now);
        self.due.clear();
    }

    /// Whether an offset that was committed at `sent` may have expired.
    fn may_have_expired(&self, group: GroupNo, sent: u64) -> bool {
        let Some(model) = self.groups.get(&group).filter(|model| model.rules.expires) else {
            return false;
        };
        let is_old = self.now.saturating_sub(sent) >= RETENTION;
        let mut jumps = self.clock_set.iter().filter(|at| **at >= sent);
        match model.rules.uses_consumer_protocol {
            true => is_old || jumps.next().is_some(),
            // The retention period of a classic group starts when its last member leaves.
            false => {
                model.was_empty_for(RETENTION, sent, self.now)
                    || jumps.any(|at| !model.had_members(*at))
            }
        }
    }

    /// The coordinator has accepted a request that the member sent at `requested_at`, so its session lasts at least until `until`.
    pub fn session_renewed(&mut self, member: Member, requested_at: u64, until: u64) {
        let now = self.now;
        let model = self.group(member.group);
        let key = (member.client, member.incarnation);
        let known = model.members.entry(key).or_insert((now, now));
        known.1 = known.1.max(requested_at);
        // Expired ownerships are not extended: another member may have the partition without having received its assignment yet.
        let owners = model.owners.values_mut();
        for owner in owners.filter(|owner| owner.client == member.client && owner.until > now) {
            owner.until = owner.until.max(until);
        }
        if let Some((epoch, partitions)) = model.late.remove(&member.client) {
            self.assigned(member, epoch, &partitions, until);
        }
    }

    /// A member received these partitions as its assignment in this generation or epoch.
    pub fn assigned(
        &mut self,
        member: Member,
        epoch: i32,
        partitions: &BTreeSet<TopicPartition>,
        until: u64,
    ) {
        let Member { group, client, .. } = member;
        let now = self.now;
        let model = self.group(group);
        // A group that has lost its offsets and members is deleted, and its generations start again.
        let is_monotonic = !model.rules.expires && !model.rules.is_mixed;
        model.late.remove(&client);
        // The member may have been evicted meanwhile.
        if until <= now {
            model.late.insert(client, (epoch, partitions.clone()));
            model
                .unsure
                .extend(partitions.iter().map(|tp| (client, *tp)));
            return;
        }
        let mut wrong = None;
        for tp in partitions {
            model.unsure.remove(&(client, *tp));
            let same = model.assigned.insert((epoch, *tp), client);
            if let Some(other) = same.filter(|other| *other != client && is_monotonic) {
                let message = format!(
                    "group-{group}: {tp} belongs to client-{other} and to client-{client} in generation {epoch}"
                );
                wrong = Some((*tp, message));
            }
            let owner = model.owners.get(tp).filter(|owner| owner.client == client);
            let since = owner.map_or(now, |owner| owner.since);
            let before = model.owners.insert(
                *tp,
                Owner {
                    client,
                    since,
                    until,
                },
            );
            match before {
                Some(before) if before.client == client => {}
                Some(before) if before.until > now => {
                    let message = format!(
                        "group-{group}: client-{client} was assigned {tp} in generation {epoch} before client-{} revoked it",
                        before.client
                    );
                    wrong = wrong.or(Some((*tp, message)));
                }
                Some(_) | None => {
                    let progress = model.progress.entry(*tp).or_default();
                    for commit in &mut progress.commits {
                        commit.closed = commit.closed.min(now);
                    }
                }
            }
        }
        if let Some((tp, message)) = wrong {
            let subject = Subject::Group(group, Some(tp));
            self.violate_of(subject, Invariant::GroupOwner, message);
        }
    }

    /// A member has stopped reading these partitions.
    pub fn revoked(
        &mut self,
        member: Member,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) {
        let model = self.group(member.group);
        let owners = &mut model.owners;
        for tp in partitions {
            model.unsure.remove(&(member.client, tp));
            if let Some((_, late)) = model.late.get_mut(&member.client) {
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
    pub fn commits(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) -> CommitNo {
        let sent = self.now;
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
    ) {
        let now = self.now;
        let Member { group, client, .. } = member;
        let model = self.group(group);
        let owner = model.owners.get(&tp).copied();
        let progress = model.progress.entry(tp).or_default();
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
        let is_sure = !model.unsure.contains(&(client, tp));
        if let Some(owner) =
            owner.filter(|owner| is_sure && owner.client != client && owner.since < sent)
        {
            let message = format!(
                "group-{group}: client-{client} committed offset {offset} for {tp}, which client-{} owned by then",
                owner.client
            );
            let subject = Subject::Group(group, Some(tp));
            self.violate_of(subject, Invariant::CommittedOffset, message);
        }
    }

    /// An OffsetFetch sent at `requested_at` returned the committed offset of a partition; `None` if there is none.
    pub fn committed_offset_fetched(
        &mut self,
        group: GroupNo,
        tp: TopicPartition,
        fetched: Option<i64>,
        requested_at: u64,
    ) {
        let now = self.now;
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
            None if fetched.is_none()
                && last.is_some_and(|last| self.may_have_expired(group, last.sent)) =>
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
                self.violate_of(
                    Subject::Group(group, Some(tp)),
                    Invariant::CommittedOffset,
                    format!("group-{group}: OffsetFetch returned {fetched} for {tp}, but the last acknowledged commit is {last}"),
                );
            }
        }
    }

    /// A member resumes at `offset`, the group's committed offset.
    pub fn resumes(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) {
        let read_to = self.group(group).progress.entry(tp).or_default().read_to;
        if offset > read_to {
            self.violate_of(
                Subject::Group(group, Some(tp)),
                Invariant::GroupSkip,
                format!("group-{group} resumes {tp} at {offset}, but has read up to {read_to}"),
            );
        }
    }

    /// A member starts at the first record, because no offset is committed or the committed one is out of range.
    pub fn resets(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) {
        let progress = self.group(group).progress.entry(tp).or_default();
        progress.read_to = progress.read_to.max(offset);
    }

    /// A member receives `offsets`. Those that its group has received before are redeliveries.
    pub fn count_redeliveries(
        &mut self,
        group: GroupNo,
        tp: TopicPartition,
        offsets: std::ops::Range<i64>,
    ) {
        let read_to = self.group(group).progress.entry(tp).or_default().read_to;
        if !self.is_rolled_back(tp) {
            self.ledger.risk.redeliveries +=
                u64::try_from(read_to.min(offsets.end) - offsets.start).unwrap_or(0);
        }
    }

    /// A member has read everything up to `next`.
    pub fn read_up_to(&mut self, group: GroupNo, tp: TopicPartition, next: i64) {
        let progress = self.group(group).progress.entry(tp).or_default();
        progress.read_to = progress.read_to.max(next);
    }

    /// Whether every partition of these topics has an owner in the group.
    #[must_use]
    pub fn is_fully_assigned(&self, group: GroupNo, topics: &[TopicNo]) -> bool {
        let Some(model) = self.groups.get(&group) else {
            return false;
        };
        let existing = topics.iter().filter_map(|topic| {
            let known = self.topics.get(topic)?;
            (known.state == TopicState::Exists).then_some((*topic, known.partitions))
        });
        let mut all = existing.flat_map(|(topic, partitions)| {
            (0..partitions).map(move |index| TopicPartition { topic, index })
        });
        // In a cluster a member may have nothing to commit, and so no later response that confirms a late assignment.
        let is_late = |tp: &TopicPartition| model.late.values().any(|(_, late)| late.contains(tp));
        let late_too = self.spread.is_some();
        all.all(|tp| model.owners.contains_key(&tp) || (late_too && is_late(&tp)))
    }
}

#[cfg(test)]
mod tests;
