//! Tiered storage with wrong `AWS_*` settings, and with an S3 server that misbehaves.

pub mod mock;
mod node;

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cluster::Cluster;
use trialog_tests::tls::fixture;
use trialog_tests::wait::{TIMEOUT, until};

use crate::nodes::lost_network::in_private_network;
use mock::{Mock, Operation, Response};
use node::{ONE_PUT, SECRET, TWO_PARTS, TieredTopic, setup, with_store};

fn assert_rejected(setup: &Setup, setting: &str) {
    let Err(log) = setup.try_start(TIMEOUT) else {
        panic!("the node started with a wrong {setting}");
    };
    assert!(
        log.contains("exit status: 78") && !log.contains(SECRET),
        "{log}"
    );
    let message = log.lines().last().expect("a message");
    assert!(message.contains(setting), "{setting}: {message}");
}

#[test]
fn a_redirected_put_is_not_stored() {
    let mock = Mock::http();
    let redirect = |status| {
        mock.inject(move |request| {
            if request.path == "/login" {
                return Some(Response::new(200, "Please log in"));
            }
            (request.operation == Operation::Put && request.path.ends_with(".log"))
                .then(|| Response::new(status, "").with_header("Location", "/login"))
        });
    };
    redirect(303);
    let setup = setup(&mock);
    let topic = TieredTopic::start(&setup, "t", ONE_PUT);
    for status in [303, 301, 302, 307, 308] {
        redirect(status);
        topic.await_log(&format!("status {status}. Redirects are not followed"));
    }
    until("status fails", || topic.cli.status(&[]).code == 1);
    assert!(topic.has_local_segment());
    let requests = [Operation::Get, Operation::Put]
        .map(|operation| mock.requests(operation))
        .concat();
    assert!(requests.iter().all(|request| request.path != "/login"));
    mock.recover();
    topic.check_tiered();
}

#[test]
fn a_wrong_setting_is_named_at_the_start() {
    let mock = Mock::http();
    let setup = setup(&mock);
    let two_lines = format!("{SECRET}\n{SECRET}");
    let high_port = format!("http://{SECRET}@{}:90000", mock.address.ip());
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", two_lines.as_str()),
        ("AWS_SECRET_ACCESS_KEY", &two_lines),
        ("AWS_SESSION_TOKEN", &two_lines),
        ("AWS_REGION", "eu west"),
        ("AWS_ENDPOINT_URL", &high_port),
        ("AWS_ENDPOINT_URL", &mock.address.to_string()),
        ("AWS_ENDPOINT_URL_S3", &(mock.endpoint() + "/a b")),
        ("AWS_ENDPOINT_URL_S3", &(mock.endpoint() + "/#a")),
        ("AWS_ENDPOINT_URL_STS", &high_port),
        ("AWS_PROXY_URL", &high_port),
        ("AWS_ALLOW_HTTP", "false"),
        ("AWS_CONNECT_TIMEOUT", "soon"),
        ("AWS_UNSIGNED_PAYLOAD", SECRET),
        ("AWS_SERVER_SIDE_ENCRYPTION", SECRET),
        ("AWS_CA_BUNDLE", &fixture("missing.pem")),
        ("AWS_CA_BUNDLE", &fixture("ca.jks")),
    ] {
        assert_rejected(&setup.clone().with_variable(name, value), name);
    }
    for url in ["s3://my bucket/prefix", "s3://a#b", "s3://../prefix"] {
        let property = "trialog.remote.url";
        assert_rejected(&setup.clone().with(property, url), property);
    }
}

#[test]
fn settings_are_trimmed_and_applied() {
    let mock = Mock::http();
    let setup = setup(&mock);
    let endpoint = mock.endpoint().replace("127.0.0.1", "localhost");
    let setup = setup
        .with("trialog.remote.url", "s3://bucket/a prefix")
        .with_variable("AWS_ACCESS_KEY_ID", "id\n")
        .with_variable("AWS_REGION", " north\r\n")
        .with_variable("AWS_USER_AGENT", "agent ")
        .with_variable("AWS_ENDPOINT_URL_S3", &(endpoint + "\n"));
    TieredTopic::start(&setup, "t", ONE_PUT).check_tiered();
    let headers = &mock.requests(Operation::Put)[0].headers;
    assert!(headers["authorization"].contains("Credential=id/"));
    assert!(headers["authorization"].contains("/north/"));
    assert_eq!(headers["user-agent"], "agent");
}

