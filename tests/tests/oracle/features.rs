//! A directory with the default features of Apache Kafka 4 opens after the migration guide's command, and not before.

use std::time::Duration;

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::guide;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_command_in_the_guide_prepares_a_directory_of_kafka_4() {
    let command =
        |bootstrap: &str| guide::line("migration.md", "trialog cluster features", bootstrap);
    let home = tempfile::tempdir().expect("a home");
    let data = home.path().join("data");
    let as_kafka = Setup::new(Kind::Kafka, home.path(), &data).with_default_features();
    let as_trialog = Setup::new(Kind::Trialog, home.path(), &data);
    as_kafka.format();
    let mut kafka = as_kafka.start();
    kafka.client().create_topic("t", 1, &[]).expect("a topic");
    kafka.client().touch("t", 1).expect("a record");
    kafka.stop();

    let error = as_trialog.try_start(TIMEOUT).err().expect("a refusal");
    for level in command("HOST:PORT").split(" --feature ").skip(1) {
        assert!(error.contains(level), "{level}: {error}");
    }

    let mut kafka = as_kafka.start();
    guide::execute(&command(&kafka.bootstrap()));
    kafka.stop();
    let trialog = as_trialog.start();
    assert_eq!(trialog.client().read_all("t", 0).expect("records").len(), 1);
}
