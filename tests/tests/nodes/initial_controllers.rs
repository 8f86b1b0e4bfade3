//! A cluster that begins with `--initial-controllers`, keeps its metadata apart, and has a broker that knows one bootstrap server.

use std::path::Path;

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;

fn setup(home: &Path, id: i32) -> Setup {
    let home = home.join(id.to_string());
    Setup::new(Kind::Trialog, &home, &home.join("data"))
        .with("node.id", &id.to_string())
        .with(
            "metadata.log.dir",
            &home.join("metadata").display().to_string(),
        )
        .with("controller.quorum.election.timeout.ms", "200")
}

fn partitions_in(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).expect("a directory").flatten();
    let dirs = entries.filter(|entry| entry.path().is_dir());
    dirs.map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

#[test]
fn a_majority_of_the_initial_controllers_starts_the_cluster() {
    let home = tempfile::tempdir().expect("a home");
    let controllers = [1, 2, 3].map(|id| setup(home.path(), id).only_controller());
    let list = (1..)
        .zip(&controllers)
        .map(|(id, setup)| format!("{id}@{}:dHJpYWxvZy10ZXN0cy0{id}MQ", setup.controllers()));
    let flag = format!("--initial-controllers={}", Vec::from_iter(list).join(","));
    let server = controllers[0].controllers();
    let _running = Vec::from_iter(controllers.into_iter().take(2).map(|setup| {
        let setup = setup.with_dynamic_quorum(&flag, &server);
        setup.format();
        setup.start()
    }));

    let broker = setup(home.path(), 4).only_broker();
    let standalone = broker.clone().with_dynamic_quorum("--standalone", &server);
    let error = standalone.try_format().expect_err("rejected");
    assert!(error.contains("needs the controller role"), "{error}");
    let broker = broker.with_dynamic_quorum("--no-initial-controllers", &server);
    broker.format();
    let mut running = broker.start();
    let cli = Cli(broker.bootstrap());
    cli.text("topic create t --partitions 2");
    cli.pipe("produce t", "record\n");
    running.kill();
    let _running = broker.start();
    assert_eq!(cli.text("consume t --offset start --count 1"), "record\n");
    assert_eq!(
        partitions_in(&home.path().join("4/metadata")),
        ["__cluster_metadata-0"]
    );
    assert_eq!(partitions_in(broker.data()).len(), 2);
}

#[test]
fn discovery_does_not_format_over_logs() {
    let home = tempfile::tempdir().expect("a directory");
    let node = setup(home.path(), 1);
    node.format();
    assert!(node.start().stop().0.success());
    for dir in [node.data(), &home.path().join("1/metadata")] {
        std::fs::remove_file(dir.join("meta.properties")).expect("a formatted directory");
    }
    let mut format = std::process::Command::new(trialog_tests::broker::binary());
    format.args([
        "format",
        "-t",
        "dHJpYWxvZy10ZXN0cy0xMQ",
        "--discovery-listener",
        "127.0.0.1:0",
    ]);
    format
        .args(["--discover", &node.controllers(), "-c"])
        .arg(home.path().join("1/server.properties"));
    let (status, _, errors) =
        trialog_tests::broker::finish(&mut format, trialog_tests::cluster::TIMEOUT);
    assert!(
        status.code() == Some(1) && errors.contains("has logs but no meta.properties"),
        "{errors}"
    );
}
