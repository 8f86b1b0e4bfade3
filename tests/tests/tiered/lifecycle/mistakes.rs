//! An operator's mistakes with the object store: a wrong one, lost objects, and a restored cluster.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use trialog_extension::command::{RebindMode, RebindRequest};
use trialog_tests::broker::{Kind, Setup, run};
use trialog_tests::cli::{Cli, Outcome};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::{TIMEOUT, until};

use super::store::{Store, files, segment_files};
use super::{PROPERTIES, Topic, await_remote, local_start, single_node, tiered};

/// As in [`PROPERTIES`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Each node reaches its store through a link, which it follows at its start.
fn link_store(data: &Path, store: &Path) -> PathBuf {
    let link = data.with_extension("store");
    fs::create_dir_all(store).expect("a store");
    let _ = fs::remove_file(&link);
    symlink(store, &link).expect("a link");
    link
}

fn start_cluster(home: &Path, store_of: impl Fn(&Path) -> PathBuf) -> (Cluster, Topic) {
    let cluster = Cluster::start_on(home, &PROPERTIES, |setup| {
        let link = link_store(setup.data(), &store_of(setup.data()));
        setup.with("trialog.remote.url", &format!("file://{}", link.display()))
    });
    let topic = Topic::create(cluster.bootstraps().join(","), NODES, 1 << 20);
    (cluster, topic)
}

fn switch_store(cluster: &mut Cluster, at: usize, store: &Path) {
    cluster.stop(at);
    link_store(cluster.data(at), store);
    cluster.restart(at);
}

/// Returns the output of `trialog status` once it has `text`.
fn await_problem(cli: &Cli, text: &str) -> String {
    let unwrapped = |status: &Outcome| Vec::from_iter(status.stdout.split_whitespace()).join(" ");
    let holds = |status: &Outcome| status.code != 0 && unwrapped(status).contains(text);
    unwrapped(&cli.await_status(&[], &format!("status reports: {text}"), holds))
}

#[test]
fn a_leader_with_the_wrong_store_loses_nothing() {
    let home = tempfile::tempdir().expect("a home");
    let (mut cluster, mut topic) = start_cluster(home.path(), |data| data.with_extension("own"));
    let first = topic.fill_segment();
    await_problem(&topic.cli, "No other broker has seen the object store");

    // The followers agree on a store. The leader keeps its own.
    let leader = cluster.topics(0)["t"][0] as usize - 1;
    let right = cluster.data((leader + 1) % NODES).with_extension("own");
    switch_store(&mut cluster, (leader + 2) % NODES, &right);
    let link = cluster.data(leader).with_extension("store");
    let problem = format!("has the wrong object store: file://{}", link.display());
    await_problem(&topic.cli, &problem);
    let output = await_problem(&topic.cli, "has the cluster's store");
    assert!(!output.contains("rebind-store"), "{output}");
    topic.fill_segment();
    assert_eq!(segment_files(&link), [] as [PathBuf; 0]);
    assert_eq!(local_start(cluster.data(leader)), Some(first));

    switch_store(&mut cluster, leader, &right);
    let last = topic.fill_segment();
    (0..NODES).for_each(|at| await_remote(cluster.data(at), last));
    topic.cli.await_health();
    topic.check();

    // A copy of the store has the marker too.
    let copy = home.path().join("copy");
    (0..NODES).for_each(|at| cluster.signal(at, Signal::STOP));
    run(Command::new("cp").arg("-a").args([&right, &copy]), TIMEOUT);
    (0..NODES).for_each(|at| cluster.signal(at, Signal::CONT));
    switch_store(&mut cluster, leader, &copy);
    let problem = format!("(file://{}) uploads to another copy", link.display());
    await_problem(&topic.cli, &problem);
}

