//! Inspects each HTTP response before the library does.
//!
//! The library's errors have the status and the error code only in a text, which also quotes the
//! server's message. So they reach the caller through a variable of the request's task.

use std::cell::Cell;

use http_body_util::{BodyExt, Limited};
use hyper::header::{CONTENT_LENGTH, ETAG, IF_NONE_MATCH};
use hyper::http::response::Parts;
use hyper::{Method, StatusCode, Uri};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use trialog_base::object::ObjectError;

use super::Service;
use super::routing::Router;
use crate::Creation;
use crate::failure::Failure;

/// Except for a listing, no document that is read here comes near this size.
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
    /// The server would reject the same request again.
    pub is_bad_request: bool,
    /// Why a write with `If-None-Match` has written nothing, if the condition is the cause.
    pub creation: Option<Creation>,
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
pub struct Inspector {
    pub client: Router,
    pub service: Service,
}

#[async_trait::async_trait]
impl HttpService for Inspector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let exchange = Exchange::of(self.service, &request);
        record(exchange.without_response());
        let (mut head, body) = self.client.call(request).await?.into_parts();
        record(exchange.outcome(&head, ""));
        let bytes_max = match exchange.kind {
            Kind::Listing => LISTING_BYTES_MAX,
            Kind::Multipart | Kind::Batch => DOCUMENT_BYTES_MAX,
            _ if head.status.is_success() => return Ok(HttpResponse::from_parts(head, body)),
            _ => DOCUMENT_BYTES_MAX,
        };
        let body = Limited::new(body, bytes_max).collect().await;
        let body = body.map_err(|error| HttpError::new_boxed(HttpErrorKind::Decode, error))?;
        let body = body.to_bytes();
        let document = String::from_utf8_lossy(&body);
        record(exchange.outcome(&head, &document));
        if self.service != Service::S3 {
            return Ok(HttpResponse::from_parts(head, body.into()));
        }

        // S3 sends the status 200 before it knows whether a completion succeeds.
        let is_invalid = document.contains("<Error>")
            || document.contains("<Error ")
            || (exchange.kind == Kind::Listing && !is_valid_s3_listing(&document));
        if head.status.is_success() && is_invalid {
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

/// The requests whose responses need more than a look at their status.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// S3 starts or completes an upload.
    Multipart,
    /// Azure deletes a blob. The library sends that as a batch of one request.
    Batch,
    Listing,
    ConditionalWrite,
    Other,
}

/// What is known of an exchange before its response.
struct Exchange {
    service: Service,
    /// How a message refers to the server.
    server: String,
    kind: Kind,
}

impl Exchange {
    fn of(service: Service, request: &HttpRequest) -> Exchange {
        let query = request.uri().query().unwrap_or_default();
        let has = |parameter: &str| query.split('&').any(|pair| pair == parameter);
        let kind = if request.method() == Method::POST && query.starts_with("upload") {
            Kind::Multipart
        } else if has("comp=batch") {
            Kind::Batch
        } else if has("list-type=2") || has("comp=list") {
            Kind::Listing
        } else if request.headers().contains_key(IF_NONE_MATCH) {
            Kind::ConditionalWrite
        } else {
            Kind::Other
        };
        let mut server = host_and_port(request.uri());
        if service == Service::Azure && request.headers().contains_key("metadata") {
            server +=
                " (the source of a managed identity, which applies without other credentials)";
        }
        Exchange {
            service,
            server,
            kind,
        }
    }

    fn without_response(&self) -> Outcome {
        Outcome {
            failure: Failure::other(format!("no response from {}", self.server)),
            is_empty: false,
            needs_checksum: false,
            is_bad_request: false,
            creation: None,
        }
    }

