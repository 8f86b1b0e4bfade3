//! The paths of a node's metrics server.

use trialog_core::node::Node;
use trialog_http::metrics::{open_metrics, text};
use trialog_http::{Response, StatusCode};

use super::scraper::Scraper;

pub async fn respond(path: &str, scraper: &Scraper) -> Response {
    let response = match path {
        "/metrics" => scraper.scrape().await.map(open_metrics),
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
