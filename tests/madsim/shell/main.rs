//! The shell simulation: `net`'s own loop, connections and timers under madsim, with a scripted machine instead of a node.
//!
//! Clients send frames split in odd ways, and check that every response arrives once, in order and byte for byte. Meanwhile links clog,
//! strangers begin frames that they never finish, and the server is killed, restarted and stopped gracefully. Each seed runs in its own
//! process: `SHELL_SEED=7 tests/chore shell one_seed` repeats one.

mod client;
mod faults;
mod hosts;
mod ledger;
mod node;
mod protocol;
mod script;
mod seeds;
mod strangers;

use std::sync::atomic::Ordering;

use trialog_net::conn::planted;
use trialog_net::frame_memory;

use crate::seeds::{conclude, every_seed_passes, finds, fresh, said, seed_from_env};

#[test]
fn one_seed() {
    let seed = seed_from_env();
    match std::env::var("SHELL_PLANT").as_deref() {
        Ok("reorder") => planted::REORDER.store(true, Ordering::Relaxed),
        Ok("split") => planted::SPLIT_LENGTH.store(true, Ordering::Relaxed),
        Ok("unbounded") => frame_memory::planted::UNBOUNDED.store(true, Ordering::Relaxed),
        _ => {}
    }
    conclude(seed, faults::simulate(seed));
}

#[test]
fn one_crowd() {
    let seed = seed_from_env();
    conclude(seed, strangers::simulate(seed));
}

#[test]
fn a_crowd_of_strangers_does_not_shut_others_out() {
    every_seed_passes("one_crowd");
}

#[test]
fn one_node() {
    node::simulate(seed_from_env());
}

#[test]
fn the_node_violates_no_invariant_behind_the_shell() {
    every_seed_passes("one_node");
}

#[test]
fn no_seed_violates_an_invariant() {
    every_seed_passes("one_seed");
}

#[test]
fn a_seed_is_the_same_in_every_process() {
    let line = |output| -> String {
        let said: String = said(&output);
        let found = said
            .lines()
            .find(|line| line.starts_with("seed "))
            .map(str::to_owned);
        found.unwrap_or_else(|| panic!("no closing line:\n{said}"))
    };
    assert_eq!(line(fresh(3, None)), line(fresh(3, None)));
}

#[test]
fn a_response_out_of_order_is_found() {
    assert!(finds("reorder").is_some());
}

#[test]
fn a_length_that_is_lost_at_a_split_is_found() {
    assert!(finds("split").is_some());
}

#[test]
fn unfinished_frames_without_a_bound_are_found() {
    assert!(finds("unbounded").is_some());
}
