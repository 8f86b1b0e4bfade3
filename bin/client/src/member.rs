//! Membership of a consumer group, with the classic protocol and eager rebalancing. KIP-848 groups accept such members too.
//!
//! A background thread sends the heartbeats, so a blocked stdout does not expire the session (KIP-62).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::leave_group_request::MemberIdentity;
use trialog_wire::wire::sync_group_request::SyncGroupRequestAssignment;
use trialog_wire::wire::{
    ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, Request, Str, SyncGroupRequest,
};

use super::assignor;
use super::cluster::{Client, partitions_of};
use super::error::{Error, Result};
use super::groups::{self, Generation};
use super::topic_partition::{Offsets, TopicPartition};

/// The Java consumer's defaults.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a wait for the rest of the group checks for cancellation.
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

/// One member of a group.
pub struct Member {
    client: Client,
    topics: Vec<Str>,
    generation: Generation,
    /// `None` while the member has no valid assignment.
    heartbeat: Option<Heartbeat>,
    /// On the group's leader: the topics of all members, and how many partitions it assigned.
    assigned: Option<(Vec<Str>, usize)>,
}

/// The heartbeat thread of one generation. It exits at the first error that is not retriable, or when this is dropped.
struct Heartbeat {
    thread: JoinHandle<()>,
    /// Set when the coordinator has started a rebalance.
    rebalancing: Arc<AtomicBool>,
    _stop: mpsc::Sender<()>,
}

impl Member {
    /// A member that has not joined yet.
    pub fn new(client: Client, group: &Str, topics: Vec<Str>) -> Member {
        Member {
            client,
            topics,
            generation: Generation::none(group),
            heartbeat: None,
            assigned: None,
        }
    }

    /// Whether the caller must stop consuming, commit, and call [`Member::join`].
    pub fn must_join(&self) -> bool {
        self.heartbeat.as_ref().is_none_or(|heartbeat| {
            heartbeat.rebalancing.load(Ordering::Relaxed) || heartbeat.thread.is_finished()
        })
    }

    /// Joins the next generation and returns the assignment, which is empty once `cancel` is set.
    pub fn join(&mut self, cancel: &AtomicBool) -> Result<Vec<TopicPartition>> {
        self.heartbeat = None;
        // Waiting for other members does not count against the timeout, so it starts at the first failure.
        let mut backoff = None;
        loop {
            match self.try_join(cancel) {
                Ok(partitions) => {
                    self.heartbeat =
                        Some(Heartbeat::start(self.client.duplicate(), &self.generation));
                    return Ok(partitions);
                }
                Err(_) if cancel.load(Ordering::Relaxed) => return Ok(Vec::new()),
                Err(error) if requires_join(error.code) => {
                    if error.code == ErrorCode::UNKNOWN_MEMBER_ID {
                        self.generation.member_id = Str::EMPTY;
                    }
                    backoff = None;
                    std::thread::sleep(Duration::from_millis(10));
                }
                Err(error) => {
                    let backoff = backoff.get_or_insert_with(|| self.client.backoff());
                    self.client.recover(backoff, error)?;
                }
            }
        }
    }

    /// The group's committed offsets.
    pub fn committed(&mut self) -> Result<Offsets> {
        groups::committed(&mut self.client, &self.generation.group, true)
    }

