//! Makes the fixtures of tests/golden: data directories as Apache Kafka 4.4.0 leaves them, after a clean stop and after kill -9.
//!
//! `cargo run -p trialog-tests --example make_golden`. `trialog_tests::fill` defines their contents; the text beside each archive is the data
//! that the broker served. With the arguments `VERSION BINARY`, that release of Trialog writes the directories instead.

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::{fill, golden};

fn main() {
    let release = std::env::args().nth(1).zip(std::env::args().nth(2));
    for ending in golden::FIXTURES {
        let home = tempfile::tempdir().expect("a home");
        let data = home.path().join("data");
        let setup = Setup::new(Kind::Kafka, home.path(), &data)
            .with("log.index.size.max.bytes", "65536")
            .with("log.segment.bytes", "1048576")
            .with("log.initial.task.delay.ms", "600000");
        let (fixture, setup) = &match &release {
            Some((version, binary)) => (
                format!("{version}-{ending}"),
                setup.with_binary(binary.as_ref()),
            ),
            None => (ending.to_string(), setup),
        };
        setup.format();
        let mut broker = setup.start();
        fill::fill(&broker);
        if golden::has_group(fixture) {
            broker
                .cli()
                .text("consume librdkafka --group golden --exit --json");
        }
        if *ending == "clean" {
            let text = golden::content(&mut broker.client()).expect("the content");
            broker.stop();
            golden::pack(&data, fixture);
            std::fs::write(golden::expected(fixture), text).expect("write the content");
        } else {
            broker.kill();
            golden::pack(&data, fixture);
            let again = setup.start();
            let text = golden::content(&mut again.client()).expect("the content");
            std::fs::write(golden::expected(fixture), text).expect("write the content");
        }
        println!(
            "{fixture}: {} bytes",
            std::fs::metadata(golden::archive(fixture))
                .expect("the archive")
                .len()
        );
    }
}
