//! Fetch sessions: incremental responses, epochs, eviction.

use std::time::Duration;

use trialog_wire::Parts;
use trialog_wire::ids::Offset;

use super::capacity::PARTITION_BYTES;
use super::*;

fn key(partition: i32) -> FetchKey {
    FetchKey {
        topic: TopicRef::Id(Uuid([7; 16])),
        partition: PartitionIndex(partition),
    }
}

fn position(offset: i64) -> FetchPosition {
    FetchPosition {
        offset: Offset(offset),
        max_bytes: 1000,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        log_start: Offset(-1),
    }
}

fn request(id: i32, epoch: i32, positions: &[(i32, i64)], forgotten: &[i32]) -> SessionRequest {
    SessionRequest {
        id,
        epoch,
        uses_topic_ids: true,
        is_follower: false,
        skips_at_end: false,
        positions: positions
            .iter()
            .map(|(p, o)| (key(*p), position(*o)))
            .collect(),
        forgotten: forgotten.iter().map(|p| key(*p)).collect(),
    }
}

fn result(partition: i32, high_watermark: i64, records: &'static [u8]) -> FetchResult {
    FetchResult {
        high_watermark: Offset(high_watermark),
        last_stable_offset: Offset(high_watermark),
        log_start: Offset(0),
        error: ErrorCode::NONE,
        records: Parts::from(bytes::Bytes::from_static(records)),
        ..FetchResult::failed(key(partition), position(0), ErrorCode::NONE)
    }
}

fn full(sessions: &mut Sessions, rng: &Rng, now: Instant, partitions: i32) -> i32 {
    full_as(false, sessions, rng, now, partitions)
}

fn follow(sessions: &mut Sessions, rng: &Rng, now: Instant, partitions: i32) -> i32 {
    full_as(true, sessions, rng, now, partitions)
}

fn full_as(
    is_follower: bool,
    sessions: &mut Sessions,
    rng: &Rng,
    now: Instant,
    partitions: i32,
) -> i32 {
    let positions: Vec<_> = (0..partitions).map(|p| (p, 0)).collect();
    let opening = SessionRequest {
        is_follower,
        ..request(0, 0, &positions, &[])
    };
    let (context, _) = sessions
        .open(now, opening, &mut Mutants::default())
        .unwrap();
    let mut results = (0..partitions).map(|p| result(p, 5, b"")).collect();
    sessions
        .complete(now, rng, context, &Topics::default(), &mut results)
        .unwrap()
}

