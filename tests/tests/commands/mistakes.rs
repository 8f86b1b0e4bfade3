//! The mistakes of a new user, and the advice that each gets.

use serde_json::json;
use trialog_tests::broker::{Setup, target};
use trialog_tests::cli::trialog;

#[test]
fn a_usage_error_names_the_right_command() {
    for (line, tip) in [
        ("sim replay --seed 1", "'trialog sim replay 1'"),
        ("sim shrink --json --seed=7", "'trialog sim shrink 7'"),
        ("sim report --seed", "'trialog sim report SEED'"),
        ("sim run 5", "'trialog sim run --seed 5'"),
        ("sim run 5..9", "'trialog sim run --seeds 5..9'"),
        ("topic produce orders", "'trialog produce'"),
        ("--json topic consume", "'trialog consume'"),
        ("--json topc list", "'topic'"),
        ("-b", "unexpected argument '-b'"),
    ] {
        let outcome = trialog(&Vec::from_iter(line.split(' ')));
        assert_eq!(outcome.code, 64, "{line}");
        assert!(outcome.stderr.contains(tip), "{line}: {}", outcome.stderr);
    }
}

#[test]
fn common_flags_may_precede_the_command() {
    let (_home, broker) = Setup::serve_with(target(), &[]);
    let address = broker.bootstrap();
    for line in [
        format!("-b {address} topic create orders"),
        format!("-b{address} --timeout 100s topic describe orders"),
        format!("--json --bootstrap-server={address} topic list"),
    ] {
        let outcome = trialog(&Vec::from_iter(line.split(' ')));
        assert_eq!(outcome.code, 0, "{line}: {}", outcome.stderr);
        assert!(outcome.stdout.contains("orders"), "{line}");
    }
}

#[test]
fn cluster_config_rejects_a_misspelled_name_and_warns_of_an_unknown_one() {
    let (_home, broker) = Setup::serve_with(target(), &[]);
    let cli = broker.cli();
    let before = cli.json("cluster config");
    for (property, advice) in [
        ("min.insync.replica=2", "did you mean min.insync.replicas?"),
        ("retention.ms=1000", "default is log.retention.ms"),
    ] {
        cli.spawn(&format!("cluster config -X segment.plugin=a -X {property}"))
            .fails(64, advice);
    }
    assert_eq!(cli.json("cluster config"), before);

    cli.spawn("cluster config -X my.plugin.level=3")
        .fails(0, "unknown property my.plugin.level");
    let stored = cli.json("cluster config");
    assert_eq!(stored.get("my.plugin.level"), Some(&json!(null)));
    cli.text("cluster config --delete-config my.plugin.level");

    for property in [
        "leader.replication.throttled.rate=1000000",
        "listener.name.other.num.network.threads=3",
    ] {
        let mut process = cli.spawn(&format!("cluster config -X {property}"));
        assert_eq!(process.wait(), 0, "{property}");
        assert!(!process.stderr().contains("unknown"), "{property}");
    }
}
