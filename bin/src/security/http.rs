//! Reads a `file:`, `http:` or `https:` URL of an OAuth issuer, with one blocking request. It follows no redirect.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use trialog_core::sasl::Mechanism;
use trialog_core::sasl::Properties;
use trialog_core::sasl::jaas::Entry;
use trialog_tls::{Context, Stream};

/// The largest response or file.
const BYTES_MAX: u64 = 1 << 20;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings for requests to one issuer.
pub struct Http {
    connect_timeout: Duration,
    read_timeout: Duration,
    /// The `ssl.*` options for `https:`.
    tls: BTreeMap<String, String>,
}

/// The content of a POST request.
pub struct Form<'a> {
    pub authorization: String,
    pub fields: Vec<(&'a str, &'a str)>,
}

impl Http {
    /// As in Kafka, the `ssl.*` options of the JAAS entry apply to `https:`.
    pub fn new(properties: Properties<'_>, jaas: &[Entry]) -> Http {
        let timeout = |name| {
            let ms = properties(name).and_then(|text| text.parse().ok());
            ms.filter(|ms| *ms > 0)
                .map_or(DEFAULT_TIMEOUT, Duration::from_millis)
        };
        let module = Mechanism::OAuthBearer.login_module();
        let entry = jaas.iter().find(|entry| entry.module == module);
        let mut tls = entry.map(|entry| entry.options.clone()).unwrap_or_default();
        tls.retain(|name, _| name.starts_with("ssl."));
        Http {
            tls,
            connect_timeout: timeout("sasl.login.connect.timeout.ms"),
            read_timeout: timeout("sasl.login.read.timeout.ms"),
        }
    }

    /// Returns the body of a successful response, or the content of the file.
    pub fn fetch(&self, url: &str, form: Option<&Form>) -> Result<Vec<u8>, String> {
        if let Some(path) = file_path(url) {
            let mut content = Vec::new();
            return std::fs::File::open(path)
                .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut content))
                .map(|_| content)
                .map_err(|error| error.to_string());
        }
        let url: http::Uri = url.parse().map_err(|_| "the URL is malformed")?;
        let (Some(host), Some(scheme @ ("http" | "https"))) = (url.host(), url.scheme_str()) else {
            return Err("the URL must be of the scheme https, http or file".to_owned());
        };
        let port = url
            .port_u16()
            .unwrap_or(if scheme == "http" { 80 } else { 443 });
        let request = request(&url, host, form);
        let host = host.trim_matches(['[', ']']);
        let socket = self
            .connect(host, port)
            .map_err(|error| error.to_string())?;
        if scheme == "http" {
            return exchange(socket, &request);
        }
        let context = Context::client(&|name| self.tls.get(name).cloned());
        let session = context.map_err(|error| error.to_string())?.connect(host);
        let stream = session
            .map_err(io::Error::from)
            .and_then(|session| Stream::handshake(session, socket));
        exchange(stream.map_err(|error| error.to_string())?, &request)
    }

    fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in (host, port).to_socket_addrs()? {
            result = result.or_else(|_| TcpStream::connect_timeout(&address, self.connect_timeout));
        }
        let socket = result?;
        socket.set_read_timeout(Some(self.read_timeout))?;
        socket.set_write_timeout(Some(self.read_timeout))?;
        Ok(socket)
    }
}

/// The path of a `file:` URL.
pub fn file_path(url: &str) -> Option<String> {
    let path = url.strip_prefix("file:")?;
    let path = path.strip_prefix("//").unwrap_or(path);
    Some(percent_decode_str(path).decode_utf8_lossy().into_owned())
}

fn request(url: &http::Uri, host: &str, form: Option<&Form>) -> String {
    let target = url.path_and_query().map_or("/", |target| target.as_str());
    let port = url
        .port()
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    let common = format!(
        "{target} HTTP/1.1\r\nHost: {host}{port}\r\nAccept: application/json\r\nUser-Agent: trialog\r\nConnection: close\r\n"
    );
    let Some(form) = form else {
        return format!("GET {common}\r\n");
    };
    let fields = form.fields.iter();
    let fields = fields.map(|(name, value)| format!("{name}={}", encode(value)));
    let body = fields.collect::<Vec<_>>().join("&");
    format!(
        "POST {common}Authorization: {}\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
        form.authorization,
        body.len()
    )
}

fn encode(value: &str) -> impl std::fmt::Display {
    const RESERVED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'_');
    utf8_percent_encode(value, RESERVED)
}

fn exchange(mut stream: impl Read + Write, request: &str) -> Result<Vec<u8>, String> {
    let mut response = Vec::new();
    let sent = stream
        .write_all(request.as_bytes())
        .and_then(|()| stream.flush());
    match sent.and_then(|()| stream.take(BYTES_MAX).read_to_end(&mut response)) {
        // Many servers close without TLS's own end marker. A truncated body is not valid JSON.
        Err(error) if response.is_empty() => Err(error.to_string()),
        Ok(_) | Err(_) => body(&response),
    }
}

fn body(response: &[u8]) -> Result<Vec<u8>, String> {
    const MALFORMED: &str = "the HTTP response is malformed";
    let mut headers = [httparse::EMPTY_HEADER; 128];
    let mut head = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(start)) = head.parse(response) else {
        return Err(MALFORMED.to_owned());
    };
    if let Some(status) = head.code.filter(|status| *status != 200) {
        return Err(format!("the server returned HTTP status {status}"));
    }
    let mut rest = &response[start..];
    let mut headers = head.headers.iter();
    if !headers.any(|header| header.name.eq_ignore_ascii_case("transfer-encoding")) {
        return Ok(rest.to_vec());
    }
    let mut body = Vec::new();
    while let Ok(httparse::Status::Complete((start, len))) = httparse::parse_chunk_size(rest) {
        if len == 0 {
            return Ok(body);
        }
        let len = usize::try_from(len).map_err(|_| MALFORMED)?;
        let (chunk, after) = rest[start..].split_at_checked(len).ok_or(MALFORMED)?;
        body.extend_from_slice(chunk);
        rest = after.strip_prefix(b"\r\n").ok_or(MALFORMED)?;
    }
    Err(MALFORMED.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunked_body_is_joined_and_a_truncated_one_is_rejected() {
        let response = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1;x\r\nc\r\n0\r\n\r\n";
        assert_eq!(body(response).as_deref(), Ok(&b"abc"[..]));
        for end in 0..response.len() - 2 {
            assert!(body(&response[..end]).is_err(), "{end}");
        }
        let huge = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\nab";
        assert!(body(huge).is_err());
        let denied = body(b"HTTP/1.1 401 No\r\n\r\n{}");
        assert_eq!(denied, Err("the server returned HTTP status 401".into()));
    }
}
