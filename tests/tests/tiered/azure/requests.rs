//! What the commands' client makes of Azure's responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_objects::bucket::{Access, Bucket, BucketError, ErrorKind};
use trialog_tests::broker::free_address;
use trialog_wire::wire::Parts;

use super::azurite::{Azurite, KEY, SAS, assert_no_secret};
use crate::tiered::s3::mock::{Mock, Response, list};

/// With static credentials, and a proxy that replaces the environment's, it contacts only `endpoint`.
fn open(url: &str, endpoint: &str, credentials: (&str, &str)) -> Bucket {
    let settings = [
        ("endpoint", endpoint),
        ("account", "account"),
        ("allow.http", "true"),
        ("proxy.url", endpoint),
        ("proxy.excludes", "127.0.0.0/8"),
        // These requests have no retries, and Azurite may close an idle connection just before one.
        ("pool.max.idle.per.host", "0"),
        credentials,
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Bucket::open(url, &BTreeMap::from(settings), Access::Write).expect("a bucket")
}

fn data(text: &'static str) -> Parts {
    Bytes::from(text).into()
}

/// The error of each kind of request.
fn errors(bucket: &Bucket) -> [BucketError; 6] {
    let results = [
        bucket.put("key", data("a")),
        bucket.put_new("key", data("a")),
        bucket.get("key", 0..1).map(drop),
        bucket.exists("key").map(drop),
        list(bucket, "").map(drop),
        bucket.delete("key"),
    ];
    results.map(|result| result.expect_err("a failure"))
}

#[test]
#[ignore = "needs azurite"]
fn a_container_behaves_like_a_bucket() {
    let azurite = Azurite::start();
    for credentials in [("key", KEY), ("sas.token", SAS)] {
        let url = format!("az://container/a {}", credentials.0);
        let bucket = open(&url, &format!("{}/", azurite.endpoint), credentials);
        for key in ["a/2", "a/1", "a/1b/3", "ab/4"] {
            bucket.put(key, data("")).expect("a write");
        }
        assert_eq!(list(&bucket, "a").expect("a listing"), ["1", "2"]);
        assert!(list(&bucket, "absent").expect("a listing").is_empty());
        assert!(bucket.exists("a/1").expect("a lookup"));
        assert_eq!(bucket.get("a/1", 0..9).expect("a read"), "");

        bucket.put_new("key", data("abc")).expect("a write");
        let error = bucket.put_new("key", data("new")).expect_err("an object");
        assert_eq!(error.kind, ErrorKind::Exists, "{error}");
        for (start, end, text) in [(0, u64::MAX, "abc"), (1, 2, "b"), (3, 9, ""), (7, 9, "")] {
            assert_eq!(bucket.get("key", start..end).expect("a read"), text);
        }
        for _ in 0..2 {
            bucket.delete("key").expect("a deletion");
            let error = bucket.get("key", 0..1).expect_err("no object");
            assert_eq!(error.kind, ErrorKind::NotFound, "{error}");
        }
    }
    // A missing container is an outage, and never a missing object.
    for error in errors(&open("az://missing", &azurite.endpoint, ("key", KEY))) {
        assert_eq!(error.kind, ErrorKind::Failed, "{error}");
        assert_no_secret(&error.cause);
    }
    let wrong = SAS.replace("sp=rwdl", "sp=racwdl");
    for error in errors(&open(
        "az://container",
        &azurite.endpoint,
        ("sas.token", &wrong),
    )) {
        assert_eq!(error.kind, ErrorKind::Denied, "{error}");
        assert_no_secret(&error.cause);
    }
}

#[test]
fn a_deletion_has_the_result_of_the_request_in_its_batch() {
    let mock = Mock::http();
    let bucket = open("az://container", &mock.endpoint(), ("sas.token", SAS));
    for (status, code, expected) in [
        (202, "", Ok(())),
        (404, "BlobNotFound", Ok(())),
        (404, "ContainerNotFound", Err(ErrorKind::Failed)),
        (503, "ServerBusy", Err(ErrorKind::Failed)),
        (403, "AuthorizationFailure", Err(ErrorKind::Denied)),
        (409, "BlobImmutableDueToPolicy", Err(ErrorKind::Denied)),
        (409, "SnapshotsPresent", Err(ErrorKind::Denied)),
    ] {
        let body = format!(
            "--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {status} Mock\r\nx-ms-error-code: {code}\r\n\r\n--b--\r\n"
        );
        mock.inject(move |_| {
            let response = Response::new(202, body.clone());
            Some(response.with_header("Content-Type", "multipart/mixed; boundary=b"))
        });
        let result = bucket.delete("key").inspect_err(|error| {
            let cause = format!("status {status} and error code {code}");
            assert!(error.cause.contains(&cause), "{error}");
        });
        assert_eq!(result.map_err(|error| error.kind), expected, "{code}");
    }
}

#[test]
fn no_error_means_that_azure_lacks_conditional_writes() {
    let mock = Mock::http();
    let bucket = open("az://container", &mock.endpoint(), ("sas.token", SAS));
    for (status, code) in [(501, "NotImplemented"), (400, "UnsupportedHeader")] {
        mock.inject(move |request| Some(Response::error(request, status, code)));
        let error = bucket.put_new("key", data("a")).expect_err(code);
        assert_eq!(error.kind, ErrorKind::Failed, "{error}");
    }
}

#[test]
fn a_foreign_page_is_no_result() {
    let mock = Mock::http();
    let bucket = open("az://container", &mock.endpoint(), ("sas.token", SAS));
    mock.inject(|_| Some(Response::new(200, "<html>Please log in</html>")));
    for result in [list(&bucket, "").map(drop), bucket.delete("key")] {
        assert_eq!(result.expect_err("a failure").kind, ErrorKind::Failed);
    }
    for status in [303, 404] {
        mock.inject(move |_| Some(Response::new(status, "").with_header("Location", "/login")));
        for error in errors(&bucket) {
            assert_eq!(error.kind, ErrorKind::Failed, "{error}");
        }
    }
    // The error of a request without a response must not quote its URL.
    let unreachable = format!("http://{}", free_address());
    for error in errors(&open("az://container", &unreachable, ("sas.token", SAS))) {
        assert!(error.cause.starts_with("no response from"), "{error}");
        assert_no_secret(&error.cause);
    }
}
