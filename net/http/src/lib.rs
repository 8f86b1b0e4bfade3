//! The HTTP server of the metrics, and of the test API of `trialog chaos`. It has its own thread,
//! and limits the number and duration of connections. Each connection has one request.
#![forbid(unsafe_code)]

pub mod metrics;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
pub use hyper::{Method, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Further connections wait in the listen backlog, so they cannot take all file descriptors.
pub const CONNECTIONS_MAX: usize = 16;
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The time for the headers, and again for the body.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A request whose body has not been read.
pub type Request = hyper::Request<Incoming>;
/// A complete response.
pub type Response = hyper::Response<Full<Bytes>>;

/// Serves `listener` on a thread with this name, until the process exits. A connection ends after
/// `timeout`. `respond` must not block.
///
/// # Errors
/// If the thread cannot be started.
pub fn spawn<F: Future<Output = Response> + Send + 'static>(
    name: &'static str,
    listener: std::net::TcpListener,
    timeout: Duration,
    respond: impl Fn(Request) -> F + Send + Sync + 'static,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let serve = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(accept(listener, timeout, Arc::new(respond)))
    };
    std::thread::Builder::new()
        .name(name.into())
        .spawn(move || {
            if let Err(error) = serve() {
                tracing::error!(%error, "The {name} server failed.");
            }
        })?;
    Ok(())
}

/// Reads a body of at most `bytes_max`.
///
/// # Errors
/// The status and the reason with which to reject the request.
pub async fn read_body(request: Request, bytes_max: usize) -> Result<Bytes, (StatusCode, String)> {
    let body = Limited::new(request.into_body(), bytes_max).collect();
    match tokio::time::timeout(READ_TIMEOUT, body).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err((
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the body has more than {bytes_max} bytes"),
        )),
        Ok(Err(error)) => Err((StatusCode::BAD_REQUEST, error.to_string())),
        Err(_) => Err((
            StatusCode::REQUEST_TIMEOUT,
            format!("the body did not arrive in {} s", READ_TIMEOUT.as_secs()),
        )),
    }
}

/// A response with a body.
#[must_use]
pub fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

async fn accept<F: Future<Output = Response> + Send + 'static>(
    listener: std::net::TcpListener,
    timeout: Duration,
    respond: Arc<impl Fn(Request) -> F + Send + Sync + 'static>,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            // The process is probably out of file descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let respond = Arc::clone(&respond);
        let service = service_fn(move |request| {
            let response = respond(request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(HEADER_BYTES_MAX)
            .keep_alive(false)
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move {
            // A failed connection affects only its client.
            let _ = tokio::time::timeout(timeout, connection).await;
            drop(slot);
        });
    }
    Ok(())
}
