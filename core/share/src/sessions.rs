//! Share sessions: the partitions that each member fetches from this broker, and the epoch of its next request.
//!
//! A session ends with the connection that opened it. None is ever evicted, so a full cache rejects new ones.
//! One connection gets only a small part of the cache.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::{ConnId, RequestId};
use trialog_wire::{ErrorCode, Str};

use crate::{Mutant, TopicPartition};

/// The epoch of a request that opens a session.
pub const OPEN: i32 = 0;
/// The epoch of a request that closes it.
pub const CLOSE: i32 = -1;
/// The most partitions in one session, which bounds the work of a request.
pub const SESSION_PARTITIONS_MAX: usize = 10_000;
/// The most partitions in all sessions.
const PARTITIONS_MAX: usize = 1_000_000;
/// A session with at most this many partitions is accepted even beyond [`PARTITIONS_MAX`].
const RESERVED_PARTITIONS: usize = 100;
/// The most sessions of one connection. A consumer needs one.
const CONNECTION_SESSIONS_MAX: usize = 100;
/// The most partitions in the sessions of one connection.
const CONNECTION_PARTITIONS_MAX: usize = 2 * SESSION_PARTITIONS_MAX;

/// Identifies a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The member id.
    pub id: Str,
    /// The group id.
    pub group: Str,
}

#[derive(Clone, Debug)]
struct Session {
    conn: ConnId,
    next_epoch: i32,
    /// Only this request may acquire records. The client has given up on earlier ones.
    last_request: RequestId,
    /// True for a partition that the next response must list even without records: it is new, or had an error.
    partitions: BTreeMap<TopicPartition, bool>,
}

/// The share sessions of this broker.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    sessions: BTreeMap<Member, Session>,
    by_conn: BTreeSet<(ConnId, Member)>,
    /// The number of partitions in all sessions.
    partitions: usize,
}

impl Sessions {
    /// The number of sessions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Opens an empty session. It replaces the member's previous one, whose locks stay.
    pub fn open(
        &mut self,
        member: &Member,
        conn: ConnId,
        request: RequestId,
        sessions_max: i64,
        mutants: &mut Mutants,
    ) -> Result<(), ErrorCode> {
        let previous = self.sessions.get(member).map(|session| session.conn);
        self.close(member);
        if self.sessions.len() as i64 >= sessions_max
            || self.members_on(conn).count() >= CONNECTION_SESSIONS_MAX
        {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        mutate!(mutants, Mutant::ReleaseOnOldConnection => let conn = previous.unwrap_or(conn));
        self.by_conn.insert((conn, member.clone()));
        let session = Session {
            conn,
            next_epoch: 1,
            last_request: request,
            partitions: BTreeMap::new(),
        };
        self.sessions.insert(member.clone(), session);
        Ok(())
    }

    /// Checks the epoch of a later request, and advances it.
    pub fn resume(
        &mut self,
        member: &Member,
        epoch: i32,
        request: RequestId,
    ) -> Result<(), ErrorCode> {
        let session = self
            .sessions
            .get_mut(member)
            .ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch != session.next_epoch && epoch != CLOSE {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        session.last_request = request;
        Ok(())
    }

    /// Adds and removes partitions, and returns those that are new. A session that exceeds a limit is closed.
    pub fn update(
        &mut self,
        member: &Member,
        added: impl Iterator<Item = TopicPartition>,
        forgotten: impl Iterator<Item = TopicPartition>,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        let session = self
            .sessions
            .get_mut(member)
            .ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        self.partitions -= session.partitions.len();
        let new =
            Vec::from_iter(added.filter(|partition| !session.partitions.contains_key(partition)));
        session
            .partitions
            .extend(new.iter().map(|partition| (*partition, true)));
        for partition in forgotten {
            session.partitions.remove(&partition);
        }
        self.partitions += session.partitions.len();
        if !new.is_empty() && self.exceeds_limit(&self.sessions[member]) {
            self.close(member);
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        Ok(new)
    }

    /// The partitions of a session, in order.
    pub fn partitions(&self, member: &Member) -> impl Iterator<Item = TopicPartition> {
        self.sessions
            .get(member)
            .into_iter()
            .flat_map(|session| session.partitions.keys().copied())
    }

    /// Whether the session exists, and has had no request after this one.
    #[must_use]
    pub fn is_current(&self, member: &Member, request: RequestId) -> bool {
        self.sessions
            .get(member)
            .is_some_and(|session| session.last_request == request)
    }

    /// Records a partition's result. True if the response must list it even without records.
    pub fn must_report(
        &mut self,
        member: &Member,
        partition: TopicPartition,
        has_error: bool,
    ) -> bool {
        let is_due = self
            .sessions
            .get_mut(member)
            .and_then(|session| session.partitions.get_mut(&partition));
        is_due.is_some_and(|is_due| std::mem::replace(is_due, has_error)) || has_error
    }

    /// Ends a session, and returns its partitions.
    pub fn close(&mut self, member: &Member) -> Vec<TopicPartition> {
        let Some(session) = self.sessions.remove(member) else {
            return Vec::new();
        };
        self.by_conn.remove(&(session.conn, member.clone()));
        self.partitions -= session.partitions.len();
        session.partitions.into_keys().collect()
    }

    /// A member whose session was opened on `conn`.
    #[must_use]
    pub fn member_on(&self, conn: ConnId) -> Option<Member> {
        self.members_on(conn).next().cloned()
    }

    fn members_on(&self, conn: ConnId) -> impl Iterator<Item = &Member> {
        let later = self.by_conn.range((conn, Member::default())..);
        later.map_while(move |(found, member)| (*found == conn).then_some(member))
    }

    fn exceeds_limit(&self, session: &Session) -> bool {
        let size = session.partitions.len();
        let on_connection = self
            .members_on(session.conn)
            .map(|member| self.sessions[member].partitions.len());
        size > SESSION_PARTITIONS_MAX
            || on_connection.sum::<usize>() > CONNECTION_PARTITIONS_MAX
            || (size > RESERVED_PARTITIONS && self.partitions > PARTITIONS_MAX)
    }
}

#[cfg(test)]
mod tests;
