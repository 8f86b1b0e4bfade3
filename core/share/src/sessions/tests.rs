//! Tests of the limits and epochs of share sessions.

use std::ops::Range;

use trialog_wire::ids::Uuid;

use super::*;

type Outcome = Result<(), ErrorCode>;

const LIMIT_REACHED: Outcome = Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
const NOT_FOUND: Outcome = Err(ErrorCode::SHARE_SESSION_NOT_FOUND);
const INVALID_EPOCH: Outcome = Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
const SESSIONS_MAX: usize = 200;
const FULL: usize = SESSION_PARTITIONS_MAX;

fn member(id: usize) -> Member {
    Member {
        id: id.to_string().into(),
        group: Str::from_static("group"),
    }
}

/// Opens a session with the partitions below `size`.
fn open(sessions: &mut Sessions, id: usize, conn: usize, size: usize) -> Outcome {
    let mut mutants = Mutants::NONE;
    let conn = ConnId(conn as u64);
    sessions.open(
        &member(id),
        conn,
        RequestId(0),
        SESSIONS_MAX as i64,
        &mut mutants,
    )?;
    update(sessions, id, 0..size, 0..0)
}

fn update(
    sessions: &mut Sessions,
    id: usize,
    added: Range<usize>,
    forgotten: Range<usize>,
) -> Outcome {
    let partition = |index: usize| (Uuid([7; 16]), index as i32);
    sessions.update(&member(id), added.map(partition), forgotten.map(partition))?;
    Ok(())
}

#[test]
fn a_session_with_too_many_partitions_is_closed() {
    let sessions = &mut Sessions::default();
    assert_eq!(open(sessions, 0, 0, FULL), Ok(()));
    assert_eq!(update(sessions, 0, FULL..FULL + 1, 0..1), Ok(()));
    assert_eq!(update(sessions, 0, 0..1, 0..0), LIMIT_REACHED);
    assert_eq!(update(sessions, 0, 0..0, 0..0), NOT_FOUND);
    assert_eq!(sessions.partitions, 0);
    assert_eq!(sessions.member_on(ConnId(0)), None);
}

#[test]
fn the_partitions_of_one_connection_are_limited() {
    let sessions = &mut Sessions::default();
    assert_eq!(open(sessions, 0, 1, FULL), Ok(()));
    assert_eq!(
        open(sessions, 1, 1, CONNECTION_PARTITIONS_MAX - FULL),
        Ok(())
    );
    assert_eq!(open(sessions, 2, 1, 1), LIMIT_REACHED);
    assert_eq!(open(sessions, 3, 0, 1), Ok(()));
    assert_eq!(open(sessions, 4, 2, 1), Ok(()));
    assert_eq!(update(sessions, 0, 0..0, 0..1), Ok(()));
    assert_eq!(open(sessions, 2, 1, 1), Ok(()));
}

#[test]
fn only_small_sessions_grow_beyond_the_partition_limit_of_the_broker() {
    let size = RESERVED_PARTITIONS + 1;
    // The count stands for the sessions of other connections.
    let sessions = &mut Sessions {
        partitions: PARTITIONS_MAX - size,
        ..Sessions::default()
    };
    assert_eq!(open(sessions, 0, 0, size + 1), LIMIT_REACHED);
    assert_eq!(open(sessions, 0, 0, size), Ok(()));
    assert_eq!(open(sessions, 1, 1, size), LIMIT_REACHED);
    assert_eq!(open(sessions, 1, 1, RESERVED_PARTITIONS), Ok(()));
    // A large session stays as long as it adds nothing new.
    assert_eq!(update(sessions, 0, 0..size, 0..0), Ok(()));
    assert_eq!(update(sessions, 0, 0..size + 1, 0..0), LIMIT_REACHED);
}

#[test]
fn the_sessions_of_one_connection_are_limited() {
    let sessions = &mut Sessions::default();
    for id in 1..=CONNECTION_SESSIONS_MAX {
        assert_eq!(open(sessions, id, 1, 1), Ok(()));
    }
    assert_eq!(open(sessions, 0, 1, 1), LIMIT_REACHED);
    assert_eq!(open(sessions, 1, 1, 1), Ok(()), "a replacement");
    assert_eq!(open(sessions, 0, 0, 1), Ok(()));
}

#[test]
fn a_full_cache_rejects_new_sessions_and_evicts_none() {
    let sessions = &mut Sessions::default();
    for id in 1..=SESSIONS_MAX {
        assert_eq!(open(sessions, id, id, 1), Ok(()));
    }
    assert_eq!(open(sessions, 0, 0, 1), LIMIT_REACHED);
    assert_eq!(sessions.count(), SESSIONS_MAX);
    assert_eq!(open(sessions, 1, 0, 1), Ok(()), "a replacement");
    sessions.close(&member(1));
    assert_eq!(open(sessions, 0, 0, 1), Ok(()));
}

#[test]
fn a_wrong_epoch_is_rejected_and_changes_nothing() {
    let sessions = &mut Sessions::default();
    let member = member(0);
    for epoch in [1, CLOSE] {
        assert_eq!(sessions.resume(&member, epoch, RequestId(1)), NOT_FOUND);
    }
    assert_eq!(open(sessions, 0, 0, 1), Ok(()));
    for epoch in 1..=3_i32 {
        let request = RequestId(epoch as u64);
        let previous = RequestId(request.0 - 1);
        for wrong in [epoch - 1, epoch + 1, -2, i32::MAX] {
            assert_eq!(sessions.resume(&member, wrong, request), INVALID_EPOCH);
            assert!(sessions.is_current(&member, previous));
        }
        assert_eq!(sessions.resume(&member, epoch, request), Ok(()));
        assert!(!sessions.is_current(&member, previous));
    }
    assert_eq!(sessions.resume(&member, CLOSE, RequestId(4)), Ok(()));
}

#[test]
fn the_epoch_restarts_at_one_after_the_largest_and_in_a_new_session() {
    let sessions = &mut Sessions::default();
    let member = member(0);
    assert_eq!(open(sessions, 0, 0, 1), Ok(()));
    sessions.sessions.get_mut(&member).expect("open").next_epoch = i32::MAX;
    assert_eq!(sessions.resume(&member, i32::MAX, RequestId(1)), Ok(()));
    assert_eq!(sessions.resume(&member, 1, RequestId(2)), Ok(()));

    assert_eq!(open(sessions, 0, 0, 1), Ok(()));
    assert_eq!(sessions.resume(&member, 2, RequestId(3)), INVALID_EPOCH);
    assert_eq!(sessions.resume(&member, 1, RequestId(4)), Ok(()));
}
