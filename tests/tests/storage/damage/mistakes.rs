//! An operator's mistakes and a late boot, on real nodes.

use std::fs;
use std::path::Path;
use std::process::Command;

use kafka_protocol::records::Compression;
use trialog_log::format::incarnations;
use trialog_sim::damage::{Cell, Extent, Snapshot};
use trialog_tests::broker::run;
use trialog_tests::cli::Cli;
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::{TIMEOUT, until};

use super::{
    EXTENT, RECORDS, SMALL_SEGMENTS, Site, VICTIM, apply, cell, properties, snapshot, value,
};

const RELAXED: (&str, &str) = ("flush.ms", "600000");
const IN_A_RECORD: Extent = Extent { depth: 3, byte: 70 };

#[test]
fn relaxed_topics_do_not_weaken_the_others() {
    let mut site = Site::with_records(Cluster::start(&properties("3000")));
    site.rounds = 2;
    for topic in ["deleted", "relaxed"] {
        site.create(topic, 1, &[RELAXED]);
        site.write(topic, 1, 0..10);
    }
    site.cli().text("topic delete deleted");
    site.reboot_all();
    fs::remove_dir_all(site.cluster.data(VICTIM).join("t-0")).expect("a partition");
    site.cluster.start_all();
    site.require_all_records();

    site.write("relaxed", 1, 10..20);
    site.reboot_all();
    site.start(&[0, 1]);
    site.write("t", 1, RECORDS - 1..RECORDS);
    assert!(
        site.leader("relaxed", 0).is_none(),
        "as on Kafka, it waits for the third replica"
    );
    site.start(&[2]);
    site.require_all_records();
    assert_eq!(site.read("relaxed", 0).len(), 20);
}

#[test]
fn a_damaged_broker_waits_for_the_others_beyond_the_timeout() {
    let mut site = Site::new(Cluster::start_separate(1, &properties("1000")), Vec::new());
    site.rounds = 1;
    site.create("t", 1, &[]);
    site.write("t", 1, 0..RECORDS / 2);
    let older = snapshot(site.cluster.data(VICTIM));
    site.write("t", 1, RECORDS / 2..RECORDS);
    site.cluster.kill_all();
    let data = site.cluster.data(VICTIM);
    let rollback = snapshot(data).damage(cell("log-directory older"), "", EXTENT, &older);
    rollback.edits.iter().for_each(|edit| apply(data, edit));
    site.start(&[NODES, VICTIM]);
    site.await_status(VICTIM, "serves only reads of t-0");
    let mut client = site.client(VICTIM).expect("it serves");
    assert_eq!(client.fetch("t", 0, 0).expect("a response").error_code, 0);
    let record = batch(&[b"early".to_vec()], PLAIN, Compression::None);
    assert_ne!(client.produce("t", 0, 1, record).expect("a response").0, 0);
    site.start(&[1, 2]);
    site.require_all_records();
}

#[test]
fn a_witness_that_comes_after_an_unclean_election_sets_its_tail_aside() {
    let mut site = Site::with_records(Cluster::start_separate(1, &properties("1000")));
    site.cluster.stop(1);
    let older = snapshot(site.cluster.data(VICTIM));
    let mut leader = site.client(VICTIM).expect("it serves");
    let record = batch(&[b"displaced".to_vec()], PLAIN, Compression::None);
    assert_eq!(leader.produce("t", 0, -1, record).expect("a response").0, 0);
    for node in [NODES, VICTIM, 2] {
        site.cluster.kill(node);
    }
    let data = site.cluster.data(VICTIM);
    let rollback = snapshot(data).damage(cell("log-directory older"), "", EXTENT, &older);
    rollback.edits.iter().for_each(|edit| apply(data, edit));
    site.start(&[NODES, VICTIM, 1]);
    site.await_status(VICTIM, "serves only reads of");
    let cli = trialog_tests::cli::Cli(site.cluster.bootstraps().remove(VICTIM));
    cli.text("cluster elect --unclean --yes --topic t");
    site.write("t", 1, RECORDS..RECORDS + 1);
    site.start(&[2]);
    site.await_status(VICTIM, "broker 3 has set aside records of t-0");
}

#[test]
fn a_segment_that_is_removed_by_hand_is_repaired_unless_all_replicas_lack_it() {
    let mut site = Site::with_records(Cluster::start_separate(1, &properties("120000")));
    for index in [1, 0] {
        site.cluster.stop(VICTIM);
        let path = damage(
            site.cluster.data(VICTIM),
            cell("segment matched"),
            "t-0/",
            index,
        );
        site.cluster.restart(VICTIM);
        until("the segment is back", || {
            site.cluster.data(VICTIM).join(&path).exists()
        });
        site.require_all_records();
    }
    for index in [1, 0] {
        let before = site.read("t", 0).len();
        for node in 0..NODES {
            site.cluster.stop(node);
            damage(
                site.cluster.data(node),
                cell("segment matched"),
                "t-0/",
                index,
            );
        }
        site.start(&[0, 1, 2]);
        let values = site.read("t", 0);
        assert!(
            values.len() < before && values.last() == Some(&value(RECORDS - 1)),
            "{values:?}"
        );
        site.await_full_isrs();
    }
}