#[test]
fn a_move_to_a_copy_without_the_last_uploads_is_reported() {
    let home = tempfile::tempdir().expect("a home");
    let (store, copy) = (Store::directory(), Store::directory());
    let copy_objects = |from: &Path, to: &Path| {
        run(Command::new("cp").arg("-a").args([from, to]), TIMEOUT);
    };
    let setup = single_node(home.path(), &store);
    let mut broker = setup.start();
    let mut topic = Topic::create(broker.bootstrap(), 1, 1 << 20);
    // More segments than the check inspects at once.
    topic.cli.text("topic alter t -X segment.ms=1");
    for _ in 0..21 {
        topic.cli.pipe("produce t", "a\n");
        topic.lines += "a\n";
    }
    await_remote(setup.data(), 19);
    broker.stop();

    // Each segment has one record. The copy lacks those from offset 18 on.
    copy_objects(&store.root(), &copy.root());
    let first_lost = format!("{:020}", 18);
    for file in segment_files(&copy.root()) {
        let name = file.file_name().and_then(|name| name.to_str());
        if name >= Some(first_lost.as_str()) {
            fs::remove_file(&file).expect("an object");
        }
    }
    let _broker = copy.configure(setup.clone()).start();
    let cli = &topic.cli;
    let markers = || {
        let mut objects = files(&copy.root());
        objects.retain(|file| file.extension().is_some_and(|end| end == "marker"));
        objects.len()
    };
    let rebind = "cluster rebind-store --broker 1 --yes";
    cli.spawn(rebind).fails(1, "offsets 19 to 19 of t-0");
    await_problem(cli, "such as the offsets 18 to 18 of t-0");
    let mut check = cli.spawn("cluster check-store --json");
    check.fails(1, "the store is incomplete");
    let result: serde_json::Value = serde_json::from_str(&check.stdout()).expect("JSON");
    let count = |name: &str| result["check"][name].as_u64().expect("a count");
    // Local retention may also have closed the last segment.
    assert!(count("checked_segments") >= 20);
    assert!((2..=3).contains(&count("missing_segments")));
    assert_eq!(markers(), 1);

    let rebound = cli.json(&format!("{rebind} --allow-missing"));
    assert_eq!(rebound["check"]["first_missing"][0]["first_offset"], 18);
    assert_eq!(markers(), 2);
    await_problem(cli, "such as the offsets 18 to 18 of t-0");

    let objects = segment_files(&store.root());
    let topic_dir = objects[0].ancestors().nth(2).expect("a directory");
    copy_objects(topic_dir, &copy.root());
    let result = cli.json("cluster check-store --broker 1");
    assert_eq!(result["check"]["missing_segments"], 0);
    assert_eq!(result["check"]["sample_only"], false);
    cli.await_health();
    topic.check();
}

#[test]
fn a_follower_uploads_the_records_that_only_it_has() {
    lose_copies_while_a_follower_is_down(0);
}

#[test]
fn a_follower_uploads_them_before_it_skips_to_the_leaders_local_log() {
    lose_copies_while_a_follower_is_down(2);
}

fn lose_copies_while_a_follower_is_down(missed_segments: usize) {
    let home = tempfile::tempdir().expect("a home");
    let store = home.path().join("objects");
    let (mut cluster, mut topic) = start_cluster(home.path(), |_| store.clone());
    topic.cli.text("topic alter t -X local.retention.bytes=-2");
    topic.fill_segment();
    let last = topic.fill_segment();
    let leader = cluster.topics(0)["t"][0] as usize - 1;
    let follower = (leader + 1) % NODES;
    topic.cli.await_health();
    cluster.stop(follower);
    let last = (0..missed_segments).fold(last, |_, _| topic.fill_segment());
    topic.cli.text("topic alter t -X local.retention.bytes=1");
    for at in (0..NODES).filter(|at| *at != follower) {
        await_remote(cluster.data(at), last);
    }

    // The first copy loses its indexes, and the second the end of its records.
    let objects = segment_files(&store);
    fs::remove_file(&objects[0]).expect("the indexes");
    let records = fs::read(&objects[4]).expect("the records");
    fs::write(&objects[4], &records[..records.len() - 1]).expect("a shorter object");
    await_problem(&topic.cli, "of t-0 cannot be read");

    cluster.restart(follower);
    await_remote(cluster.data(follower), last);
    topic.check();
    topic.cli.await_health();
    // The lost copies are still listed, but others have their records.
    topic.cli.text("cluster check-store");
}

#[test]
fn status_names_expired_offsets_and_the_command_that_skips_them() {
    let (home, store) = (tempfile::tempdir().expect("a home"), Store::directory());
    let setup = single_node(home.path(), &store);
    let broker = setup.start();
    let mut topic = Topic::create(broker.bootstrap(), 1, 1 << 20);
    topic.fill_segment();
    await_remote(setup.data(), topic.fill_segment());

    // The marker expires with the first copy.
    let objects = segment_files(&store.root());
    for file in files(&store.root()) {
        if file.extension().is_some_and(|end| end == "marker") || objects[..3].contains(&file) {
            fs::remove_file(file).expect("an object");
        }
    }
    let name = objects[3].file_name().expect("a name").to_string_lossy();
    let end: usize = name[..20].parse().expect("an offset");
    // A lone broker cannot distinguish this store from the directory below a missing mount.
    let output = await_problem(&topic.cli, "but not its marker");
    let rebind = "cluster rebind-store --broker 1";
    assert!(output.contains(rebind), "{output}");
    topic.cli.text(&format!("{rebind} --yes --allow-missing"));

    let lost = format!("offsets 0 to {} of t-0 cannot be read", end - 1);
    let output = await_problem(&topic.cli, &lost);
    let command = format!("topic delete-records t --partition 0 --before {end}");
    assert!(output.contains(&command), "{output}");
    topic.cli.text(&command);
    topic.cli.text("cluster check-store");
    topic.cli.await_health();
    topic.lines = topic.lines.split_inclusive('\n').skip(end).collect();
    topic.check();

    check_rebind_to_empty_store(&topic.cli, &store);
}

