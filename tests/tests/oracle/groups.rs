//! Groups move between Trialog and Apache Kafka: each resumes from the other's commits, and Kafka's tool reads the records of both.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{Broker, Kind, Setup, java, run};

const TIMEOUT: Duration = Duration::from_secs(120);

fn produce(broker: &Broker, lines: usize) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text: String = (0..lines).map(|n| format!("{n}\n")).collect();
    std::fs::write(file.path(), text).expect("write it");
    let mut command = Command::new("kcat");
    command.args(["-b", &broker.bootstrap(), "-P", "-t", "t", "-l"]);
    run(command.arg(file.path()), TIMEOUT);
}

/// Has a member of the group read so many records; it commits them.
fn read(broker: &Broker, protocol: &str, count: usize) -> usize {
    let count = count.to_string();
    let mut command = match protocol {
        "classic" => Command::new("kcat"),
        _ => java("org.apache.kafka.tools.consumer.ConsoleConsumer"),
    };
    match protocol {
        "classic" => command
            .args(["-b", &broker.bootstrap(), "-c", &count, "-q"])
            .args(["-X", "auto.offset.reset=earliest", "-G", protocol, "t"]),
        _ => command
            .args(["--bootstrap-server", &broker.bootstrap(), "--topic", "t"])
            .args(["--group", protocol, "--from-beginning"])
            .args(["--command-property", "group.protocol=consumer"])
            .args(["--max-messages", &count]),
    };
    let out = run(&mut command, TIMEOUT);
    out.lines()
        .map(|line| line.parse::<usize>().expect("a number"))
        .sum()
}

/// The output of Apache Kafka's dump tool for every log of `__consumer_offsets`.
fn dump(data: &Path) -> String {
    let entries = std::fs::read_dir(data).expect("the data directory");
    let logs = entries.map(|entry| entry.expect("an entry").path());
    let logs = logs.filter(|path| path.to_string_lossy().contains("/__consumer_offsets-"));
    let segments = logs.flat_map(|log| std::fs::read_dir(log).expect("a log"));
    let segments = segments.map(|entry| entry.expect("an entry").path());
    let segments = segments.filter(|path| path.extension().is_some_and(|e| e == "log"));
    let files: Vec<String> = segments.map(|path| path.display().to_string()).collect();
    let mut command = java("org.apache.kafka.tools.DumpLogSegments");
    run(
        command.args(["--offsets-decoder", "--files", &files.join(",")]),
        TIMEOUT,
    )
}

#[test]
#[ignore = "needs kafka, kcat"]
fn groups_resume_on_the_other_broker() {
    let home = tempfile::tempdir().expect("a home");
    let data = home.path().join("data");
    let setup =
        |kind| Setup::new(kind, home.path(), &data).with("offsets.topic.num.partitions", "3");
    setup(Kind::Kafka).format();
    let protocols = ["classic", "consumer"];
    for (round, kind) in [Kind::Kafka, Kind::Trialog, Kind::Kafka]
        .into_iter()
        .enumerate()
    {
        let mut broker = setup(kind).start();
        if round == 0 {
            broker.client().create_topic("t", 1, &[]).expect("a topic");
        }
        produce(&broker, 100);
        for protocol in protocols {
            // Each round leaves forty to the next, which reads them first.
            let expected = match round {
                0 => (0..60).sum::<usize>(),
                _ => (60..100).chain(0..60).sum(),
            };
            let count = if round == 0 { 60 } else { 100 };
            assert_eq!(
                read(&broker, protocol, count),
                expected,
                "{kind:?}, {protocol}"
            );
        }
        broker.stop();
    }
    let dumped = dump(&data);
    for protocol in protocols {
        assert!(
            dumped.contains(&format!("\"group\":\"{protocol}\"")),
            "{dumped}"
        );
    }
    assert!(!dumped.contains("Failed to decode"), "{dumped}");
}
