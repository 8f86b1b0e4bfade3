//! The commands of this release and of the previous one work on a cluster that has nodes of both.
//!
//! They exchange the reports, stored states and marked throttles of `core/extension`.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Process;
use trialog_tests::cluster::Cluster;
use trialog_tests::tools::{binary, previous_release};

#[test]
#[ignore = "needs previous"]
fn a_mixed_cluster_works_with_the_commands_of_both_releases() {
    let previous = |setup: Setup| setup.with_binary(&previous_release());
    let mut cluster = Cluster::start_with(Kind::Trialog, &[], previous);
    cluster.stop(0);
    cluster.change(0, |setup| setup.with_binary(binary().as_ref()));
    cluster.restart(0);
    cluster.cli().await_health();

    let servers = cluster.cli().0;
    let releases = [("old", previous_release()), ("new", binary())];
    for (name, release) in releases {
        let run = |line: &str| run(&release, &servers, &line.replace("NAME", name), "");
        run("topic create NAME -r 1");
        self::run(&release, &servers, &format!("produce {name}"), "a\nb\n");
        run("cluster reassign NAME -p 0 --replicas 1,2,3 --throttle 10MB --yes");
        assert_eq!(run("consume NAME --group NAME --count 1"), "a\n");
        assert!(run("group describe NAME").contains("Lag: 1\n"));
        assert!(run("cluster log-dirs").lines().count() > 3);
        run("cluster balance");
        let sample: Value = serde_json::from_str(&run("top --json")).expect("JSON");
        assert!(sample.is_object(), "{sample}");

        let store = tempfile::tempdir().expect("a directory");
        let url = format!("file://{}", store.path().display());
        run(&format!("backup run {url} --once"));
        run(&format!("restore {url} --topic NAME --as NAME-restored"));
        assert_eq!(run("consume NAME-restored -e"), "a\nb\n");

        cluster.cli().await_health();
        run("status");
        assert!(!run("topic describe NAME").contains("throttled"));
    }
}

/// Runs a command that must succeed, and returns its stdout.
fn run(release: &Path, servers: &str, line: &str, input: &str) -> String {
    let mut command = Command::new(release);
    command.args(line.split(' ')).args(["-b", servers]);
    let mut process = Process::spawn(&mut command);
    process.write(input);
    assert_eq!(process.wait(), 0, "{} {line}", release.display());
    process.stdout()
}
