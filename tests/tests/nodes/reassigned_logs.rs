//! A broker whose replicas were reassigned while it was down reports them in one line.

use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

#[test]
fn a_broker_that_was_drained_while_down_logs_one_line() {
    let mut cluster = Cluster::start(&[]);
    let cli = Cli(cluster.bootstraps()[..2].join(","));
    cli.text("topic create t -p 12 -r 2");
    let count = |cluster: &Cluster, is_stray: bool| {
        let entries = std::fs::read_dir(cluster.data(2)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let logs = names.filter(|name| name.starts_with("t-"));
        logs.filter(|name| name.ends_with("-stray") == is_stray)
            .count()
    };
    until("node 3 has its logs", || count(&cluster, false) == 8);
    cluster.stop(2);
    cli.text("cluster drain 3 --yes");
    cluster.restart(2);

    until("the logs are renamed", || count(&cluster, true) == 8);
    let node = cluster.running(2);
    node.await_log("8 replicas were reassigned");
    let log = node.log();
    assert_eq!(log.matches("-stray directory").count(), 1, "{log}");
    assert!(!log.contains("belongs to no topic"), "{log}");
}
