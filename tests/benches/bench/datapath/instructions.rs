//! The instructions that `Node::step` takes for a batch. Valgrind counts them in the replay of a
//! recording, so the speed of the machine affects only how many batches share a request or a round.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;

use trialog_tests::broker::{self, Kind, Setup};
use trialog_tests::cluster::{Cluster, NODES};

use super::perf::Run;
use super::settings::{Presence, Settings};
use super::table::{Column, Sample, Table};
use super::target::configure;

/// Both loads fill the cache. Their difference leaves out the start, the topic's creation and the
/// shutdown.
const MEGABYTES: [u64; 2] = [70, 170];

pub fn add_rows(settings: &Settings, table: &mut Table) {
    let partitions = settings.scaled(1_000);
    for replicas in [1, NODES] {
        let label = format!(
            "{replicas}, local | The instructions of a 1 KiB batch, {partitions} partitions"
        );
        if !settings.selects(&label, Presence::OnRequest) {
            continue;
        }
        table.add(&label, &[Column::Trialog], |_| {
            let [short, long] = MEGABYTES.map(|megabytes| {
                let home = tempfile::tempdir().expect("a temporary directory");
                let flags = format!(
                    "--keep-topic -p {partitions} -r {replicas} --batch-size 1KiB --warm-up 0s --duration 1h --size {}MB",
                    settings.scaled(megabytes)
                );
                // Each batch has one record.
                let batches = record(settings, home.path(), replicas, &flags).records();
                (count(settings, home.path()), batches)
            });
            Sample::of([("On one node", (long.0 - short.0) / (long.1 - short.1))])
        });
    }
}

/// Runs the load, and leaves the first node's recording in `home`.
fn record(settings: &Settings, home: &Path, replicas: usize, flags: &str) -> Run {
    let recording = Cell::new(Some(home.join("recording")));
    let adjust = |setup| match recording.take() {
        Some(path) => configure(setup).with_arguments(&["--record", &path.to_string_lossy()]),
        None => configure(setup),
    };
    let timeout = settings.timeout(120.0);
    if replicas == NODES {
        let mut cluster = Cluster::start_with(Kind::Trialog, &[], adjust);
        let run = Run::new(&cluster.all_running(), &[], flags, timeout);
        cluster.stop(0);
        return run;
    }
    let setup = adjust(Setup::new(Kind::Trialog, home, &home.join("data")));
    setup.format();
    let mut broker = setup.start();
    let run = Run::new(&[&broker], &[], flags, timeout);
    broker.stop();
    run
}

fn count(settings: &Settings, home: &Path) -> f64 {
    let mut valgrind = Command::new("valgrind");
    valgrind
        .current_dir(home)
        .args([
            "--tool=callgrind",
            "--callgrind-out-file=profile",
            "--toggle-collect=trialog_core::node::Node::step",
        ])
        .arg(broker::binary())
        .args(["sim", "replay", "recording"]);
    broker::run(&mut valgrind, settings.timeout(600.0));
    let profile = std::fs::read_to_string(home.join("profile")).expect("a profile");
    let total = profile
        .lines()
        .find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    total
        .filter(|total| *total > 0.0)
        .expect("the binary has the symbol of Node::step")
}
