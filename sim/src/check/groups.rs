//! The promises about groups of consumers, as far as their members can see them.
//!
//! - *One owner.* In one generation (KIP-848: epoch) a partition belongs to one member of the group; and whoever is told that it is his
//!   finds nobody there who may still believe so: the one before has given it up, or was silent for so long that his time was over.
//! - *Offsets do not go back.* Who asks for a committed offset gets the last one that was acknowledged, or one whose fate nobody was
//!   told and that may have come later. What a former owner sent counts no more once the next one is told that the partition is his.
//! - *Nothing is skipped.* The next owner begins where the group has been, or at the first record where nothing was committed.
//!
//! That a group comes to rest after the faults is judged by its members' [`rests`](crate::client::Client::rests) and
//! [`Checker::group_is_whole`]; that its state equals the replay of its log, by [`offsets_log`](super::offsets_log). Owns the model of every group.

use std::collections::{BTreeMap, BTreeSet};

use super::{About, Checker, Invariant, TopicNo, TopicState, Tp};
use crate::client::SECOND;
use crate::net::ClientId;

/// A group of the run by its number.
pub type GroupNo = u32;

/// A client as the member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Which group.
    pub group: GroupNo,
    /// Which client.
    pub who: ClientId,
    /// Counts how often the client has become a new member.
    pub life: u32,
}

/// A commit of one offset, for [`Checker::commit_ended`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitNo(usize);

/// What became of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitEnd {
    /// It is acknowledged.
    Acked,
    /// It was refused for good: it is nowhere.
    Refused,
}

#[derive(Clone, Copy, Debug)]
struct Commit {
    offset: i64,
    sent: u64,
    /// It was acknowledged, or seen, at this time.
    acked: Option<u64>,
    /// It counted before this time or never will.
    closed: u64,
    refused: bool,
}

impl Commit {
    /// It took effect before this time, if it did at all.
    fn latest(&self) -> u64 {
        self.acked.unwrap_or(u64::MAX).min(self.closed)
    }
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    who: ClientId,
    /// When he was told.
    since: u64,
    /// The coordinator counts him as a member until this time at least.
    until: u64,
}

/// How far a group is in one partition.
#[derive(Clone, Debug, Default)]
struct Progress {
    commits: Vec<Commit>,
    /// One past the last record that a member has read, without a gap.
    read_to: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct GroupModel {
    owners: BTreeMap<Tp, Owner>,
    /// Whose a partition was in each generation.
    assigned: BTreeMap<(i32, Tp), ClientId>,
    /// From when until when each member is known to have been one.
    members: BTreeMap<(ClientId, u32), (u64, u64)>,
    /// What a member was told so late that it proves nothing, until the next answer does.
    late: BTreeMap<ClientId, (i32, BTreeSet<Tp>)>,
    /// Partitions that a member was given so late, until it gives them up: it commits them once more after a smaller assignment.
    unsure: BTreeSet<(ClientId, Tp)>,
    progress: BTreeMap<Tp, Progress>,
    rules: GroupRules,
}

/// What may become of a group within a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupRules {
    /// `offsets.retention.minutes` is 1: offsets of a group without members are old as soon as the clock jumps.
    pub expires: bool,
    /// Its members speak the protocol of KIP-848 at times: then an offset may be old when the last member goes.
    pub is_modern: bool,
    /// They speak both: one group gives way to another of its name, which counts from the beginning.
    pub is_mixed: bool,
}

/// `offsets.retention.minutes`, less than a clock may drift.
const RETENTION: u64 = 59 * SECOND;

impl GroupModel {
    /// Is it sure that the group had members at this time?
    fn had_members(&self, at: u64) -> bool {
        let mut members = self.members.values();
        members.any(|(from, until)| (*from..=*until).contains(&at))
    }

    /// May it have been without members for so long since then?
    fn was_empty_for(&self, long: u64, since: u64, now: u64) -> bool {
        let ends = self.members.values().map(|(_, until)| (*until).max(since));
        let mut begins = ends.chain([since]).filter(|begin| begin + long <= now);
        begins.any(|begin| {
            let mut members = self.members.values();
            !members.any(|(from, until)| *from < begin + long && begin < *until)
        })
    }
}

impl Checker {
    fn group(&mut self, group: GroupNo) -> &mut GroupModel {
        self.groups.entry(group).or_default()
    }

    /// A group of the run has other rules than the first.
    pub fn group_rules(&mut self, group: GroupNo, rules: GroupRules) {
        self.group(group).rules = rules;
    }

    /// A group without members and offsets was deleted, as by Kafka's `GroupCoordinatorShard.cleanupGroupMetadata`. The next group
    /// of this name counts its generations from the start.
    pub(super) fn group_expired(&mut self, group: GroupNo) {
        self.group(group).assigned.clear();
    }

