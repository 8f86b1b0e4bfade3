//! The server of OpenMetrics text, for a node or a command.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use trialog_platform::wildcard::{Families, bind_address};

use crate::header::{ALLOW, HeaderValue};
use crate::{Method, Response, StatusCode, response};

const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Render = Arc<dyn Fn() -> String + Send + Sync>;

/// Serves `address` until the process exits, and returns the bound address. `respond` gets the path
/// of each GET or HEAD request.
///
/// # Errors
/// If the address cannot be bound, or the thread cannot be started.
pub fn serve<F: Future<Output = Response> + Send + 'static>(
    address: (&str, u16),
    respond: impl Fn(String) -> F + Send + Sync + 'static,
) -> io::Result<SocketAddr> {
    let (listener, bound) = bind(address)?;
    crate::spawn("metrics", listener, CONNECTION_TIMEOUT, move |request| {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let response = is_read.then(|| respond(request.uri().path().to_owned()));
        async move {
            match response {
                Some(response) => response.await,
                None => method_not_allowed(),
            }
        }
    })?;
    Ok(bound)
}

/// Serves `/metrics` at `address` until the process exits, and returns the bound address.
/// `render` returns OpenMetrics text for each scrape, with or without the final `# EOF`.
///
/// # Errors
/// If the address cannot be bound, or the thread cannot be started.
pub fn serve_text(
    address: (&str, u16),
    render: impl Fn() -> String + Send + Sync + 'static,
) -> io::Result<SocketAddr> {
    let render: Render = Arc::new(render);
    serve(address, move |path| {
        respond_for_command(path, Arc::clone(&render))
    })
}

/// The response to a scrape.
#[must_use]
pub fn open_metrics(body: String) -> Response {
    response(StatusCode::OK, OPEN_METRICS, body.into())
}

/// A response in plain text.
#[must_use]
pub fn text(status: StatusCode, body: &'static str) -> Response {
    response(status, "text/plain; charset=utf-8", body.into())
}

/// Also returns the bound address, in which a wildcard keeps its notation.
fn bind((host, port): (&str, u16)) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = bind_address(host, port, Families::Both)?;
    let bound = listener.local_addr()?;
    let ip = host.parse().unwrap_or(bound.ip());
    Ok((listener, SocketAddr::new(ip, bound.port())))
}

fn method_not_allowed() -> Response {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "use GET\n");
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

async fn respond_for_command(path: String, render: Render) -> Response {
    if path != "/metrics" {
        return text(StatusCode::NOT_FOUND, "not found; try /metrics\n");
    }
    // `render` may wait for a lock, which must not stop the timeouts of the connections.
    match tokio::task::spawn_blocking(move || with_end_marker(render())).await {
        Ok(body) => open_metrics(body),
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

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpStream;

    use super::*;

    fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).expect("a connection");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").expect("a request");
        io::read_to_string(stream).expect("a response")
    }

    #[test]
    fn a_command_serves_its_text_as_open_metrics() {
        for text in ["lag 1", "lag 1\n", "lag 1\n# EOF\n"] {
            let address = serve_text(("127.0.0.1", 0), move || text.to_owned()).expect("a port");
            let response = get(address, "/metrics");
            assert!(response.contains("openmetrics-text"), "{response}");
            assert!(response.ends_with("\r\n\r\nlag 1\n# EOF\n"), "{response}");
            assert!(get(address, "/readyz").starts_with("HTTP/1.1 404"));
        }
    }
}
