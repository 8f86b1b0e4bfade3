//! Which frame gets memory, without sockets.

use std::sync::Arc;

use futures::FutureExt;
use trialog_wire::wire::{FetchRequest, request_frame};

use super::*;

const MB: usize = 1_000_000;
const PRODUCE: &[u8] = &[0, 0];
const METADATA: &[u8] = &[0, 3];

/// The budgets of a node with 512 MiB.
fn memory() -> Arc<FrameMemory> {
    Arc::new(FrameMemory::new(FrameLimits {
        client_bytes: 32 << 20,
        peer_bytes: 24 << 20,
        timeout: Duration::from_secs(3600),
    }))
}

fn client(memory: &Arc<FrameMemory>) -> Account {
    Account::new(Arc::clone(memory), Traffic::ClientsAndFollowers)
}

/// Acts as a sender whose bytes are always there. Returns whether the entire frame has memory.
fn reserves(account: &mut Account, len: usize, header: &[u8]) -> bool {
    loop {
        account.request(len, header);
        if account.reserved_bytes() == len {
            return true;
        }
        if account.changed(FREE, false).now_or_never().is_none() {
            return false;
        }
    }
}

/// New connections that take all that they can get, and never finish.
fn crowd(memory: &Arc<FrameMemory>) -> Vec<Account> {
    let mut crowd = Vec::new();
    for _ in 0..100 {
        let mut account = client(memory);
        reserves(&mut account, MB, PRODUCE);
        crowd.push(account);
    }
    crowd
}

fn usage(memory: &FrameMemory, budget: Budget) -> BudgetUsage {
    let mut rows = memory.usage(&Clock::start()).into_iter();
    rows.find(|row| row.budget == budget).unwrap()
}

#[tokio::test]
async fn slow_senders_leave_memory_for_a_new_fast_one() {
    let memory = memory();
    let slow = futures::future::join_all((0..200).map(|_| async {
        let mut account = client(&memory);
        account.request(MB, PRODUCE);
        assert_eq!(account.changed(FREE, false).await, Change::Granted);
        assert_eq!(account.changed(30_000, false).await, Change::Reduced);
        account.request(MB, PRODUCE);
        account
    }))
    .await;
    let frames = usage(&memory, Budget::Frames);
    assert_eq!(frames.waiting, 184);
    assert_eq!(frames.used_bytes, 16 * MB as u64 + 184 * 30_000);
    assert!(reserves(&mut client(&memory), MB, PRODUCE));
    drop(slow);
    let frames = usage(&memory, Budget::Frames);
    assert_eq!((frames.used_bytes, frames.waiting), (0, 0));
}

#[tokio::test]
async fn a_crowd_stops_neither_a_running_producer_nor_another_node() {
    let memory = memory();
    let mut running = client(&memory);
    // One frame is enough, unless this process pauses in it.
    for _ in 0..3 {
        assert!(reserves(&mut running, MB, PRODUCE));
        running.complete();
    }
    let _crowd = crowd(&memory);
    assert!(reserves(&mut running, MB, PRODUCE));
    for (client_id, proceeds) in [("consumer", false), ("broker-2-fetcher", true)] {
        let frame = request_frame(12, 0, Some(client_id.into()), &FetchRequest::default()).unwrap();
        let frame = frame.slices().concat();
        assert_eq!(reserves(&mut client(&memory), MB, &frame[4..]), proceeds);
    }
    for traffic in [Traffic::Controller, Traffic::Replication] {
        assert!(reserves(
            &mut Account::new(Arc::clone(&memory), traffic),
            MB,
            METADATA
        ));
    }
}

#[tokio::test]
async fn a_sender_that_slows_down_returns_what_it_has_not_filled() {
    let memory = memory();
    let mut slowed = client(&memory);
    assert!(reserves(&mut slowed, MB, PRODUCE));
    let _crowd = crowd(&memory);
    assert_eq!(slowed.changed(200_000, false).await, Change::Reduced);
    assert_eq!(slowed.reserved_bytes(), 200_000);
}

#[tokio::test]
async fn a_frame_that_has_waited_proves_no_speed() {
    let memory = memory();
    let mut sender = client(&memory);
    let earlier = crowd(&memory);
    assert!(!reserves(&mut sender, MB, PRODUCE));
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(earlier);
    assert!(reserves(&mut sender, MB, PRODUCE));
    sender.complete();
    let _crowd = crowd(&memory);
    assert!(!reserves(&mut sender, MB, PRODUCE));
}

#[tokio::test]
async fn frames_above_the_budget_proceed_one_at_a_time() {
    let memory = memory();
    let [mut first, mut second] = [(); 2].map(|()| client(&memory));
    assert!(reserves(&mut first, 100 * MB, PRODUCE));
    let queued_for_the_core = first.complete();
    assert!(!reserves(&mut second, 100 * MB, PRODUCE));
    assert!(reserves(&mut client(&memory), MB, PRODUCE));
    drop(queued_for_the_core);
    assert!(reserves(&mut second, 100 * MB, PRODUCE));
}

#[tokio::test]
async fn only_produce_requests_wait_for_the_core() {
    let memory = memory();
    let mut producer = client(&memory);
    assert!(reserves(&mut producer, MB, PRODUCE));
    producer.complete();
    memory.set_accepts_produce(false);
    producer.reserve_ahead(MB);
    assert!(!reserves(&mut producer, MB, PRODUCE));
    assert!(reserves(&mut client(&memory), MB, METADATA));
    assert_eq!(usage(&memory, Budget::Requests).waiting, 1);
    assert_eq!(usage(&memory, Budget::Frames).waiting, 0);
    memory.set_accepts_produce(true);
    assert!(reserves(&mut producer, MB, PRODUCE));
}

#[tokio::test]
async fn a_stalled_leader_blocks_neither_the_quorum_nor_other_leaders() {
    let memory = memory();
    let [mut stalled, mut other, mut quorum] = [
        Traffic::Replication,
        Traffic::Replication,
        Traffic::Responses,
    ]
    .map(|traffic| Account::new(Arc::clone(&memory), traffic));
    assert!(reserves(&mut stalled, MB, &[]));
    assert!(!reserves(&mut other, 20 * MB, &[]));
    assert!(reserves(&mut quorum, 8 * MB, &[]));
    tokio::select! {
        change = stalled.changed(FREE, false) => panic!("{change:?}"),
        change = other.changed(FREE, false) => assert_eq!(change, Change::Granted),
    }
    assert_eq!(
        usage(&memory, Budget::PeerFrames).used_bytes,
        29 * MB as u64
    );
}
