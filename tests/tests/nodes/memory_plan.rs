//! How a real node sizes its memory budgets, and reports them.

use std::process::Command;

use trialog_base::config::memory::Budget;
use trialog_extension::Report;
use trialog_extension::report::memory::MemoryReport;
use trialog_net::machine;
use trialog_tests::broker::{Kind, Setup, binary};
use trialog_tests::cli::start_dev;
use trialog_tests::metrics::start_monitored_node;
use trialog_tests::transactional::call;

#[test]
fn the_detected_memory_sizes_every_budget_and_is_not_listed() {
    let node = start_monitored_node();
    let mut request = MemoryReport::request(1);
    request.resources[0].configuration_keys = None;
    let response = call(&mut node.client(), 4, &request);
    let configs = &response.results[0].configs;
    assert!(configs.len() > 100);
    assert!(
        !configs
            .iter()
            .any(|config| config.name.starts_with("trialog.memory"))
    );

    let memory = machine::memory_bytes().unwrap();
    let page = node.scrape();
    assert!(page.contains(&format!("\ntrialog_memory_bytes {memory}\n")));
    for budget in Budget::ALL {
        let (name, bytes) = (budget.name(), budget.default_bytes(memory));
        let line = format!("trialog_memory_budget_limit_bytes{{budget=\"{name}\"}} {bytes}\n");
        assert!(page.contains(&line), "no {line}");
    }
}

/// The node sees what a container of an ECS task does: only its own cgroup, which has no limit.
#[test]
#[ignore = "needs namespaces"]
fn the_limit_of_a_hidden_parent_cgroup_applies() {
    const CONTAINER: &str = r#"
        mount -t tmpfs tmpfs /sys/fs/cgroup
        mkdir /sys/fs/cgroup/memory
        echo 9223372036854771712 >/sys/fs/cgroup/memory/memory.limit_in_bytes
        echo hierarchical_memory_limit 805306368 >/sys/fs/cgroup/memory/memory.stat
        echo 4:memory:/task >/sys/fs/cgroup/membership
        mount --bind /sys/fs/cgroup/membership /proc/$$/cgroup
        exec "$0" dev --port 0"#;
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-ec", CONTAINER]).arg(binary());
    let (mut node, _) = start_dev(command.env("TRIALOG_LOG", "info"));
    let log = node.stderr();
    assert!(log.contains("Memory: 768 MiB, from the machine or cgroup"));
    node.stop();
}

#[test]
fn the_start_warns_of_memory_that_the_node_does_not_have() {
    let properties = [
        ("trialog.memory.bytes", "1000000000000000"),
        ("queued.max.request.bytes", "2000000000000000"),
    ];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    for text in [
        "Budgets in MiB: cache 160, ",
        "but the machine or cgroup allows only",
        "(in MiB): requests ",
    ] {
        broker.await_log(text);
    }
}

#[test]
fn our_own_properties_take_units_and_are_stored_without_them() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[("trialog.memory.bytes", "1GiB")]);
    broker.await_log("Memory: 1024 MiB");
    let stored = broker
        .cli()
        .text("cluster config -X trialog.balance.rate=40MB -X trialog.balance.delay.ms=5m");
    assert!(
        stored.contains(" 40000000") && stored.contains(" 300000"),
        "{stored}"
    );
}