    /// Commits `offsets`. Returns false if the group has moved on to a generation without this member's assignment.
    pub fn commit(&mut self, offsets: &Offsets) -> Result<bool> {
        match groups::commit(&mut self.client, &self.generation, offsets) {
            Err(error) if requires_join(error.code) => {
                self.heartbeat = None;
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    /// On the leader, schedules a rebalance if the subscribed topics have gained or lost partitions.
    pub fn check_partitions(&mut self) {
        if let Some((topics, count)) = &self.assigned
            && existing_partitions(&mut self.client, topics)
                .is_ok_and(|partitions| partitions.len() != *count)
        {
            self.heartbeat = None;
        }
    }

    /// Leaves the group. If the request fails, the session timeout removes the member.
    pub fn leave(mut self) {
        let Generation {
            group, member_id, ..
        } = self.generation;
        if member_id.is_empty() {
            return;
        }
        let member = MemberIdentity {
            member_id,
            ..Default::default()
        };
        let request = LeaveGroupRequest {
            group_id: group.clone(),
            members: vec![member],
            ..Default::default()
        };
        // The cached coordinator or its connection may be stale, so a second attempt starts afresh.
        let response = self.client.call_coordinator(&group, &request);
        if !response.is_ok_and(|response| response.error_code == ErrorCode::NONE) {
            let _ = self.client.duplicate().call_coordinator(&group, &request);
        }
    }

    fn try_join(&mut self, cancel: &AtomicBool) -> Result<Vec<TopicPartition>> {
        let group_id = self.generation.group.clone();
        let action = format!("join group {group_id}");
        let metadata = assignor::encode(&ConsumerProtocolSubscription {
            topics: self.topics.clone(),
            ..Default::default()
        })?;
        let protocols = assignor::NAMES.map(|name| JoinGroupRequestProtocol {
            name: name.into(),
            metadata: metadata.clone(),
            ..Default::default()
        });
        let join = JoinGroupRequest {
            group_id: group_id.clone(),
            session_timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            member_id: self.generation.member_id.clone(),
            protocol_type: assignor::PROTOCOL_TYPE.into(),
            protocols: protocols.into(),
            ..Default::default()
        };
        let joined = self.call_and_wait(&join, cancel)?;
        if matches!(
            joined.error_code,
            ErrorCode::NONE | ErrorCode::MEMBER_ID_REQUIRED
        ) {
            self.generation.member_id = joined.member_id.clone();
        }
        Error::check(joined.error_code, None, &action)?;
        self.generation.id = joined.generation_id;
        let sync = SyncGroupRequest {
            assignments: self.assign_if_leader(&joined)?,
            group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            protocol_type: Some(join.protocol_type),
            protocol_name: joined.protocol_name,
            ..Default::default()
        };
        let synced = self.call_and_wait(&sync, cancel)?;
        Error::check(synced.error_code, None, &action)?;
        assignor::decode_assignment(&synced.assignment)
    }

    fn assign_if_leader(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>> {
        self.assigned = None;
        if joined.leader != joined.member_id {
            return Ok(Vec::new());
        }
        let mut subscriptions = BTreeMap::new();
        for member in &joined.members {
            let subscription: ConsumerProtocolSubscription = assignor::decode(&member.metadata)?;
            subscriptions.insert(member.member_id.clone(), subscription.topics);
        }
        let topics: BTreeSet<Str> = subscriptions.values().flatten().cloned().collect();
        let topics = Vec::from_iter(topics);
        let partitions = existing_partitions(&mut self.client, &topics)?;
        self.assigned = Some((topics, partitions.len()));
        assignor::assign(
            joined.protocol_name.as_deref().unwrap_or_default(),
            &subscriptions,
            &partitions,
        )
        .into_iter()
        .map(|(member_id, partitions)| {
            let assignment = assignor::encode_assignment(&partitions)?;
            Ok(SyncGroupRequestAssignment {
                member_id,
                assignment,
                ..Default::default()
            })
        })
        .collect()
    }

    /// Sends a request whose response waits for the other members.
    fn call_and_wait<R: Request>(
        &mut self,
        request: &R,
        cancel: &AtomicBool,
    ) -> Result<R::Response> {
        let coordinator = self.client.coordinator(&self.generation.group)?;
        self.client.with_connection(&coordinator, |connection| {
            connection.send(request)?;
            let deadline = Instant::now() + REBALANCE_TIMEOUT + SESSION_TIMEOUT;
            loop {
                if let Some(response) = connection.poll::<R>(CANCEL_INTERVAL)? {
                    return Ok(response);
                }
                if cancel.load(Ordering::Relaxed) || Instant::now() > deadline {
                    return Err("did not complete the rebalance".to_owned());
                }
            }
        })
    }
}

impl Heartbeat {
    fn start(mut client: Client, generation: &Generation) -> Heartbeat {
        let request = HeartbeatRequest {
            group_id: generation.group.clone(),
            generation_id: generation.id,
            member_id: generation.member_id.clone(),
            ..Default::default()
        };
        let (stop, stopped) = mpsc::channel();
        let rebalancing = Arc::new(AtomicBool::new(false));
        let flag = rebalancing.clone();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let result = client.retry(|client| {
                    let response = client.call_coordinator(&request.group_id, &request)?;
                    Error::check(response.error_code, None, "send a heartbeat")
                });
                match result.map_err(|error| error.code) {
                    Ok(()) => {}
                    // Keep the session alive until the consumer has committed.
                    Err(ErrorCode::REBALANCE_IN_PROGRESS) => flag.store(true, Ordering::Relaxed),
                    // The next join reports the error if it persists.
                    Err(_) => return,
                }
            }
        });
        Heartbeat {
            thread,
            rebalancing,
            _stop: stop,
        }
    }
}

fn requires_join(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::MEMBER_ID_REQUIRED
            | ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::UNKNOWN_MEMBER_ID
    )
}

/// The partitions of those `topics` that exist.
pub fn existing_partitions(client: &mut Client, topics: &[Str]) -> Result<Vec<TopicPartition>> {
    Ok(client
        .metadata(Some(topics), false)?
        .topics
        .iter()
        .flat_map(partitions_of)
        .collect())
}