#[test]
fn an_unusable_upload_id_fails_only_its_upload() {
    let mock = Mock::http();
    // No URL can hold this id.
    let mut id = Some(format!("<UploadId>{}</UploadId>", SECRET.repeat(6000)));
    mock.inject(move |request| {
        let id = id.take_if(|_| request.operation == Operation::CreateUpload)?;
        Some(Response::result("InitiateMultipartUpload", &id))
    });
    let setup = setup(&mock);
    let mut topic = TieredTopic::start(&setup, "t", TWO_PARTS);
    topic.await_log("object_request_failed");
    topic
        .cli
        .text("topic create other -p 1 -X remote.storage.enable=true -X segment.ms=1");
    until("another topic is uploaded", || {
        topic.cli.pipe("produce other", "a\n");
        let puts = mock.requests(Operation::Put);
        puts.iter().any(|put| put.path.contains("/other-"))
    });
    assert!(topic.broker.stop().0.success());
}

#[test]
fn a_topic_may_be_named_like_an_error() {
    let mock = Mock::http();
    let setup = setup(&mock);
    let topic = TieredTopic::start(&setup, "InternalErrors.SlowDown", TWO_PARTS);
    topic.check_tiered();
    assert_eq!(mock.requests(Operation::CompleteUpload).len(), 1);
    assert!(!topic.log().contains("object_request_failed"));
}

#[test]
fn a_failed_completion_is_retried_without_its_parts() {
    let mock = Mock::http();
    let errors = [
        (503, "SlowDown"),
        (200, "InternalError"),
        (200, "InvalidPart"),
    ];
    let mut remaining = errors.into_iter();
    mock.inject(move |request| {
        let (status, code) =
            (request.operation == Operation::CompleteUpload).then(|| remaining.next())??;
        Some(Response::error(request, status, code))
    });
    let setup = setup(&mock);
    let topic = TieredTopic::start(&setup, "t", TWO_PARTS);
    topic.check_tiered();
    for (status, code) in errors {
        topic.await_log(&format!("status {status} and error code {code}"));
    }
    assert_eq!(mock.requests(Operation::CompleteUpload).len(), 4);
    assert_eq!(mock.requests(Operation::PutPart).len(), 2);
}

#[test]
fn retries_back_off_and_are_logged_once() {
    let mock = Mock::http();
    let mut failures = 0..4;
    mock.inject(move |request| {
        (request.path.ends_with(".log") && failures.next().is_some())
            .then(|| Response::error(request, 503, "SlowDown"))
    });
    let setup = setup(&mock);
    let setup = setup
        .with("remote.log.manager.task.retry.backoff.ms", "100")
        .with("remote.log.manager.task.retry.backoff.max.ms", "800")
        .with("remote.log.manager.task.retry.jitter", "0");
    let topic = TieredTopic::start(&setup, "t", ONE_PUT);
    topic.check_tiered();
    let mut puts = mock.requests(Operation::Put);
    puts.retain(|request| request.path.ends_with(".log"));
    assert_eq!(puts.len(), 5);
    for (pair, backoff_ms) in puts.windows(2).zip([100, 200, 400, 800]) {
        let pause = pair[1].received_at - pair[0].received_at;
        // The node reads its clock once for a batch of inputs.
        assert!(
            pause >= Duration::from_millis(backoff_ms * 9 / 10),
            "{pause:?} instead of {backoff_ms} ms"
        );
    }
    assert_eq!(topic.log().matches("error code SlowDown").count(), 1);
}

#[test]
fn the_log_has_the_status_and_the_error_code() {
    let mock = Mock::http();
    mock.inject(|request| {
        let response = Response::error(request, 301, "PermanentRedirect");
        Some(response.with_header("x-amz-bucket-region", "eu-west-1"))
    });
    let setup = setup(&mock);
    let topic = TieredTopic::start(&setup, "t", ONE_PUT);
    topic.await_log("The bucket's region is eu-west-1");
    for (status, code) in [
        (400, "ExpiredToken"),
        (403, "SignatureDoesNotMatch"),
        (404, "NoSuchBucket"),
    ] {
        mock.inject(move |request| Some(Response::error(request, status, code)));
        topic.await_log(&format!("status {status} and error code {code}"));
    }
    mock.inject(|_| Some(Response::new(404, "A gateway's page")));
    topic.await_log("responded with status 404.");
    mock.recover();
    topic.check_tiered();
    assert!(!topic.log().contains("NoSuchKey"));
}

#[test]
fn an_empty_copy_is_no_outage_and_is_uploaded_again() {
    let mock = Mock::http();
    let mut uploads = 0;
    mock.inject(move |request| {
        let is_log = request.path.ends_with(".log");
        uploads += u32::from(is_log && request.operation == Operation::Put);
        (is_log && request.operation == Operation::Get && uploads == 1)
            .then(|| Response::error(request, 416, "InvalidRange"))
    });
    let setup = setup(&mock);
    let topic = TieredTopic::start(&setup, "t", ONE_PUT);
    topic.check_tiered();
    assert!(!topic.log().contains("object_request_failed"));
}