fn check_rebind_to_empty_store(cli: &Cli, store: &Store) {
    store.set_available(false);
    let url = format!("file://{}", store.root().display());
    await_problem(cli, &format!("cannot use the object store {url}"));

    // An interrupted command leaves such a request behind.
    let request_until = |deadline_ms| {
        let request = RebindRequest::new(1, RebindMode::AllowEmpty, deadline_ms, 7).encode();
        cli.text(&format!(
            "cluster config -X trialog.remote.rebind={request}"
        ));
    };
    request_until(i64::MAX);
    await_problem(cli, "is pending");
    request_until(1);
    cli.await_status(&[], "the request has expired", |status| {
        !status.stdout.contains("is pending")
    });
    fs::create_dir(store.root()).expect("an empty store");
    await_problem(cli, "rebind-store --broker 1");

    let rebind = "cluster rebind-store --broker 1 --yes";
    cli.spawn(rebind).fails(1, "the store has 0 of");
    assert_eq!(files(&store.root()), [] as [PathBuf; 0]);
    let rebound = cli.json(&format!("{rebind} --allow-empty"));
    assert_eq!(rebound["url"], url);
}

#[test]
fn a_copy_of_a_stopped_cluster_deletes_nothing_until_a_rebind() {
    const TIMEOUT_MS: u64 = 500;
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("a home"));
    let store = Store::directory();
    let hasten =
        |setup: Setup| setup.with("trialog.remote.request.timeout.ms", &TIMEOUT_MS.to_string());
    let setup = single_node(homes[0].path(), &store);
    let mut original = setup.start();
    let mut topic = Topic::create(original.bootstrap(), 1, 1 << 20);
    await_remote(setup.data(), topic.fill_segment());
    original.stop();
    let objects = store.objects();
    let backup = homes[1].path().join("data");
    run(
        Command::new("cp").arg("-r").args([setup.data(), &backup]),
        TIMEOUT,
    );

    // Only the first start sees that the directory is a copy.
    let restored = hasten(tiered(
        Setup::new(Kind::Trialog, homes[1].path(), &backup),
        &store,
    ));
    restored.start().stop();
    let copy = restored.start();
    let cli = Cli(copy.bootstrap());
    let output = await_problem(&cli, "holds all deletions");
    let rebind = "cluster rebind-store --broker 1";
    assert!(output.contains(rebind), "{output}");
    cli.text("topic delete t");
    // A claim takes two request timeouts, and a deletion four.
    std::thread::sleep(Duration::from_millis(8 * TIMEOUT_MS));
    assert_eq!(store.objects(), objects);

    cli.text(&format!("{rebind} --yes"));
    until("the copy has deleted the objects", || store.objects() == 0);
    cli.await_health();
}

#[test]
fn a_restored_copy_leaves_the_objects_of_its_original_alone() {
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("a home"));
    let store = Store::directory();
    let setup = single_node(homes[0].path(), &store);
    let mut original = setup.start();
    let mut topic = Topic::create(original.bootstrap(), 1, 1 << 20);
    await_remote(setup.data(), topic.fill_segment());
    // A backup of an idle cluster has all stamps, so only the copy's claim reveals it.
    std::thread::sleep(REQUEST_TIMEOUT);
    let backup = homes[1].path().join("data");
    original.pause_during(|| {
        run(
            Command::new("cp").arg("-a").args([setup.data(), &backup]),
            TIMEOUT,
        );
    });

    let copy = tiered(Setup::new(Kind::Trialog, homes[1].path(), &backup), &store).start();
    let cli = Cli(copy.bootstrap());
    cli.text("topic delete t");
    await_problem(&cli, "restored copy of a cluster");
    // Objects are deleted after four request timeouts.
    std::thread::sleep(5 * REQUEST_TIMEOUT);
    topic.cli.await_health();
    topic.check();

    original.stop();
    cli.spawn("cluster rebind-store --broker 1")
        .fails(64, "--yes");
    cli.text("cluster rebind-store --broker 1 --yes");
    until("the copy has deleted the objects", || store.objects() == 0);
    cli.await_health();
    let _original = setup.start();
    await_problem(&topic.cli, "restored copy of a cluster");
}
