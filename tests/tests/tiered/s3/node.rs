//! A single node that uses the mock, and a tiered topic with one closed segment.

use std::path::PathBuf;

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::wait::until;

use super::mock::Mock;

/// A part of every credential.
pub const SECRET: &str = "confidential";
/// Segment sizes.
pub const ONE_PUT: usize = 1 << 20;
pub const TWO_PARTS: usize = 7 << 20;

/// A formatted node on a system without CA certificates. With its static credentials and its
/// endpoint, it contacts nothing but the mock.
pub fn setup(mock: &Mock) -> Setup {
    let setup = with_store(Setup::temporary(Kind::Trialog), mock);
    setup.format();
    setup
}

/// Adds the properties and variables of [`setup`].
pub fn with_store(setup: Setup, mock: &Mock) -> Setup {
    let missing = setup.data().join("missing").display().to_string();
    setup
        .with("remote.log.storage.system.enable", "true")
        .with("remote.log.manager.task.interval.ms", "50")
        .with("remote.log.manager.task.retry.backoff.ms", "20")
        .with("remote.log.manager.task.retry.backoff.max.ms", "50")
        .with("log.retention.check.interval.ms", "50")
        .with("log.initial.task.delay.ms", "0")
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
        .with("trialog.remote.url", "s3://bucket/prefix")
        .with("trialog.remote.part.bytes", "5242880")
        .with_variable("AWS_ACCESS_KEY_ID", &format!("{SECRET}-id"))
        .with_variable("AWS_SECRET_ACCESS_KEY", &format!("{SECRET}-key"))
        .with_variable("AWS_SESSION_TOKEN", &format!("{SECRET}-token"))
        .with_variable("AWS_ENDPOINT_URL", &mock.endpoint())
        .with_variable("AWS_ENDPOINT_URL_S3", &mock.endpoint())
        .with_variable("AWS_ALLOW_HTTP", "true")
        .with_variable("AWS_CA_BUNDLE", "")
        .with_variable("SSL_CERT_FILE", &missing)
        .with_variable("SSL_CERT_DIR", &missing)
        .with_variable("NO_PROXY", "127.0.0.1,localhost")
}

/// A topic with one closed segment, on a node that uses the mock.
pub struct TieredTopic {
    pub broker: Broker,
    pub cli: Cli,
    topic: &'static str,
    segment: PathBuf,
    lines: String,
}

impl TieredTopic {
    pub fn start(setup: &Setup, topic: &'static str, segment_bytes: usize) -> TieredTopic {
        let broker = setup.start();
        let cli = broker.cli();
        cli.text(&format!("topic create {topic} -p 1 -X remote.storage.enable=true -X local.retention.bytes=1 -X segment.bytes={segment_bytes}"));
        let lines: String = (0..segment_bytes / 9500)
            .map(|offset| format!("{offset:010}").repeat(1000) + "\n")
            .collect();
        cli.pipe(&format!("produce {topic}"), &lines);
        let segment = setup.data().join(format!("{topic}-0/{:020}.log", 0));
        TieredTopic {
            broker,
            cli,
            topic,
            segment,
            lines,
        }
    }

    pub fn has_local_segment(&self) -> bool {
        self.segment.exists()
    }

    /// Waits until the segment is only in the store, and reads all records.
    pub fn check_tiered(&self) {
        until("the segment has left the disk", || {
            !self.has_local_segment()
        });
        let read = self
            .cli
            .text(&format!("consume {} -e -o start", self.topic));
        assert!(read == self.lines, "read {} bytes", read.len());
    }

    /// Also checks that the log has no secret.
    pub fn log(&self) -> String {
        let log = self.broker.log();
        assert!(!log.contains(SECRET), "{log}");
        log
    }

    pub fn await_log(&self, text: &str) {
        self.broker.await_log(text);
        self.log();
    }
}
