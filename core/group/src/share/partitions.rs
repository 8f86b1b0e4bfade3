//! Initializes, resets and deletes a group's state at the share coordinators.
//!
//! The intent is committed first and the completion afterwards, so a new coordinator repeats what is unfinished. A group has one change
//! in progress at a time, so an initialization cannot overtake a deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::event::AdminChange;
use trialog_base::mutate;
use trialog_metadata::{Image, Topic};
use trialog_wire::ids::Uuid;
use trialog_wire::{ErrorCode, Str};

use super::records::Entry;
use super::{Partitions, Rejection, ShareContext, ShareGroup, ShareGroups, Timer};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Groups, RequestContext, Response};

const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The backoff after a share coordinator was full, which lasts until an operator acts.
const LIMIT_BACKOFF: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Lets the partition's leader apply `share.auto.offset.reset`.
const NO_START: i64 = -1;
/// The most by which one fenced attempt raises the group epoch.
const EPOCH_STEP_MAX: i32 = 10_000;
/// A group id up to this length may have any number of partitions.
const PLAIN_ID_BYTES: usize = 256;
/// The limit on a longer id, counted once for each partition that a request initializes.
const REPEATED_ID_BYTES_MAX: usize = 1 << 20;

/// Checks a request that initializes partitions. The state record of each repeats the group id.
pub(super) fn check_repeated_id(id: &str, partitions: usize) -> Result<(), Rejection> {
    if id.len() > PLAIN_ID_BYTES && id.len() * partitions > REPEATED_ID_BYTES_MAX {
        return Err((
            ErrorCode::INVALID_REQUEST,
            "The group id is too long for so many partitions. Use at most 256 bytes.",
        ));
    }
    Ok(())
}

/// The partitions for which the share coordinators have state, or may have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    /// One that is also in `initialized` is being reset.
    pub initializing: Partitions,
    pub initialized: Partitions,
    pub deleting: BTreeSet<Uuid>,
    /// The names of all those topics.
    pub names: BTreeMap<Uuid, Str>,
}

impl Stored {
    pub fn count(&self) -> usize {
        self.initializing.len() + self.initialized.len()
    }

    pub fn has_deleted_topic(&self, image: &Image) -> bool {
        self.names
            .keys()
            .any(|topic| image.topics.by_id(*topic).is_none())
    }

    /// Whether the group has state for any partition of `topic`.
    fn knows(&self, topic: Uuid) -> bool {
        has_topic(&self.initialized, topic)
    }

    pub fn start_initializing(&mut self, topic: &Topic, index: i32) {
        self.names.insert(topic.id, topic.name.clone());
        self.initializing.insert((topic.id, index));
    }

    pub fn start_deleting(&mut self, topics: &BTreeSet<Uuid>) {
        self.retain(|topic| !topics.contains(topic));
        self.deleting.extend(topics);
    }

    fn retain(&mut self, keep: impl Fn(&Uuid) -> bool) {
        self.initializing.retain(|(topic, _)| keep(topic));
        self.initialized.retain(|(topic, _)| keep(topic));
        self.deleting.retain(keep);
    }
}

fn has_topic(partitions: &Partitions, topic: Uuid) -> bool {
    partitions
        .range((topic, 0)..=(topic, i32::MAX))
        .next()
        .is_some()
}

/// What a share coordinator is to do with one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// Replace its state.
    Initialize {
        /// The group epoch.
        state_epoch: i32,
        /// The start offset; -1 leaves the choice to the leader.
        start: i64,
    },
    /// Delete its state.
    Delete,
}

/// A call for the node to make. It reports the result with [`Groups::on_share_state`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateCall {
    /// The group id.
    pub group: Str,
    /// The id of the change that the call belongs to.
    pub id: Uuid,
    /// The topic id and the partition index.
    pub partition: (Uuid, i32),
    /// The operation.
    pub change: StateChange,
}

/// A change in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    id: Uuid,
    is_deletion: bool,
    /// The number of calls without a result.
    missing: usize,
    succeeded: Partitions,
    error: Option<ErrorCode>,
    /// The admin request that has started it.
    request: Option<AdminRequest>,
}

/// An admin request, with its response and its changes if it succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdminRequest {
    pub sender: RequestContext,
    pub response: Response,
    pub changes: Vec<AdminChange>,
}

impl Groups {
    /// Takes the result of a [`StateCall`].
    pub fn on_share_state(
        &mut self,
        ctx: &mut CoordinatorContext,
        group_id: &Str,
        id: Uuid,
        partition: (Uuid, i32),
        result: Result<(), ErrorCode>,
    ) {
        let Some(group) = self.share.groups.get_mut(group_id) else {
            return;
        };
        let Some(change) = group.change.as_mut().filter(|change| change.id == id) else {
            return;
        };
        change.missing -= 1;
        match result {
            Ok(()) => _ = change.succeeded.insert(partition),
            Err(error) => change.error = Some(error),
        }
        if let Some(change) = group.change.take_if(|change| change.missing == 0) {
            self.share(ctx, group_id).finish_change(change);
        }
    }
}