    /// The broker's wall clock is set.
    pub fn clock_is_set(&mut self) {
        self.clock_set.push(self.now);
        self.due.clear();
    }

    /// May an offset have expired that was committed at `sent`?
    fn may_have_expired(&self, group: GroupNo, sent: u64) -> bool {
        let Some(model) = self.groups.get(&group).filter(|own| own.rules.expires) else {
            return false;
        };
        let is_old = self.now.saturating_sub(sent) >= RETENTION;
        let mut jumps = self.clock_set.iter().filter(|at| **at >= sent);
        match model.rules.is_modern {
            true => is_old || jumps.next().is_some(),
            // Its time runs from when the last member went.
            false => {
                model.was_empty_for(RETENTION, sent, self.now)
                    || jumps.any(|at| !model.had_members(*at))
            }
        }
    }

    /// The coordinator has answered what a member asked at `asked`, and waits for it until `until` at least.
    pub fn member_lives(&mut self, member: Member, asked: u64, until: u64) {
        let now = self.now;
        let model = self.group(member.group);
        let key = (member.who, member.life);
        let known = model.members.entry(key).or_insert((now, now));
        known.1 = known.1.max(asked);
        // Whoever was silent for too long may have lost what it had to another one, who has not been heard of yet.
        let owners = model.owners.values_mut();
        for owner in owners.filter(|owner| owner.who == member.who && owner.until > now) {
            owner.until = owner.until.max(until);
        }
        if let Some((epoch, partitions)) = model.late.remove(&member.who) {
            self.assigned(member, epoch, &partitions, until);
        }
    }

