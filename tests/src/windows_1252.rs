//! Requests whose strings are not UTF-8, as .NET clients send them on Windows.
//!
//! Neither codec can write such a string. So a request has [`PLACEHOLDER`] in its text, whose two
//! bytes are overwritten in the frame.

use std::io::Write;

use trialog_wire::wire::{self, Request};

use crate::client::Client;

/// Is sent as "éü" in Windows-1252.
pub const PLACEHOLDER: &str = "¤";

/// Sends the request, and returns its response unless the connection is closed.
pub fn call<R: Request>(
    client: &mut Client,
    client_id: &str,
    version: i16,
    request: &R,
) -> Option<R::Response> {
    let frame = wire::request_frame(version, 0, Some(client_id.to_owned().into()), request);
    let mut frame = frame.expect("a valid request").to_bytes().to_vec();
    for at in 1..frame.len() {
        if frame[at - 1..=at] == *PLACEHOLDER.as_bytes() {
            frame[at - 1..=at].copy_from_slice(b"\xe9\xfc");
        }
    }
    client.stream().write_all(&frame).ok()?;
    let response = wire::decode_response::<R>(client.frame().ok()?, version);
    Some(response.expect("a valid response").1)
}

/// The text that a broker makes of `text`.
pub fn replaced(text: &str) -> String {
    text.replace(PLACEHOLDER, "\u{fffd}\u{fffd}")
}
