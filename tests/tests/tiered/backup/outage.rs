//! The commands retry while S3 fails, and their metrics show that they are behind.

use std::thread;
use std::time::Duration;

use trialog_tests::wait::until;

use super::harness::{Backup, Metrics, Service, Topics, now_ms, result, start_node};
use crate::tiered::s3::mock::{Mock, Operation, Response};

const AGES: [&str; 2] = [
    "trialog_backup_age_seconds",
    "trialog_backup_group_offsets_age_seconds",
];

#[test]
fn a_backup_ages_during_an_outage_and_catches_up() {
    let mock = Mock::http();
    // The point is stored although its request fails. The retry must not suspect a second writer.
    mock.add_rival("points/000000000001");
    let node = start_node();
    let backup = Backup::s3(&mock.endpoint());
    node.create_numbered("t", 2);
    let mut service = Service::start(&backup, &node.bootstrap(), "--interval 500ms");
    let metrics = &service.metrics;
    service.await_point();

    mock.inject(|request| Some(Response::error(request, 503, "ServiceUnavailable")));
    let failed_ms = now_ms();
    node.append("t", 2..5);
    service.await_warning("of the backup: ");
    for age in AGES {
        let outage_seconds = seconds_since(failed_ms).floor();
        assert!(metrics.value(age).expect(age) >= outage_seconds, "{age}");
    }

    let recovered_ms = now_ms();
    mock.recover();
    let point = service.await_group_offsets();
    until("the metrics have the point", || {
        metrics.value("trialog_backup_point") >= Some(point as f64)
    });
    for age in AGES {
        assert!(
            metrics.value(age).expect(age) <= seconds_since(recovered_ms).ceil(),
            "{age}"
        );
    }
    let bytes = node
        .client()
        .fetch("t", 0, 0)
        .expect("a response")
        .records
        .expect("batches")
        .len();
    metrics.await_value("trialog_backup_bytes_total", bytes as f64);
    metrics.await_value("trialog_backup_lag_offsets{topic=\"t\"}", 0.0);
    metrics.await_value("trialog_backup_stopped_topics", 0.0);
    service.process.stop();

    backup.restore(&node, "--topic t --as restored");
    node.assert_numbered("restored", 0..5);
}

#[test]
fn a_restore_and_a_verification_retry_their_reads_and_write_only_a_hold() {
    let mock = Mock::http();
    let node = start_node();
    let backup = Backup::s3(&mock.endpoint());
    node.create_numbered("t", 3);
    backup.run_once(&node);
    node.cli().text("topic delete t");
    let writes = || {
        [Operation::Put, Operation::CreateUpload, Operation::Delete].map(|operation| {
            mock.requests(operation)
                .iter()
                .filter(|request| !request.path.contains("/holds/"))
                .count()
        })
    };
    let data_reads = || {
        mock.requests(Operation::Get)
            .iter()
            .filter(|request| request.path.contains("/data/"))
            .count()
    };
    let writes_before = writes();

    for (name, command) in [
        ("verify", "backup verify".to_owned()),
        ("restore", format!("restore -b {}", node.bootstrap())),
    ] {
        mock.inject(|request| {
            request
                .path
                .contains("/data/")
                .then(|| Response::error(request, 500, "InternalError"))
        });
        let reads_before = data_reads();
        let metrics = Metrics::on_free_port();
        let process = backup.spawn(&format!("{command} {}", metrics.flag()));
        until("the read is retried", || data_reads() > reads_before + 1);
        metrics.await_value(&format!("trialog_{name}_lag_offsets{{topic=\"t\"}}"), 3.0);
        mock.recover();
        assert_eq!(result(process, 0)["point"], 1);
    }
    node.assert_numbered("t", 0..3);
    assert_eq!(writes(), writes_before);

    mock.inject(|request| {
        let is_write = matches!(request.operation, Operation::Put | Operation::Delete);
        is_write.then(|| Response::error(request, 403, "AccessDenied"))
    });
    let mut read_only = backup.spawn_restore(&node, "--topic t --as unheld");
    assert_eq!(read_only.wait(), 0);
    assert!(read_only.stderr().contains("Without that hold"));
    node.assert_numbered("unheld", 0..3);
}

#[test]
fn a_listing_ends_although_every_other_page_is_throttled() {
    let (mock, node) = (Mock::http(), start_node());
    let backup = Backup::s3(&mock.endpoint());
    node.create_numbered("t", 1);
    // The mock has three names on a page.
    for _ in 0..4 {
        backup.run_once(&node);
    }
    let mut is_throttled = false;
    mock.inject(move |request| {
        is_throttled ^= request.operation == Operation::List;
        (is_throttled && request.operation == Operation::List)
            .then(|| Response::error(request, 503, "SlowDown"))
    });
    assert_eq!(backup.json("backup verify")["point"], 4);
}

#[test]
fn a_restore_has_its_hold_after_a_slow_failure() {
    let (mock, node) = (Mock::http(), start_node());
    let backup = Backup::s3(&mock.endpoint());
    node.create_numbered("t", 3);
    backup.run_once(&node);
    let mut failure = Some(Duration::from_millis(400));
    mock.inject(move |request| {
        thread::sleep(failure.take_if(|_| request.operation == Operation::Put)?);
        Some(Response::error(request, 503, "SlowDown"))
    });
    let mut restore = backup.spawn_restore(&node, "--topic t --as restored");
    assert_eq!(restore.wait(), 0);
    assert!(!restore.stderr().contains("Without that hold"));
    for (operation, count) in [(Operation::Put, 2), (Operation::Delete, 1)] {
        let mut requests = mock.requests(operation);
        requests.retain(|request| request.path.contains("/holds/"));
        assert_eq!(requests.len(), count, "{operation:?}");
    }
}

fn seconds_since(time_ms: i64) -> f64 {
    (now_ms() - time_ms) as f64 / 1000.0
}
