//! `trialog consume` beside open and aborted transactions.

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

const OK: ErrorCode = ErrorCode::NONE;

#[test]
fn consume_prints_only_committed_records_and_names_the_transaction_that_stops_it() {
    let properties = [
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    let cli = broker.cli();
    cli.text("topic create t");
    let begin = |value: &str| {
        let mut producer = Transactional::connect(&broker.bootstrap(), value, "t");
        assert_eq!(producer.init(5, false), OK);
        assert_eq!(producer.produce(12, 0, 0, value), OK);
        producer
    };
    for (value, is_committed) in [("aborted", false), ("committed", true)] {
        let mut producer = begin(value);
        assert_eq!(producer.end(5, is_committed), OK);
        producer.describe();
    }
    let mut open = begin("open");
    cli.pipe("produce t", "plain\n");

    let mut plain = cli.spawn("consume t --exit");
    assert_eq!((plain.wait(), plain.stdout().as_str()), (0, "committed\n"));
    assert!(
        plain.stderr().contains("t-0 at offset 4"),
        "{}",
        plain.stderr()
    );

    cli.text("group reset s --share --topic t --to start");
    let properties = cli.json("group config s");
    let mut shared = cli.spawn("consume t --share s --count 2");
    until("it waits", || {
        shared.stderr().contains("open transaction in t-0")
    });
    assert_eq!(open.end(5, false), OK);
    assert_eq!(
        (shared.wait(), shared.stdout().as_str()),
        (0, "committed\nplain\n")
    );
    assert!(
        !shared.stderr().contains("delivered again"),
        "{}",
        shared.stderr()
    );
    assert_eq!(cli.json("group config s"), properties);

    let mut plain = cli.spawn("consume t --exit");
    assert_eq!((plain.wait(), plain.stderr().as_str()), (0, ""));
}
