//! Listings, conditional writes and ranges, between the mock and the client of the commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::wire::Parts;
use trialog_net::objects::bucket::{Access, Bucket, ErrorKind};

use super::{Mock, Operation, Response};

/// With static credentials, and a proxy that replaces the environment's, it contacts only the mock.
fn open(mock: &Mock) -> Bucket {
    let endpoint = mock.endpoint();
    let settings = [
        ("endpoint", endpoint.as_str()),
        ("allow.http", "true"),
        ("access.key.id", "confidential-id"),
        ("secret.access.key", "confidential-key"),
        ("proxy.url", endpoint.as_str()),
        ("proxy.excludes", "127.0.0.1"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings = BTreeMap::from(settings);
    Bucket::open("s3://bucket/a prefix", &settings, Access::Write).expect("a bucket")
}

fn data(text: &'static str) -> Parts {
    Bytes::from(text).into()
}

#[test]
fn a_listing_has_all_pages_or_fails() {
    let mock = Mock::http();
    let bucket = open(&mock);
    for key in ["a/4", "a/3", "a/2", "a/1", "a/1b/5", "ab/6"] {
        bucket.put(key, data("")).expect("a write");
    }
    assert_eq!(bucket.list("a").expect("a listing"), ["1", "2", "3", "4"]);
    assert_eq!(mock.requests(Operation::List).len(), 2);
    assert!(bucket.list("absent").expect("a listing").is_empty());
    for (status, body) in [
        (404, "<Error><Code>NoSuchBucket</Code></Error>"),
        (200, "<html>Please log in</html>"),
        (
            200,
            "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        ),
    ] {
        mock.inject(move |_| Some(Response::new(status, body)));
        assert_eq!(bucket.list("a").expect_err(body).kind, ErrorKind::Failed);
    }
}

#[test]
fn a_conditional_write_replaces_nothing() {
    let mock = Mock::http();
    let bucket = open(&mock);
    bucket.put_new("key", data("old")).expect("a write");
    let error = bucket.put_new("key", data("new")).expect_err("an object");
    assert_eq!(error.kind, ErrorKind::Exists);
    assert_eq!(bucket.get("key", 0..9).expect("a read"), "old");
    for (status, code, kind) in [
        (409, "ConditionalRequestConflict", ErrorKind::Failed),
        (403, "AccessDenied", ErrorKind::Denied),
    ] {
        mock.inject(move |request| Some(Response::error(request, status, code)));
        let error = bucket.put_new("other", data("new")).expect_err(code);
        assert_eq!(error.kind, kind);
        assert!(!error.cause.contains("confidential"), "{error}");
    }
    assert_eq!(mock.requests(Operation::Put).len(), 4);
}

#[test]
fn a_read_ends_with_the_object() {
    let mock = Mock::http();
    let bucket = open(&mock);
    bucket.put("key", data("abc")).expect("a write");
    for (start, end, text) in [(0, u64::MAX, "abc"), (1, 2, "b"), (1, 1, ""), (3, 9, "")] {
        assert_eq!(bucket.get("key", start..end).expect("a read"), text);
    }
    bucket.delete("key").expect("a deletion");
    let error = bucket.get("key", 0..1).expect_err("no object");
    assert_eq!(error.kind, ErrorKind::NotFound);
}