    /// A member was told in this generation or epoch that these partitions are its own.
    pub fn assigned(&mut self, member: Member, epoch: i32, partitions: &BTreeSet<Tp>, until: u64) {
        let Member { group, who, .. } = member;
        let now = self.now;
        let model = self.group(group);
        // A group that has lost its offsets and members is forgotten, too.
        let counts_on = !model.rules.expires && !model.rules.is_mixed;
        model.late.remove(&who);
        // The member may have been given up meanwhile.
        if until <= now {
            model.late.insert(who, (epoch, partitions.clone()));
            model.unsure.extend(partitions.iter().map(|tp| (who, *tp)));
            return;
        }
        let mut wrong = None;
        for tp in partitions {
            model.unsure.remove(&(who, *tp));
            let same = model.assigned.insert((epoch, *tp), who);
            if let Some(other) = same.filter(|other| *other != who && counts_on) {
                let message = format!(
                    "group-{group}: {tp} belongs to client-{other} and to client-{who} in generation {epoch}"
                );
                wrong = Some((*tp, message));
            }
            let owner = model.owners.get(tp).filter(|owner| owner.who == who);
            let since = owner.map_or(now, |owner| owner.since);
            let before = model.owners.insert(*tp, Owner { who, since, until });
            match before {
                Some(before) if before.who == who => {}
                Some(before) if before.until > now => {
                    let message = format!(
                        "group-{group}: client-{who} was assigned {tp} in generation {epoch} before client-{} revoked it",
                        before.who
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
            let about = About::Group(group, Some(tp));
            self.violate_of(about, Invariant::GroupOwner, message);
        }
    }

    /// A member has stopped reading these partitions.
    pub fn gives_up(&mut self, member: Member, partitions: impl IntoIterator<Item = Tp>) {
        let model = self.group(member.group);
        let owners = &mut model.owners;
        for tp in partitions {
            model.unsure.remove(&(member.who, tp));
            if let Some((_, late)) = model.late.get_mut(&member.who) {
                late.remove(&tp);
            }
            if owners.get(&tp).is_some_and(|owner| owner.who == member.who) {
                owners.remove(&tp);
            }
        }
    }

    /// A member sends a commit.
    pub fn commits(&mut self, group: GroupNo, tp: Tp, offset: i64) -> CommitNo {
        let sent = self.now;
        let commits = &mut self.group(group).progress.entry(tp).or_default().commits;
        commits.push(Commit {
            offset,
            sent,
            acked: None,
            closed: u64::MAX,
            refused: false,
        });
        CommitNo(commits.len() - 1)
    }

    /// A member's commit was answered in a way that tells what became of it.
    pub fn commit_ended(&mut self, member: Member, tp: Tp, commit: CommitNo, end: CommitEnd) {
        let now = self.now;
        let Member { group, who, .. } = member;
        let model = self.group(group);
        let owner = model.owners.get(&tp).copied();
        let progress = model.progress.entry(tp).or_default();
        let Some(commit) = progress.commits.get_mut(commit.0) else {
            return;
        };
        if end == CommitEnd::Refused {
            commit.refused = true;
            return;
        }
        commit.acked = Some(now);
        let (offset, sent) = (commit.offset, commit.sent);
        // Who was told late that the partition is its own may have it all the same.
        let is_sure = !model.unsure.contains(&(who, tp));
        if let Some(owner) = owner.filter(|own| is_sure && own.who != who && own.since < sent) {
            let message = format!(
                "group-{group}: client-{who} committed offset {offset} for {tp}, which client-{} owned by then",
                owner.who
            );
            let about = About::Group(group, Some(tp));
            self.violate_of(about, Invariant::CommittedOffset, message);
        }
    }

    /// A member that asked at `asked` was told the committed offset of a partition; `None`: that there is none.
    pub fn committed_told(&mut self, group: GroupNo, tp: Tp, told: Option<i64>, asked: u64) {
        let now = self.now;
        let progress = self.group(group).progress.entry(tp).or_default();
        let known = progress
            .commits
            .iter()
            .filter(|commit| commit.acked.is_some_and(|at| at < asked));
        let last = known.max_by_key(|commit| commit.sent).copied();
        // A commit that was acknowledged later than another one was sent stands above it.
        let surpassed = |commit: &Commit| {
            let later = progress.commits.iter();
            let mut later = later.filter(|later| later.acked.is_some_and(|at| at < asked));
            later.any(|later| later.sent > commit.latest())
        };
        let explains =
            |commit: &Commit| Some(commit.offset) == told && !commit.refused && !surpassed(commit);
        let explained = progress.commits.iter().position(explains);
        let same = progress.commits.iter().filter(|commit| explains(commit));
        let unique = same.count() == 1;
        match explained {
            Some(nth) if unique => {
                // Who reads it knows that it counts.
                let commit = &mut progress.commits[nth];
                commit.acked = Some(commit.latest().min(now));
            }
            Some(_) => {}
            None if told.is_none() && last.is_none() => {}
            None if told.is_none()
                && last.is_some_and(|last| self.may_have_expired(group, last.sent)) =>
            {
                let commits = &mut self.group(group).progress.entry(tp).or_default().commits;
                for commit in commits.iter_mut().filter(|commit| commit.acked.is_some()) {
                    commit.refused = true;
                    commit.acked = None;
                }
            }
            None => {
                let told = told.map_or("nothing".to_owned(), |offset| offset.to_string());
                let last = last.map_or("nothing".to_owned(), |last| last.offset.to_string());
                self.violate_of(
                    About::Group(group, Some(tp)),
                    Invariant::CommittedOffset,
                    format!("group-{group}: OffsetFetch returned {told} for {tp}, but the last acknowledged commit is {last}"),
                );
            }
        }
    }

    /// A member goes on at `offset`, where the group has committed it to be.
    pub fn resumes(&mut self, group: GroupNo, tp: Tp, offset: i64) {
        let read_to = self.group(group).progress.entry(tp).or_default().read_to;
        if offset > read_to {
            self.violate_of(
                About::Group(group, Some(tp)),
                Invariant::GroupSkip,
                format!("group-{group} resumes {tp} at {offset}, but has read up to {read_to}"),
            );
        }
    }

    /// A member begins at the first record: nothing is committed, or what was is out of range.
    pub fn resets(&mut self, group: GroupNo, tp: Tp, offset: i64) {
        let progress = self.group(group).progress.entry(tp).or_default();
        progress.read_to = progress.read_to.max(offset);
    }

    /// A member receives `offsets`. Those that its group has received before are redeliveries.
    pub fn count_redeliveries(&mut self, group: GroupNo, tp: Tp, offsets: std::ops::Range<i64>) {
        let read_to = self.group(group).progress.entry(tp).or_default().read_to;
        if !self.is_rolled_back(tp) {
            self.ledger.risk.redeliveries +=
                u64::try_from(read_to.min(offsets.end) - offsets.start).unwrap_or(0);
        }
    }

    /// A member has read everything up to `next`.
    pub fn reads_on(&mut self, group: GroupNo, tp: Tp, next: i64) {
        let progress = self.group(group).progress.entry(tp).or_default();
        progress.read_to = progress.read_to.max(next);
    }

    /// Has every partition of these topics an owner in the group?
    #[must_use]
    pub fn group_is_whole(&self, group: GroupNo, topics: &[TopicNo]) -> bool {
        let Some(model) = self.groups.get(&group) else {
            return false;
        };
        let living = topics.iter().filter_map(|topic| {
            let known = self.topics.get(topic)?;
            (known.state == TopicState::Exists).then_some((*topic, known.partitions))
        });
        let mut all = living
            .flat_map(|(topic, partitions)| (0..partitions).map(move |index| Tp { topic, index }));
        // In a cluster a member may have nothing to commit, and so nothing that proves more than that it was told.
        let is_late = |tp: &Tp| model.late.values().any(|(_, late)| late.contains(tp));
        let late_too = self.spread.is_some();
        all.all(|tp| model.owners.contains_key(&tp) || (late_too && is_late(&tp)))
    }
}

#[cfg(test)]
mod tests;