#[test]
fn an_incremental_response_has_only_changes() {
    let (mut sessions, rng, now) = (Sessions::new(10, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 3);
    assert_ne!(id, NO_SESSION);
    let (context, positions) = sessions
        .open(
            now,
            request(id, 1, &[(1, 5)], &[2]),
            &mut Mutants::default(),
        )
        .unwrap();
    assert_eq!(
        positions,
        vec![(key(0), position(0)), (key(1), position(5))]
    );
    let mut results = vec![result(0, 5, b"x"), result(1, 5, b"")];
    assert_eq!(
        sessions.complete(now, &rng, context, &Topics::default(), &mut results),
        Ok(id)
    );
    assert_eq!(results.len(), 1, "partition 1 is unchanged");
    // A partition that returned records is served last.
    let moved = sessions.mark_due(id, Uuid([7; 16]), &"t".into(), PartitionIndex(1));
    assert_eq!(moved, Some(key(1)));
    let (context, positions) = sessions
        .open(now, request(id, 2, &[], &[]), &mut Mutants::default())
        .unwrap();
    assert_eq!(
        positions,
        vec![(key(1), position(5)), (key(0), position(0))]
    );
    // An error is reported, and so is the recovery from it.
    let mut results = vec![FetchResult::failed(
        key(0),
        position(0),
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
    )];
    sessions
        .complete(now, &rng, context, &Topics::default(), &mut results)
        .unwrap();
    assert_eq!(results.len(), 1);
    let (context, _) = sessions
        .open(now, request(id, 3, &[], &[]), &mut Mutants::default())
        .unwrap();
    let mut results = vec![result(0, 5, b"")];
    sessions
        .complete(now, &rng, context, &Topics::default(), &mut results)
        .unwrap();
    assert_eq!(results.len(), 1);
    sessions.check();
}

#[test]
fn a_diverged_follower_receives_the_offsets_again() {
    let (mut sessions, rng, now) = (Sessions::new(10, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 1);
    let diverged = Some((trialog_wire::ids::LeaderEpoch(0), Offset(5)));
    for (epoch, diverging, expected) in [(1, diverged, 1), (2, None, 1), (3, None, 0)] {
        let (context, _) = sessions
            .open(
                now,
                request(id, epoch, &[(0, 5)], &[]),
                &mut Mutants::default(),
            )
            .unwrap();
        let mut results = vec![FetchResult {
            diverging,
            ..result(0, 5, b"")
        }];
        sessions
            .complete(now, &rng, context, &Topics::default(), &mut results)
            .unwrap();
        assert_eq!(results.len(), expected);
    }
}

#[test]
fn a_request_reads_only_due_partitions_up_to_the_limit() {
    let (mut sessions, rng, now) = (Sessions::new(10, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 1500);
    let mut counts = Vec::new();
    for epoch in 1..=3 {
        let (context, positions) = sessions
            .open(now, request(id, epoch, &[], &[]), &mut Mutants::default())
            .unwrap();
        counts.push(positions.len());
        let quiet = |(key, _): &(FetchKey, FetchPosition)| result(key.partition.0, 5, b"");
        let mut results = positions.iter().map(quiet).collect();
        let topics = Topics::default();
        sessions
            .complete(now, &rng, context, &topics, &mut results)
            .unwrap();
        assert_eq!(results, []);
    }
    assert_eq!(counts, [PARTITIONS_PER_FETCH, 500, 0]);
    // A partition is due again if it is listed, has changed, or was taken for a response that was never sent.
    let topic = Uuid([7; 16]);
    sessions
        .mark_due(id, topic, &"t".into(), PartitionIndex(7))
        .unwrap();
    assert_eq!(
        sessions.mark_due(id, topic, &"t".into(), PartitionIndex(1500)),
        None
    );
    let (context, positions) = sessions
        .open(now, request(id, 4, &[(3, 9)], &[]), &mut Mutants::default())
        .unwrap();
    assert_eq!(
        positions,
        vec![(key(3), position(9)), (key(7), position(0))]
    );
    sessions.restore_due(context, positions.iter().map(|(key, _)| key));
    assert_eq!(sessions.partitions_of(id), (1500, 2));
    assert_eq!(
        sessions.take(id, &key(3)).map(|taken| taken.0),
        Some(position(9))
    );
    sessions.check();
    // A closed session drops each of its partitions once.
    sessions
        .open(now, request(id, -1, &[], &[]), &mut Mutants::default())
        .unwrap();
    let left = std::iter::from_fn(|| sessions.next_dropped()).count();
    assert_eq!(left, 1500);
}

#[test]
fn an_epoch_is_valid_once() {
    let (mut sessions, rng, now) = (Sessions::new(10, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 1);
    assert_eq!(
        sessions.open(now, request(id + 1, 1, &[], &[]), &mut Mutants::default()),
        Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
    );
    let (first, _) = sessions
        .open(now, request(id, 1, &[], &[]), &mut Mutants::default())
        .unwrap();
    assert_eq!(
        sessions.open(now, request(id, 1, &[], &[]), &mut Mutants::default()),
        Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH)
    );
    let by_name = SessionRequest {
        uses_topic_ids: false,
        ..request(id, 2, &[], &[])
    };
    assert_eq!(
        sessions.open(now, by_name, &mut Mutants::default()),
        Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR)
    );
    sessions
        .open(now, request(id, 2, &[], &[]), &mut Mutants::default())
        .unwrap();
    assert_eq!(
        sessions.complete(now, &rng, first, &Topics::default(), &mut Vec::new()),
        Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH)
    );
}

#[test]
fn a_session_without_partitions_ends() {
    let (mut sessions, rng, now) = (Sessions::new(10, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 1);
    let (context, positions) = sessions
        .open(now, request(id, 1, &[], &[0]), &mut Mutants::default())
        .unwrap();
    assert_eq!((context, positions.len()), (FetchContext::Sessionless, 0));
    assert!(sessions.sessions.is_empty());
    let id = full(&mut sessions, &rng, now, 1);
    sessions
        .open(now, request(id, -1, &[], &[]), &mut Mutants::default())
        .unwrap();
    assert!(sessions.sessions.is_empty());
}

#[test]
fn stale_and_smaller_sessions_are_evicted() {
    let (mut sessions, rng) = (Sessions::new(2, 256 << 20), Rng::new([1; 32]));
    let small = full(&mut sessions, &rng, Instant(0), 1);
    let large = full(&mut sessions, &rng, Instant(1), 3);
    assert_eq!(
        full(&mut sessions, &rng, Instant(2), 9),
        NO_SESSION,
        "both are young"
    );
    // Both are older than two minutes and in use: a new session evicts the smaller one, but not the larger.
    let later = Instant(0) + Duration::from_secs(121);
    sessions
        .open(later, request(small, 1, &[], &[]), &mut Mutants::default())
        .unwrap();
    sessions
        .open(later, request(large, 1, &[], &[]), &mut Mutants::default())
        .unwrap();
    let third = full(&mut sessions, &rng, later, 2);
    assert_ne!(third, NO_SESSION);
    assert!(
        sessions
            .open(later, request(small, 2, &[], &[]), &mut Mutants::default())
            .is_err()
    );
    // Any session that was unused for two minutes is evicted.
    let much_later = later + Duration::from_secs(121);
    assert_ne!(full(&mut sessions, &rng, much_later, 1), NO_SESSION);
    sessions.check();
}

#[test]
fn sessions_share_a_memory_limit() {
    let (mut sessions, rng, now) = (Sessions::new(100, 256 << 20), Rng::new([1; 32]), Instant(0));
    sessions.bytes_max = 10 * PARTITION_BYTES;
    assert_eq!(full(&mut sessions, &rng, now, 11), NO_SESSION);
    let first = full(&mut sessions, &rng, now, 6);
    assert_ne!(first, NO_SESSION);
    assert_eq!(full(&mut sessions, &rng, now, 5), NO_SESSION);
    let second = full(&mut sessions, &rng, now, 4);
    assert_ne!(second, NO_SESSION);
    sessions.check();
    // A session that outgrows the limit is removed, and its fetcher starts over without one.
    let grown = sessions.open(
        now,
        request(second, 1, &[(4, 0)], &[]),
        &mut Mutants::default(),
    );
    assert_eq!(grown, Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    sessions.check();
    let more = request(first, 1, &[(6, 0), (7, 0)], &[]);
    assert!(sessions.open(now, more, &mut Mutants::default()).is_ok());
    sessions.check();
    assert_eq!(full(&mut sessions, &rng, now, 3), NO_SESSION);
    // An unused session is evicted.
    let later = now + Duration::from_secs(121);
    assert_ne!(full(&mut sessions, &rng, later, 3), NO_SESSION);
    assert!(!sessions.sessions.contains_key(&first));
    sessions.check();
}

/// A request of version 12 or older that lists `listed` partitions of one topic, and forgets `forgotten`. All keys share one name.
fn by_name(id: i32, epoch: i32, listed: i32, forgotten: i32) -> SessionRequest {
    let topic = TopicRef::Name("n".repeat(249).into());
    let key = |partition| FetchKey {
        topic: topic.clone(),
        partition: PartitionIndex(partition),
    };
    SessionRequest {
        uses_topic_ids: false,
        positions: (0..listed).map(|p| (key(p), position(0))).collect(),
        forgotten: (0..forgotten).map(key).collect(),
        ..request(id, epoch, &[], &[])
    }
}

fn ids(sessions: &Sessions) -> BTreeSet<i32> {
    sessions.check();
    sessions.sessions.keys().copied().collect()
}

#[test]
fn a_follower_takes_the_slot_of_a_consumer_and_never_the_reverse() {
    let (mut sessions, rng, now) = (Sessions::new(2, 256 << 20), Rng::new([1; 32]), Instant(0));
    full(&mut sessions, &rng, now, 5);
    let large = full(&mut sessions, &rng, now, 9);
    let first = follow(&mut sessions, &rng, now, 1);
    assert_eq!(ids(&sessions), BTreeSet::from([large, first]));
    let second = follow(&mut sessions, &rng, now, 2);
    assert_eq!(ids(&sessions), BTreeSet::from([first, second]));
    assert_eq!(
        follow(&mut sessions, &rng, now, 9),
        NO_SESSION,
        "both are young"
    );
    let later = now + Duration::from_secs(121);
    for id in [first, second] {
        sessions
            .open(later, request(id, 1, &[], &[]), &mut Mutants::default())
            .unwrap();
    }
    assert_eq!(full(&mut sessions, &rng, later, 9), NO_SESSION);
    let third = follow(&mut sessions, &rng, later, 9);
    assert_eq!(ids(&sessions), BTreeSet::from([second, third]));
}

#[test]
fn a_follower_takes_the_bytes_of_consumers_to_open_and_to_grow() {
    let (mut sessions, rng, now) = (Sessions::new(9, 256 << 20), Rng::new([1; 32]), Instant(0));
    sessions.bytes_max = 10 * PARTITION_BYTES;
    let [small, medium, _] = [1, 3, 6].map(|size| full(&mut sessions, &rng, now, size));
    let follower = follow(&mut sessions, &rng, now, 6);
    assert_eq!(ids(&sessions), BTreeSet::from([small, medium, follower]));
    // No consumer is evicted for a session that would not fit anyway.
    assert_eq!(follow(&mut sessions, &rng, now, 5), NO_SESSION);
    assert_eq!(ids(&sessions).len(), 3);
    let growth = SessionRequest {
        is_follower: true,
        ..request(follower, 1, &[(6, 0)], &[])
    };
    sessions.open(now, growth, &mut Mutants::default()).unwrap();
    assert_eq!(ids(&sessions), BTreeSet::from([small, follower]));
}

#[test]
fn names_count_towards_the_bytes_and_an_overlong_name_ends_a_session() {
    let (mut sessions, rng, now) = (Sessions::new(9, 256 << 20), Rng::new([1; 32]), Instant(0));
    sessions.bytes_max = 10 * (PARTITION_BYTES + 249);
    let open = |sessions: &mut Sessions, request| {
        let (context, positions) = sessions
            .open(now, request, &mut Mutants::default())
            .unwrap();
        let failed = |(key, position)| FetchResult::failed(key, position, ErrorCode::NONE);
        let mut results = positions.into_iter().map(failed).collect();
        sessions
            .complete(now, &rng, context, &Topics::default(), &mut results)
            .unwrap()
    };
    let overlong = |id, epoch| {
        let mut request = by_name(id, epoch, 1, 0);
        request.positions[0].0.topic = TopicRef::Name("n".repeat(250).into());
        request
    };
    assert_eq!(open(&mut sessions, by_name(0, 0, 11, 0)), NO_SESSION);
    assert_eq!(open(&mut sessions, overlong(0, 0)), NO_SESSION);
    let id = open(&mut sessions, by_name(0, 0, 1, 0));
    assert_eq!(ids(&sessions), BTreeSet::from([id]));
    assert_eq!(
        sessions.open(now, overlong(id, 1), &mut Mutants::default()),
        Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
    );
    assert_eq!(ids(&sessions).len(), 0);
}

#[test]
fn partitions_share_the_name_of_their_topic() {
    let (mut sessions, rng, now) = (Sessions::new(1, 256 << 20), Rng::new([1; 32]), Instant(0));
    let opening = by_name(0, 0, 1000, 0);
    let request_name = name(&opening.positions[0].0);
    let (context, positions) = sessions
        .open(now, opening, &mut Mutants::default())
        .unwrap();
    let failed = |(key, position)| FetchResult::failed(key, position, ErrorCode::NONE);
    let mut results = positions.into_iter().map(failed).collect();
    let id = sessions.complete(now, &rng, context, &Topics::default(), &mut results);
    let id = id.unwrap();
    // Partitions that join later share one name too.
    sessions
        .open(now, by_name(id, 1, 2000, 0), &mut Mutants::default())
        .unwrap();
    let session = &sessions.sessions[&id];
    assert_eq!(session.partitions.len(), 2000);
    let kept: BTreeSet<*const u8> = session.partitions.keys().map(name).collect();
    assert_eq!(kept.len(), 2);
    assert!(
        !kept.contains(&request_name),
        "it would hold the frame alive"
    );
}

fn name(key: &FetchKey) -> *const u8 {
    match &key.topic {
        TopicRef::Name(name) => name.as_bytes().as_ptr(),
        TopicRef::Id(id) => id.0.as_ptr(),
    }
}

#[test]
fn forgetting_an_unknown_partition_drops_nothing() {
    let (mut sessions, rng, now) = (Sessions::new(1, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 2);
    let forgets: Vec<i32> = (1..1000).chain(1..1000).collect();
    sessions
        .open(now, request(id, 1, &[], &forgets), &mut Mutants::default())
        .unwrap();
    assert_eq!(sessions.dropped.len(), 1);
    assert_eq!(sessions.next_dropped(), Some((id, key(1))));
    assert_eq!(sessions.next_dropped(), None);
}

#[test]
fn closing_sessions_faster_than_cleanup_yields_no_new_one() {
    let (mut sessions, rng, now) = (Sessions::new(9, 256 << 20), Rng::new([1; 32]), Instant(0));
    sessions.bytes_max = 10 * PARTITION_BYTES;
    for _ in 0..2 {
        let id = full(&mut sessions, &rng, now, 5);
        sessions
            .open(now, request(id, -1, &[], &[]), &mut Mutants::default())
            .unwrap();
    }
    sessions.check();
    assert_eq!(full(&mut sessions, &rng, now, 1), NO_SESSION);
    while sessions.next_dropped().is_some() {}
    let id = full(&mut sessions, &rng, now, 10);
    assert_ne!(id, NO_SESSION);
    // The same with partitions that a session drops and takes again.
    let drops: Vec<i32> = (1..10).collect();
    sessions
        .open(now, request(id, 1, &[], &drops), &mut Mutants::default())
        .unwrap();
    let again = request(id, 2, &[(1, 0), (2, 0)], &[]);
    let rejected = sessions.open(now, again, &mut Mutants::default());
    assert_eq!(rejected, Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    sessions.check();
}

#[test]
fn a_partition_listed_twice_is_read_once() {
    let mut sessions = Sessions::new(1, 256 << 20);
    let (_, positions) = sessions
        .open(
            Instant(0),
            request(0, -1, &[(0, 1), (1, 2), (0, 3)], &[]),
            &mut Mutants::default(),
        )
        .unwrap();
    assert_eq!(
        positions,
        vec![(key(0), position(3)), (key(1), position(2))]
    );
}

#[test]
fn a_consumer_at_the_end_needs_no_read_unless_the_partition_has_changed() {
    let (mut sessions, rng, now) = (Sessions::new(10, 256 << 20), Rng::new([1; 32]), Instant(0));
    let id = full(&mut sessions, &rng, now, 6);
    let open = |sessions: &mut Sessions, epoch, positions: &[(i32, i64)]| {
        let request = SessionRequest {
            skips_at_end: true,
            ..request(id, epoch, positions, &[])
        };
        let opened = sessions.open(now, request, &mut Mutants::default());
        let (context, due) = opened.unwrap();
        (
            context,
            Vec::from_iter(due.iter().map(|(key, _)| key.partition.0)),
        )
    };
    let change = |sessions: &mut Sessions, partition| {
        sessions.mark_due(id, Uuid([7; 16]), &"t".into(), PartitionIndex(partition));
    };
    let (context, due) = open(&mut sessions, 1, &[(0, 5)]);
    assert_eq!(due, [0, 1, 2, 3, 4, 5], "the first reads subscribe");

    // 1 changes before the response, and 2 after it.
    change(&mut sessions, 1);
    let mut results = Vec::from_iter((0..6).map(|partition| result(partition, 9, b"x")));
    results[3].more = true;
    let topics = Topics::default();
    let completed = sessions.complete(now, &rng, context, &topics, &mut results);
    assert_eq!(completed, Ok(id));
    change(&mut sessions, 2);
    let (_, due) = open(&mut sessions, 2, &[(0, 9), (1, 9), (2, 9), (3, 9), (4, 8)]);
    assert_eq!(due, [1, 2, 3, 4, 5]);
    sessions.check();
}