#[test]
fn the_scrubber_has_a_batch_repaired_that_no_client_reads() {
    let properties = [
        &properties("120000")[..],
        &[("trialog.scrub.period.ms", "1000")],
    ]
    .concat();
    let mut site = Site::with_records(Cluster::start(&properties));
    let data = site.cluster.data(2).to_owned();
    let first = data.join("t-0/00000000000000000000.log");
    let intact = fs::read(&first).expect("a segment");
    damage(&data, cell("segment flipped"), "t-0/", 0);
    site.cluster.running(2).await_log("is damaged at byte");
    until("the segment is repaired", || {
        fs::read(&first).is_ok_and(|found| found == intact)
    });
    site.require_all_records();
}

#[test]
fn a_corrupt_metadata_log_is_fetched_again() {
    let properties = properties("120000");
    let clusters: [&dyn Fn() -> Cluster; 2] =
        [&|| Cluster::start_separate(1, &properties), &|| {
            Cluster::start(&properties)
        }];
    for start in clusters {
        let mut site = Site::with_records(start());
        for end in [Cluster::stop, Cluster::kill] {
            end(&mut site.cluster, VICTIM);
            damage(
                site.cluster.data(VICTIM),
                cell("metadata-segment flipped"),
                "",
                0,
            );
            site.cluster.restart(VICTIM);
            site.require_all_records();
        }
        // A voter takes part in elections again.
        site.cluster.stop(2);
        site.create("later", 1, &[]);
    }
}

#[test]
fn an_intact_cluster_raises_no_alarm() {
    let properties = [
        &properties("120000")[..],
        &[("trialog.scrub.period.ms", "500")],
    ]
    .concat();
    let mut site = Site::with_records(Cluster::start(&properties));
    site.reboot_all();
    site.cluster.start_all();
    site.require_no_alarm();
    for node in 0..NODES {
        site.cluster.stop(node);
        site.cluster.restart(node);
        site.require_no_alarm();
    }
    site.cluster.kill_all();
    for node in 0..NODES {
        let script = r#"mv "$0" "$0.old" && cp -r "$0.old" "$0""#;
        run(
            Command::new("sh")
                .args(["-c", script])
                .arg(site.cluster.data(node)),
            TIMEOUT,
        );
    }
    site.cluster.start_all();
    site.require_no_alarm();
}

/// Damages the file with this `index` among those of the cell in `folder`, and returns its path.
fn damage(data: &Path, cell: Cell, folder: &str, index: usize) -> String {
    let (now, none) = (snapshot(data), Snapshot::default());
    let mut paths = now.targets(cell, &none);
    paths.retain(|path| path.starts_with(folder));
    let damage = now.damage(cell, paths[index], IN_A_RECORD, &none);
    damage.edits.iter().for_each(|edit| apply(data, edit));
    damage.path
}

impl Site {
    pub(super) fn with_records(cluster: Cluster) -> Site {
        let mut site = Site::new(cluster, Vec::new());
        site.rounds = 1;
        site.create("t", 1, &[SMALL_SEGMENTS]);
        site.write("t", 1, 0..RECORDS);
        site
    }

    fn cli(&self) -> Cli {
        Cli(self.cluster.bootstraps()[1].clone())
    }

    pub(super) fn start(&mut self, nodes: &[usize]) {
        assert_eq!(self.cluster.try_start(nodes), []);
    }

    /// The files stay complete, but show another boot of the machine.
    fn reboot_all(&mut self) {
        self.cluster.kill_all();
        for node in 0..NODES {
            let path = self.cluster.data(node).join(incarnations::FILE);
            let file = fs::read(&path).expect("a list");
            let mut list = incarnations::decode(file.into()).expect("intact");
            list.boot_id = [7; 16];
            fs::write(path, incarnations::encode(&list)).expect("written");
        }
    }

    pub(super) fn require_all_records(&self) {
        self.await_full_isrs();
        assert_eq!(self.read("t", 0), Vec::from_iter((0..RECORDS).map(value)));
    }

    fn require_no_alarm(&mut self) {
        self.require_all_records();
        for node in 0..NODES {
            let log = self.cluster.running(node).log();
            let alarms = [
                "ERROR",
                "repair",
                "lacks the offsets",
                "without having compared",
            ];
            assert!(!alarms.iter().any(|alarm| log.contains(alarm)), "{log}");
        }
    }

    pub(super) fn await_status(&self, node: usize, text: &str) {
        let cli = Cli(self.cluster.bootstraps().remove(node));
        cli.await_status(&[], text, |status| status.stdout.contains(text));
    }
}
