//! The paths of the metrics server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use trialog_core::node::Node;

use super::scraper::Scraper;
use crate::http::header::{ALLOW, HeaderValue};
use crate::http::{self, Method, Response, StatusCode, response};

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
    let source = Arc::new(source);
    http::spawn("metrics", listener, CONNECTION_TIMEOUT, move |request| {
        let source = Arc::clone(&source);
        let (head, _) = request.into_parts();
        async move { respond(&head.method, head.uri.path(), &source).await }
    })
}

async fn respond(method: &Method, path: &str, source: &Source) -> Response {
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

async fn respond_for_command(path: &str, render: Render) -> Response {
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

async fn respond_for_node(path: &str, scraper: &Scraper) -> Response {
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

fn text(status: StatusCode, body: &'static str) -> Response {
    response(status, "text/plain; charset=utf-8", body.into())
}