    fn outcome(&self, head: &Parts, document: &str) -> Outcome {
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let status = match self.kind {
            Kind::Batch if head.status.is_success() => status_in_batch(document),
            _ => None,
        };
        let status = status.unwrap_or(head.status.as_u16());
        let code = (element(document, "Code"))
            .or_else(|| header("x-ms-error-code"))
            .or_else(|| line_after(document, "x-ms-error-code:"))
            .or_else(|| login_error(document))
            .filter(|code| is_identifier(code));
        let mut cause = format!("{} responded with status {status}", self.server);
        if let Some(code) = code {
            cause += &format!(" and error code {code}");
        } else if (200..300).contains(&status) {
            cause += ", but not with a valid result";
        }
        if head.status.is_redirection() {
            cause += ". Redirects are not followed: check ";
            cause += match self.service {
                Service::S3 => "AWS_ENDPOINT_URL and AWS_REGION",
                Service::Azure => "AZURE_STORAGE_ENDPOINT",
            };
        }
        let region = header("x-amz-bucket-region").or_else(|| element(document, "Region"));
        if let Some(region) = region.filter(|region| is_identifier(region)) {
            cause += &format!(". The bucket's region is {region}");
        }
        // Some servers ignore the range for an empty object, and Azurite sends an empty range.
        let has_no_bytes = matches!(status, 200 | 206)
            && header(CONTENT_LENGTH.as_str()) == Some("0")
            && head.headers.contains_key(ETAG);
        let names = |header: &str| document.to_ascii_lowercase().contains(header);
        let creation = match (status, code.unwrap_or_default()) {
            _ if self.kind != Kind::ConditionalWrite => None,
            // Some servers send 304. S3's 409 means only that another write was running, which may fail.
            (304 | 412, _) | (409, "BlobAlreadyExists") => Some(Creation::Exists),
            // Azure always has conditional writes, so its errors never justify a plain one.
            _ if self.service == Service::Azure => None,
            (501, _)
            | (
                400 | 405,
                "NotImplemented" | "NotSupported" | "UnsupportedOperation" | "UnsupportedHeader",
            ) => Some(Creation::Unsupported),
            (400, "InvalidArgument" | "InvalidRequest") if names(IF_NONE_MATCH.as_str()) => {
                Some(Creation::Unsupported)
            }
            _ => None,
        };
        Outcome {
            failure: Failure {
                error: classify(status, code.unwrap_or_default()),
                cause,
            },
            is_empty: head.status == StatusCode::RANGE_NOT_SATISFIABLE || has_no_bytes,
            // Amazon's error code is only InvalidRequest, and its message names the header.
            needs_checksum: self.service == Service::S3 && status == 400 && names("content-md5"),
            is_bad_request: status == 400,
            creation,
        }
    }
}

fn record(outcome: Outcome) {
    // No caller waits for an exchange that the library runs in a task of its own.
    let _ = LAST.try_with(|last| last.set(Some(outcome)));
}

fn classify(status: u16, code: &str) -> ObjectError {
    match (status, code) {
        // Any other 404 is an outage: a missing bucket, or a gateway without its backend.
        (200 | 404, "NoSuchKey" | "NoSuchUpload") | (404, "BlobNotFound") => ObjectError::NotFound,
        // An upload to Azure is nothing but its blocks.
        (400, "InvalidBlockList") => ObjectError::NotFound,
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => ObjectError::Denied,
        // S3 sends 403 for these: the object may be intact, and a retry does not help.
        (
            409,
            "BlobArchived"
            | "BlobBeingRehydrated"
            | "BlobImmutableDueToPolicy"
            | "BlobImmutableDueToLegalHold"
            | "BlobUsesCustomerSpecifiedEncryption"
            | "SnapshotsPresent",
        ) => ObjectError::Denied,
        _ => ObjectError::Failed,
    }
}

/// The library takes any document for an empty listing, and any page without a token for the last.
fn is_valid_s3_listing(document: &str) -> bool {
    let is_truncated = element(document, "IsTruncated") == Some("true");
    let token = element(document, "NextContinuationToken").filter(|token| !token.is_empty());
    document.contains("<ListBucketResult") && (!is_truncated || token.is_some())
}

/// The body of a batch's response has the response to its request.
fn status_in_batch(document: &str) -> Option<u16> {
    line_after(document, "HTTP/1.1 ")?.get(..3)?.parse().ok()
}

/// The code of Microsoft Entra ID, such as AADSTS7000215 for a wrong secret.
fn login_error(document: &str) -> Option<&str> {
    let text = &document[document.find("AADSTS")?..];
    text.split(|c: char| !c.is_ascii_alphanumeric()).next()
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

fn line_after<'a>(document: &'a str, start: &str) -> Option<&'a str> {
    let mut lines = document.lines();
    Some(lines.find_map(|line| line.strip_prefix(start))?.trim())
}

/// Whether a server's text is fit for the log.
fn is_identifier(text: &str) -> bool {
    text.len() <= 64 && super::variables::is_name(text)
}
