//! The commands of `trialog` beside Apache Kafka's tools, both against one Trialog node. Each time
//! includes the start of the process.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use trialog_tests::broker::{Kind, Setup, binary, kafka_jars};

use crate::Line;
use crate::generator::quantile;

const RUNS: usize = 3;
/// The partitions of the topic, and the lines of the input.
const SIZES: [(i32, usize); 2] = [(4, 1_000), (2_000, 1_000_000)];
const LINE_BYTES: usize = 100;

pub fn measure() -> Vec<Line> {
    let lines = SIZES.map(|(partitions, records)| measure_size(partitions, records));
    lines.into_iter().flatten().collect()
}

fn measure_size(partitions: i32, records: usize) -> [Line; 4] {
    let node = Setup::temporary(Kind::Trialog).format_and_start();
    let created = node.client().create_topic("t", partitions, &[]);
    created.expect("a topic");
    let input = node.home().join("input");
    let lines = (0..records).map(|index| format!("{index:0LINE_BYTES$}\n"));
    std::fs::write(&input, String::from_iter(lines)).expect("a writable file");
    let compare = |name: &str, ours: &str, theirs: &str| {
        let mut trialog = Command::new(binary());
        trialog.args(ours.split(' '));
        trialog.args(["-b", &node.bootstrap()]);
        let mut tool = Command::new("java");
        tool.args(["-Xmx512m", "-cp"]).arg(kafka_jars().join("*"));
        tool.args(format!("org.apache.kafka.tools.{theirs}").split(' '));
        tool.args(["--bootstrap-server", &node.bootstrap()]);
        let runs = [(); RUNS].map(|()| [&mut trialog, &mut tool].map(|it| seconds(it, &input)));
        let [ours, theirs] = [0, 1].map(|side| quantile(&runs.map(|run| run[side]), 0.5));
        Line::beside(
            format!("{name}, {partitions} partitions"),
            "s",
            ours,
            theirs,
        )
    };
    let produce = compare(
        &format!("produce {records} lines"),
        "produce t",
        "ConsoleProducer --topic t",
    );
    let consume = compare(
        &format!("consume {records} lines"),
        &format!("consume t --count {records}"),
        &format!("consumer.ConsoleConsumer --topic t --from-beginning --max-messages {records}"),
    );
    node.cli().text("group reset readers --topic t --to start");
    let topic = compare(
        "describe a topic",
        "topic describe t",
        "TopicCommand --describe --topic t",
    );
    let group = compare(
        "describe a group",
        "group describe readers",
        "consumer.group.ConsumerGroupCommand --describe --group readers",
    );
    [produce, consume, topic, group]
}

fn seconds(command: &mut Command, input: &Path) -> f64 {
    command.stdin(File::open(input).expect("the input"));
    let started = Instant::now();
    let output = command.stdout(Stdio::null()).output().expect("it starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    started.elapsed().as_secs_f64()
}
