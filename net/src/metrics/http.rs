//! The HTTP server. It has its own thread, and limits the number and duration of connections.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use trialog_core::node::Node;

use super::scraper::Scraper;

/// Further connections wait in the listen backlog, so they cannot take the node's file descriptors.
pub const CONNECTIONS_MAX: usize = 16;
const HEADER_BYTES_MAX: usize = 16 << 10;
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Where the responses come from.
pub enum Source {
    /// A node's metrics and health checks.
    Node(Scraper),
    /// A command's metrics.
    Text(Render),
}

type Render = Arc<dyn Fn() -> String + Send + Sync>;

/// Serves `listener` until the process exits.
pub fn spawn(listener: std::net::TcpListener, source: Source) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let serve = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(accept(listener, Arc::new(source)))
    };
    std::thread::Builder::new()
        .name("metrics".into())
        .spawn(|| {
            if let Err(error) = serve() {
                tracing::error!(%error, "The metrics server failed.");
            }
        })?;
    Ok(())
}

async fn accept(listener: std::net::TcpListener, source: Arc<Source>) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            // The process is probably out of file descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let source = Arc::clone(&source);
        tokio::spawn(async move {
            serve_connection(stream, &source).await;
            drop(slot);
        });
    }
    Ok(())
}

async fn serve_connection(stream: TcpStream, source: &Source) {
    let service = service_fn(|request: Request<_>| async move {
        Ok::<_, Infallible>(respond(request.method(), request.uri().path(), source).await)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX)
        .keep_alive(false)
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service);
    // A failed connection affects only its client.
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
}

async fn respond(method: &Method, path: &str, source: &Source) -> Response<Full<Bytes>> {
    if method != Method::GET && method != Method::HEAD {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "use GET\n");
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match source {
        Source::Node(scraper) => respond_for_node(path, scraper).await,
        Source::Text(render) => respond_for_command(path, Arc::clone(render)).await,
    }
}

async fn respond_for_command(path: &str, render: Render) -> Response<Full<Bytes>> {
    if path != "/metrics" {
        return text(StatusCode::NOT_FOUND, "not found; try /metrics\n");
    }
    // It may wait for a lock, which must not stop the timeouts of the connections.
    match tokio::task::spawn_blocking(move || with_end_marker(render())).await {
        Ok(body) => response(StatusCode::OK, OPEN_METRICS, body.into()),
        Err(_) => text(
            StatusCode::INTERNAL_SERVER_ERROR,
            "cannot render the metrics\n",
        ),
    }
}

/// Prometheus rejects OpenMetrics without this last line.
fn with_end_marker(mut body: String) -> String {
    if !body.is_empty() && !body.ends_with('\n') {
        body.push('\n');
    }
    if !body.ends_with("# EOF\n") {
        body.push_str("# EOF\n");
    }
    body
}

async fn respond_for_node(path: &str, scraper: &Scraper) -> Response<Full<Bytes>> {
    let response = match path {
        "/metrics" => scraper
            .scrape()
            .await
            .map(|body| response(StatusCode::OK, OPEN_METRICS, body.into())),
        "/livez" => scraper
            .inspect(|_| ())
            .await
            .map(|()| text(StatusCode::OK, "ok\n")),
        "/readyz" => scraper
            .inspect(Node::is_serving)
            .await
            .map(|is_serving| match is_serving {
                true => text(StatusCode::OK, "ok\n"),
                false => text(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the node is starting, fenced or stopping\n",
                ),
            }),
        _ => Some(text(
            StatusCode::NOT_FOUND,
            "not found; try /metrics, /livez or /readyz\n",
        )),
    };
    response.unwrap_or_else(|| {
        text(
            StatusCode::SERVICE_UNAVAILABLE,
            "the node's event loop does not respond\n",
        )
    })
}

fn text(status: StatusCode, body: &'static str) -> Response<Full<Bytes>> {
    response(status, "text/plain; charset=utf-8", body.into())
}

fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
