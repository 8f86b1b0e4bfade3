//! Tools that are built on franz-go enable features by the release that it guesses.

use trialog_tests::broker::{Kind, Setup};

use super::programs::Readers;

#[test]
#[ignore = "needs go"]
fn franz_go_takes_a_broker_for_kafka_4_4() {
    let node = Setup::temporary(Kind::Trialog).format_and_start();
    assert_eq!(Readers::build().guess_release(&node.bootstrap()), "v4.4");
}
