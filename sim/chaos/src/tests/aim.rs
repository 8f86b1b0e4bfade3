//! Each requested disruption comes early, and a kill meets work in progress.

use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::NodeId;
use trialog_wire::wire::FetchRequest;

use super::diagnosis::Client;
use super::properties::status;
use super::scope::{process, send};
use crate::faults::{Disruption, Kind, Status};
use crate::rule::{Feed, Inputs, Line, Origin, Rule, Sink, Source};
use crate::{Run, Settings};

const KILL: Kind = Kind::Instance(Disruption::Kill);
const PAUSE: Kind = Kind::Instance(Disruption::Pause);

/// `orders` has a to f, from another process.
fn consumer(seed: u64, kinds: &[Kind]) -> Client {
    let mut settings = Settings {
        seed,
        duration: Some(25 * SECOND),
        rule: Some(Rule {
            origin: Origin::Topics(Inputs::one("orders")),
            sinks: vec![Sink::File],
            is_fan_out: false,
            is_exactly_once: false,
            may_drop: None,
        }),
        ..super::diagnosis::settings()
    };
    settings.faults.kinds.extend(kinds);
    let mut client = Client::new(settings);
    client.find_coordinator();
    client.write("orders", "abcdef");
    client.process = Some(process(0));
    client
}

fn with_feed(seed: u64) -> Settings {
    let mut settings = Settings {
        seed,
        duration: Some(25 * SECOND),
        feed: Some(Feed {
            inputs: Inputs::one("orders"),
            rate: 2,
            source: Source::Listed(vec![Line::default(); 100]),
        }),
        ..super::diagnosis::settings()
    };
    settings.faults.kinds = [KILL, PAUSE].into();
    settings
}

fn process_all(run: &mut Run) {
    b"abcdef".chunks(1).for_each(|id| run.on_processed(id));
}

fn kinds(run: &Run) -> Vec<&str> {
    Vec::from_iter(run.faults().iter().map(|fault| &*fault.kind))
}

#[test]
fn a_consumer_that_only_fetches_gets_its_kill_and_then_its_pause() {
    for seed in 1..=4 {
        let mut client = Client::new(with_feed(seed));
        while !client.run.is_healed() && client.run.faults().len() < 2 {
            client.process = Some(process(client.run.faults().len() as u32));
            client.fetch(0);
        }
        assert_eq!(kinds(&client.run), ["instance-kill", "instance-pause"]);
    }
}

#[test]
fn a_pause_without_a_group_replaces_no_kill() {
    let mut client = Client::new(with_feed(1));
    client.process = Some(process(0));
    client.fetch(0);
    // Its polls find nothing, so no kill comes.
    let run = &mut client.run;
    let conn = run.on_open(NodeId(1), Some(process(0)));
    while run.faults().is_empty() && !run.is_healed() {
        send(run, conn, 4, &FetchRequest::default());
        run.advance(run.now() + SECOND);
    }
    assert_eq!(kinds(run), ["instance-pause"]);
    run.advance(run.now() + 10 * SECOND);
    client.fetch(0);
    let report = client.run.finish(None);
    assert!(
        report
            .lacking
            .iter()
            .any(|reason| reason.starts_with("no instance-kill met")),
        "{:?}",
        report.lacking
    );
    assert_eq!(status(&report, "offsets"), Some(Status::NotExercised));
}

#[test]
fn the_first_kill_comes_when_a_commit_is_ahead_of_its_results() {
    for seed in 1..=3 {
        let mut client = consumer(seed, &[KILL, PAUSE, Kind::CoordinatorCrash]);
        client.read("billing", "orders");
        for _ in 0..8 {
            client.commit(0);
        }
        assert_eq!(kinds(&client.run), [""; 0]);
        client.commit(6);
        client.fetch(6);
        assert_eq!(kinds(&client.run)[0], "instance-kill");
    }
}

#[test]
fn a_correct_consumer_gets_its_kill_after_a_short_search() {
    let mut client = consumer(1, &[KILL]);
    client.read("billing", "orders");
    process_all(&mut client.run);
    while client.run.faults().is_empty() && !client.run.is_healed() {
        client.commit(6);
        client.write("invoices", "a");
    }
    assert_eq!(kinds(&client.run), ["instance-kill"]);
    assert!(client.run.now() < 10 * SECOND);
}
