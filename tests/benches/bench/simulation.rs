//! The speed of the simulator, with its default faults and all checkers.

use std::process::Command;

use serde_json::Value;
use trialog_tests::broker::binary;

use crate::Line;

pub fn measure() -> Vec<Line> {
    ["1", "3"].into_iter().flat_map(measure_nodes).collect()
}

fn measure_nodes(nodes: &str) -> [Line; 2] {
    let before = children_cpu_seconds();
    let output = Command::new(binary())
        .args(["sim", "run", "--seeds", "1..24", "--jobs", "1", "--json"])
        .args(["--nodes", nodes])
        .output()
        .expect("trialog starts");
    let cpu_seconds = children_cpu_seconds() - before;
    assert!(output.status.success(), "a seed failed: {output:?}");
    let runs: Vec<Value> = serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter()
        .map(|run| run.expect("a JSON object for each seed"))
        .collect();
    let rate = |field: &str| {
        let values = runs.iter().filter_map(|run| run[field].as_f64());
        values.sum::<f64>() / cpu_seconds
    };
    let name = |figure: &str| format!("simulation, --nodes {nodes}: {figure}");
    [
        Line::new(
            name("simulated time"),
            "s/CPU s",
            rate("simulated_ms") / 1000.0,
        ),
        Line::new(name("events"), "1/CPU s", rate("events")),
    ]
}

/// User and system time of the child processes that have exited.
fn children_cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("procfs is mounted");
    let (_, fields) = stat.rsplit_once(") ").expect("a command name");
    let ticks = fields.split(' ').skip(13).take(2);
    let ticks: f64 = ticks
        .map(|n| n.parse::<f64>().expect("cutime and cstime"))
        .sum();
    ticks / rustix::param::clock_ticks_per_second() as f64
}
