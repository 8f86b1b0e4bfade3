//! Each principal gets the same results as from Apache Kafka with its StandardAuthorizer.

use trialog_tests::authorization::{FULL, NONE, differences, principals, run};
use trialog_tests::broker::{Kind, target};

#[test]
#[ignore = "needs kafka"]
fn every_api_is_authorized_as_by_apache_kafka() {
    let [kafka, ours] =
        [Kind::Kafka, target()].map(|kind| run(kind, &principals(), &[NONE, FULL, "read-write"]));
    // For a look at what the cases show.
    if let Some(path) = std::env::var_os("TRIALOG_OUTCOMES") {
        let lines = kafka.iter().map(|outcome| format!("{outcome:?}\n"));
        std::fs::write(path, String::from_iter(lines)).expect("a writable file");
    }
    let found = differences(&kafka, &ours);
    println!("{} requests compared", ours.len());
    assert!(found.is_empty(), "{}", found.join("\n"));
}