#[test]
fn https_needs_a_trusted_authority() {
    let mock = Mock::https();
    let setup = setup(&mock);
    let setup = setup.with_variable("AWS_ALLOW_HTTP", "false");
    assert_rejected(&setup, "AWS_CA_BUNDLE");
    let trusting = |file| setup.clone().with_variable("AWS_CA_BUNDLE", &fixture(file));
    let mut topic = TieredTopic::start(&trusting("foreign.pem"), "t", ONE_PUT);
    topic.await_log("invalid peer certificate: UnknownIssuer");
    topic.broker.stop();
    topic.broker = trusting("ca.pem").start();
    topic.check_tiered();
}

#[test]
fn one_write_a_second_for_each_name_is_healthy() {
    let mock = Mock::http();
    let mut written = BTreeMap::new();
    mock.inject(move |request| {
        (request.operation == Operation::Put).then_some(())?;
        let last = written.get(&request.path);
        if last.is_some_and(|at| request.received_at - *at < Duration::from_secs(1)) {
            return Some(Response::error(request, 429, "SlowDown"));
        }
        written.insert(request.path.clone(), request.received_at);
        None
    });
    mock.add_rival(".owner");
    let properties = [("trialog.remote.request.timeout.ms", "3600")];
    let cluster = Cluster::start_with(Kind::Trialog, &properties, |setup| with_store(setup, &mock));
    let cli = cluster.cli();
    cli.text("topic create t -p 3 -r 3 -X remote.storage.enable=true -X segment.ms=1");
    // Uploads make the brokers write the object again.
    let status_after_write = || {
        let writes = || {
            let puts = mock.requests(Operation::Put);
            puts.iter()
                .filter(|put| put.path.ends_with(".owner"))
                .count()
        };
        let before = writes();
        until("a broker writes the owner", || {
            cli.pipe("produce t", "a\n");
            std::thread::sleep(Duration::from_millis(200));
            writes() > before
        });
        cli.status(&[]).code
    };
    until("the cluster stays healthy", || {
        (0..2).all(|_| status_after_write() == 0)
    });

    mock.inject(|request| {
        (request.operation == Operation::Put && request.path.ends_with(".owner"))
            .then(|| Response::error(request, 429, "SlowDown"))
    });
    until("status reports that no write succeeds", || {
        status_after_write() == 1
    });
}

#[test]
fn a_bucket_with_object_lock_gets_checksums() {
    const DEMAND: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required</Message></Error>";
    // The lock applies from the first request of this kind on.
    for first in [Operation::Put, Operation::PutPart] {
        let mock = Mock::http();
        let (mut is_locked, mut has_algorithm) = (false, false);
        mock.inject(move |request| {
            is_locked |= request.operation == first;
            let has_checksum = request.headers.contains_key("x-amz-checksum-sha256");
            match request.operation {
                Operation::CreateUpload => {
                    has_algorithm = request.headers.contains_key("x-amz-checksum-algorithm");
                    None
                }
                Operation::PutPart if has_checksum != has_algorithm => {
                    Some(Response::error(request, 400, "InvalidRequest"))
                }
                Operation::Put | Operation::PutPart if is_locked && !has_checksum => {
                    Some(Response::new(400, DEMAND))
                }
                _ => None,
            }
        });
        let setup = setup(&mock);
        let topic = TieredTopic::start(&setup, "t", TWO_PARTS);
        topic.check_tiered();
        assert_eq!(
            topic.log().contains("object_request_failed"),
            first == Operation::PutPart
        );
    }
}

/// A mistake would request the fixed address of a container's credentials, so the network is private.
#[test]
#[ignore = "needs ip, namespaces"]
fn empty_variables_select_the_credentials_of_the_instance_which_no_proxy_sees() {
    in_private_network(use_the_credentials_of_the_instance);
}

fn use_the_credentials_of_the_instance() {
    const CREDENTIALS: &str = r#"{"AccessKeyId": "instance", "SecretAccessKey": "a", "Token": "b", "Expiration": "2999-01-01T00:00:00Z"}"#;
    let mock = Mock::http();
    mock.inject(|request| {
        let body = if request.path.ends_with("/role") {
            CREDENTIALS
        } else {
            "role"
        };
        (!request.path.contains("/bucket/")).then(|| Response::new(200, body))
    });
    let proxy = Mock::http();
    proxy.inject(|_| Some(Response::new(502, "")));
    let mut setup = setup(&mock).with_variable("AWS_PROXY_URL", &proxy.endpoint());
    for name in ["AWS_METADATA_ENDPOINT", "AWS_ENDPOINT_URL_STS"] {
        setup = setup.with_variable(name, &mock.endpoint());
    }
    for name in [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_ROLE_ARN",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_PROXY_EXCLUDES",
        "AWS_SERVER_SIDE_ENCRYPTION",
    ] {
        setup = setup.with_variable(name, "");
    }
    TieredTopic::start(&setup, "t", ONE_PUT).check_tiered();
    let put = mock.requests(Operation::Put).pop().expect("an upload");
    assert!(put.headers["authorization"].contains("Credential=instance/"));
}
