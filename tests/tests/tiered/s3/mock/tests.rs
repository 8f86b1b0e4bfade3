//! Listings, conditional writes and ranges, between the mock and the client of the commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_objects::bucket::{Access, Bucket, ErrorKind};
use trialog_wire::wire::Parts;

use super::{Mock, Operation, Response, list};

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
    assert_eq!(list(&bucket, "a").expect("a listing"), ["1", "2", "3", "4"]);
    assert_eq!(mock.requests(Operation::List).len(), 2);
    assert!(list(&bucket, "absent").expect("a listing").is_empty());
    for (status, body) in [
        (404, "<Error><Code>NoSuchBucket</Code></Error>"),
        (200, "<html>Please log in</html>"),
        (
            200,
            "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        ),
    ] {
        mock.inject(move |_| Some(Response::new(status, body)));
        assert_eq!(list(&bucket, "a").expect_err(body).kind, ErrorKind::Failed);
    }
}

#[test]
fn a_listing_continues_at_a_failed_page_unless_its_token_is_useless() {
    let repeated = "<IsTruncated>true</IsTruncated><NextContinuationToken>a prefix/a/2</NextContinuationToken>";
    for (status, requests) in [(503, 4), (400, 6), (200, 6)] {
        let mock = Mock::http();
        let bucket = open(&mock);
        let names = Vec::from_iter((0..8).map(|index| index.to_string()));
        for name in &names {
            bucket.put(&format!("a/{name}"), data("")).expect("a write");
        }
        let mut count = 0;
        mock.inject(move |request| {
            count += 1;
            (count == 3).then(|| match status {
                200 => Response::result("ListBucket", repeated),
                _ => Response::error(request, status, "Mock"),
            })
        });
        let mut listing = bucket.list("a");
        let results = [(); 4].map(|()| listing.advance().map_err(|error| error.kind));
        // The pages that it reads again are no progress, so they extend no timeout.
        let expected = [Ok(None), Ok(None), Err(ErrorKind::Failed), Ok(Some(names))];
        assert_eq!(results, expected, "{status}");
        assert_eq!(mock.requests(Operation::List).len(), requests, "{status}");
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
        (501, "NotImplemented", ErrorKind::Unsupported),
        (400, "NotImplemented", ErrorKind::Unsupported),
        (400, "UnsupportedHeader", ErrorKind::Unsupported),
        // Each message of the mock names the header.
        (400, "InvalidArgument", ErrorKind::Unsupported),
        (400, "RequestTimeout", ErrorKind::Failed),
    ] {
        mock.inject(move |request| Some(Response::error(request, status, code)));
        let error = bucket.put_new("other", data("new")).expect_err(code);
        assert_eq!(error.kind, kind, "{status} {code}");
        assert!(!error.cause.contains("confidential"), "{error}");
    }
    assert_eq!(mock.requests(Operation::Put).len(), 9);
    mock.inject(|_| {
        Some(Response::new(
            400,
            "<Error><Code>InvalidArgument</Code></Error>",
        ))
    });
    let error = bucket.put_new("other", data("new")).expect_err("an error");
    assert_eq!(error.kind, ErrorKind::Failed);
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
