//! Apache Kafka with its default features passes `trialog cluster check`, and its log directory opens as it is.

use serde_json::json;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;

#[test]
#[ignore = "needs kafka"]
fn a_directory_from_the_quick_start_of_apache_kafka_opens_as_it_is() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(Kind::Kafka, home.path(), &home.path().join("data"));
    let controllers = setup.controllers();
    let setup = setup.with_dynamic_quorum("--standalone", &controllers);
    let cli = Cli(setup.bootstrap());
    setup.format();
    let mut kafka = setup.start();
    cli.text("topic create quickstart-events");
    cli.pipe("produce quickstart-events", "first\nsecond\n");
    let consume = || cli.text("consume quickstart-events --group reader --count 1");
    assert_eq!(consume(), "first\n");
    assert_eq!(cli.json("cluster check --offline")["blockers"], json!([]));
    let mut rolling = cli.spawn("cluster check");
    assert_eq!(rolling.wait(), 1, "a single node has no spare replicas");
    kafka.stop();

    let _trialog = setup.as_kind(Kind::Trialog).start();
    assert_eq!(consume(), "second\n");
}