impl ShareContext<'_, '_> {
    /// Starts the deletions or initializations that are due, unless a change is in progress.
    pub(super) fn update_partitions(&mut self) {
        let Some(group) = self
            .share
            .groups
            .get(self.id)
            .filter(|group| group.change.is_none())
        else {
            return;
        };
        let (mut stored, topics) = (group.stored.clone(), &self.ctx.image.topics);
        // The share coordinators drop the state of a deleted topic by themselves.
        stored.retain(|topic| topics.by_id(*topic).is_some());
        // The offsets of an interrupted reset are not stored. Its client has got no confirmation, and repeats it.
        stored
            .initializing
            .retain(|partition| !stored.initialized.contains(partition));
        if !stored.deleting.is_empty() {
            return self.delete_state(&stored, None);
        }
        for topic in group.subscribed_topics(self.ctx.image) {
            // Partitions that were added during a topic's first initialization wait for its end,
            // because the stored intent could not tell them from the original ones.
            if !stored.knows(topic.id) && has_topic(&stored.initializing, topic.id) {
                continue;
            }
            for index in topic.partitions.keys() {
                if !stored.initialized.contains(&(topic.id, *index)) {
                    stored.start_initializing(topic, *index);
                }
            }
        }
        if stored.initializing.is_empty() {
            return self.put_stored(&stored);
        }
        // A new partition of a known topic may have records before its first fetch, which `latest`
        // would skip.
        let starts = stored.initializing.iter().map(|partition @ (topic, _)| {
            let is_added = stored.knows(*topic);
            mutate!(self.ctx.mutants, Mutant::ResetAddedSharePartition => let is_added = false);
            (*partition, if is_added { 0 } else { NO_START })
        });
        let starts = starts.collect();
        self.initialize_state(&stored, starts, None);
    }

    /// Writes `stored`, and then sets these start offsets.
    pub(super) fn initialize_state(
        &mut self,
        stored: &Stored,
        starts: BTreeMap<(Uuid, i32), i64>,
        request: Option<AdminRequest>,
    ) {
        let state_epoch = self.share.groups[self.id].epoch;
        let calls = starts
            .into_iter()
            .map(|(partition, start)| (partition, StateChange::Initialize { state_epoch, start }));
        self.put_stored(stored);
        self.start_change(false, calls.collect(), request);
    }

    /// Writes `stored`, and then deletes the state of its deleting topics.
    pub(super) fn delete_state(&mut self, stored: &Stored, request: Option<AdminRequest>) {
        let topics = stored
            .deleting
            .iter()
            .filter_map(|topic| self.ctx.image.topics.by_id(*topic));
        let calls = topics
            .flat_map(|topic| {
                topic
                    .partitions
                    .keys()
                    .map(|index| ((topic.id, *index), StateChange::Delete))
            })
            .collect();
        self.put_stored(stored);
        self.start_change(true, calls, request);
    }

    fn start_change(
        &mut self,
        is_deletion: bool,
        calls: Vec<((Uuid, i32), StateChange)>,
        request: Option<AdminRequest>,
    ) {
        let id = self.ctx.new_id();
        let change = Change {
            id,
            is_deletion,
            missing: calls.len(),
            succeeded: Partitions::new(),
            error: None,
            request,
        };
        if calls.is_empty() {
            return self.finish_change(change);
        }
        if change.request.is_some() {
            self.timers.set(
                Timer::Request(self.id.clone()).into(),
                self.ctx.now.mono + REQUEST_TIMEOUT,
            );
        }
        self.group_mut().change = Some(change);
        self.ctx
            .actions
            .extend(calls.into_iter().map(|(partition, change)| StateCall {
                group: self.id.clone(),
                id,
                partition,
                change,
            }));
    }

    fn finish_change(&mut self, change: Change) {
        let group = &self.share.groups[self.id];
        let (mut stored, epoch) = (group.stored.clone(), group.epoch);
        // After a partial failure all partitions are repeated. Otherwise the failed ones of a new
        // topic would look like additions to a known one.
        if change.error.is_none() && change.is_deletion {
            stored.deleting.clear();
        } else if change.error.is_none() {
            stored
                .initializing
                .retain(|partition| !change.succeeded.contains(partition));
            stored.initialized.extend(change.succeeded);
        }
        self.put_stored(&stored);
        // A deleted group of the same id has left state with a higher epoch, whose value the response does not have.
        if change.error == Some(ErrorCode::FENCED_STATE_EPOCH) {
            self.put_epoch(epoch.saturating_add(epoch.clamp(1, EPOCH_STEP_MAX)));
        }
        let pause = match change.error {
            None => Duration::ZERO,
            Some(ErrorCode::POLICY_VIOLATION) => LIMIT_BACKOFF,
            Some(_) => RETRY_BACKOFF,
        };
        self.timers.set(
            Timer::Partitions(self.id.clone()).into(),
            self.ctx.now.mono + pause,
        );
        if let Some(request) = change.request {
            let result = match request.response {
                _ if change.error.is_some() => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
                Response::DeleteGroup(_) => self.remove_group(),
                _ => Ok(()),
            };
            let response = match result {
                Ok(()) => {
                    let sender = || request.sender.requester();
                    self.ctx.audit(sender, request.changes);
                    request.response
                }
                Err(error) => request.response.fail(error),
            };
            self.ctx.reply(request.sender.waiter, response);
        }
    }

    fn put_stored(&mut self, stored: &Stored) {
        let group = self.group_mut();
        if group.stored != *stored {
            group.is_stale = true;
            self.put(Entry::Stored(Some(stored)));
        }
    }

    pub(super) fn fail_request(&mut self, error: ErrorCode) {
        if let Some(group) = self.share.groups.get_mut(self.id) {
            group.fail_request(self.ctx, error);
        }
    }
}

impl ShareGroups {
    /// Fails the admin requests that wait for a change, before the partition is unloaded.
    pub(crate) fn release(&mut self, ctx: &mut CoordinatorContext, error: ErrorCode) {
        for group in self.groups.values_mut() {
            group.fail_request(ctx, error);
        }
    }
}

impl ShareGroup {
    /// Fails the admin request that waits for the change in progress, if there is one.
    fn fail_request(&mut self, ctx: &mut CoordinatorContext, error: ErrorCode) {
        if let Some(change) = &mut self.change
            && let Some(request) = change.request.take()
        {
            ctx.reply(request.sender.waiter, request.response.fail(error));
        }
    }
}
