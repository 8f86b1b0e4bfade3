//! Inspects each HTTP response before the library does.
//!
//! The library's errors have the status and the error code only in a text, which also quotes the
//! server's message. So they reach the caller through a variable of the request's task.

use std::cell::Cell;

use http_body_util::{BodyExt, Limited};
use hyper::header::{CONTENT_LENGTH, ETAG};
use hyper::http::response::Parts;
use hyper::{Method, StatusCode, Uri};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use trialog_core::object::ObjectError;

use crate::objects::failure::Failure;

/// Except for a listing, no XML document of S3 that is read here comes near this size.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// A page of a listing has up to 1,000 keys of up to 1 KiB, which may be escaped.
const LISTING_BYTES_MAX: usize = 8 << 20;

tokio::task_local! {
    static LAST: Cell<Option<Outcome>>;
}

/// What an HTTP exchange means if the library returns an error after it.
pub struct Outcome {
    pub failure: Failure,
    /// The object exists, and has no byte in the requested range.
    pub is_empty: bool,
    /// The bucket takes no write without a checksum.
    pub needs_checksum: bool,
    /// A write with `If-None-Match` has found an object.
    pub is_key_taken: bool,
    /// The server does not implement a part of the request.
    pub is_unsupported: bool,
}

/// Runs a call of the library, and returns the outcome of its last HTTP exchange too. That may have
/// been with a source of credentials.
pub async fn observe<T>(call: impl Future<Output = T>) -> (T, Option<Outcome>) {
    LAST.scope(Cell::new(None), async {
        (call.await, LAST.with(Cell::take))
    })
    .await
}

#[derive(Debug)]
pub struct Inspector(pub reqwest::Client);

#[async_trait::async_trait]
impl HttpService for Inspector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let server = host_and_port(request.uri());
        let query = request.uri().query().unwrap_or_default();
        let is_multipart = request.method() == Method::POST && query.starts_with("upload");
        let is_listing = query.split('&').any(|pair| pair == "list-type=2");
        record(Outcome {
            failure: Failure::other(format!("no response from {server}")),
            is_empty: false,
            needs_checksum: false,
            is_key_taken: false,
            is_unsupported: false,
        });
        let (mut head, body) = self.0.call(request).await?.into_parts();
        record(outcome(&server, &head, ""));
        if head.status.is_success() && !is_multipart && !is_listing {
            return Ok(HttpResponse::from_parts(head, body));
        }

        let bytes_max = if is_listing {
            LISTING_BYTES_MAX
        } else {
            DOCUMENT_BYTES_MAX
        };
        let body = Limited::new(body, bytes_max).collect().await;
        let body = body.map_err(|error| HttpError::new_boxed(HttpErrorKind::Decode, error))?;
        let body = body.to_bytes();
        let document = String::from_utf8_lossy(&body);
        record(outcome(&server, &head, &document));
        // S3 sends the status 200 before it knows whether a completion succeeds.
        if head.status.is_success()
            && (document.contains("<Error>") || document.contains("<Error "))
        {
            head.status = StatusCode::INTERNAL_SERVER_ERROR;
        }
        if head.status.is_success() && is_listing && !is_valid_listing(&document) {
            head.status = StatusCode::INTERNAL_SERVER_ERROR;
        }
        // The library takes these words for such an error, even within the object's name. A
        // character reference hides them, and means the same in XML.
        let document = document
            .replace("InternalError", "&#73;nternalError")
            .replace("SlowDown", "&#83;lowDown");
        Ok(HttpResponse::from_parts(head, document.into()))
    }
}

fn record(outcome: Outcome) {
    // No caller waits for an exchange that the library runs in a task of its own.
    let _ = LAST.try_with(|last| last.set(Some(outcome)));
}

fn outcome(server: &str, head: &Parts, document: &str) -> Outcome {
    let header = |name: &str| head.headers.get(name)?.to_str().ok();
    let status = head.status.as_u16();
    let code = element(document, "Code").filter(|code| is_identifier(code));
    let mut cause = format!("{server} responded with status {status}");
    if let Some(code) = code {
        cause += &format!(" and error code {code}");
    } else if head.status.is_success() {
        cause += ", but not with a valid result";
    }
    if head.status.is_redirection() {
        cause += ". Redirects are not followed: check AWS_ENDPOINT_URL and AWS_REGION";
    }
    let region = header("x-amz-bucket-region").or_else(|| element(document, "Region"));
    if let Some(region) = region.filter(|region| is_identifier(region)) {
        cause += &format!(". The bucket's region is {region}");
    }
    let error = match (status, code) {
        // Any other 404 is an outage: a missing bucket, or a gateway without its backend.
        (200 | 404, Some("NoSuchKey" | "NoSuchUpload")) => ObjectError::NotFound,
        (401 | 403, _) | (_, Some("ExpiredToken" | "InvalidToken")) => ObjectError::Denied,
        _ => ObjectError::Failed,
    };
    // Some servers ignore the range for an empty object.
    let is_empty_object = status == 200
        && header(CONTENT_LENGTH.as_str()) == Some("0")
        && head.headers.contains_key(ETAG);
    Outcome {
        failure: Failure { error, cause },
        is_empty: head.status == StatusCode::RANGE_NOT_SATISFIABLE || is_empty_object,
        // Amazon's error code is only InvalidRequest, and its message names the header.
        needs_checksum: status == 400 && document.to_ascii_lowercase().contains("content-md5"),
        // Some servers send 304. A 409 means only that another write was running, which may fail.
        is_key_taken: matches!(status, 304 | 412),
        is_unsupported: status == 501,
    }
}

/// The library takes any document for an empty listing, and any page without a token for the last.
fn is_valid_listing(document: &str) -> bool {
    let is_truncated = element(document, "IsTruncated") == Some("true");
    let token = element(document, "NextContinuationToken").filter(|token| !token.is_empty());
    document.contains("<ListBucketResult") && (!is_truncated || token.is_some())
}

/// Leaves out a user and a password.
fn host_and_port(url: &Uri) -> String {
    let host = url.host().unwrap_or_default();
    url.port()
        .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, content) = document.split_once(&format!("<{name}>"))?;
    Some(content.split_once('<')?.0.trim())
}

/// Whether a server's text is fit for the log.
fn is_identifier(text: &str) -> bool {
    text.len() <= 64 && super::settings::is_name(text)
}
