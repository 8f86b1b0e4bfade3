//! An S3 server on the loopback interface, whose responses a test can replace. It keeps its objects
//! in memory, and checks no signature. With replaced responses, it also stands in for Azure.

mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Instant;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use trialog_objects::bucket::{Bucket, BucketError};
use trialog_tests::tls::fixture;

/// S3 may end a page early. With so few entries, most listings have several pages.
const PAGE_ENTRIES_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    List,
    Put,
    Delete,
    CreateUpload,
    PutPart,
    CompleteUpload,
    AbortUpload,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub operation: Operation,
    pub path: String,
    /// By their names in lower case.
    pub headers: BTreeMap<String, String>,
    pub received_at: Instant,
    pub query: BTreeMap<String, String>,
}

pub struct Response {
    status: u16,
    headers: String,
    body: Vec<u8>,
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Response {
        Response {
            status,
            headers: "ETag: \"1\"\r\n".to_owned(),
            body: body.into(),
        }
    }

    /// As with S3, the message quotes the request's credentials, and an error may name an ETag.
    pub fn error(request: &Request, status: u16, code: &str) -> Response {
        let details = format!("<Message>{:?}</Message><ETag>1</ETag>", request.headers);
        Response::new(
            status,
            format!("<Error><Code>{code}</Code>{details}</Error>"),
        )
    }

    pub fn result(name: &str, content: &str) -> Response {
        Response::new(200, format!("<{name}Result>{content}</{name}Result>"))
    }

    pub fn with_header(mut self, name: &str, value: &str) -> Response {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }
}

pub struct Mock {
    pub address: SocketAddr,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

impl Mock {
    pub fn http() -> Mock {
        Mock::start(None)
    }

    /// With a certificate of the authority `ca.pem`.
    pub fn https() -> Mock {
        let pem = fixture("node.pem");
        let certificate = CertificateDer::from_pem_file(&pem).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(&pem).expect("a key");
        #[allow(deprecated, reason = "the node uses ring too")]
        let provider = rustls::crypto::ring::default_provider();
        let config = ServerConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("a version")
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key);
        Mock::start(Some(Arc::new(config.expect("a matching key"))))
    }

    pub fn endpoint(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    /// From now on, a request for which `fault` returns a response has no effect.
    pub fn inject(&self, fault: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.state().fault = Some(Box::new(fault));
    }

    /// Each write of an object with this suffix is throttled, because a rival has just written the same.
    pub fn add_rival(&self, suffix: &'static str) {
        self.state().rival = Some(suffix);
    }

    pub fn recover(&self) {
        self.state().fault = None;
    }

    pub fn requests(&self, operation: Operation) -> Vec<Request> {
        let mut requests = self.state().requests.clone();
        requests.retain(|request| request.operation == operation);
        requests
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }

    fn start(tls: Option<Arc<ServerConfig>>) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mock = Mock {
            address: listener.local_addr().expect("an address"),
            scheme: if tls.is_some() { "https" } else { "http" },
            state: Arc::default(),
        };
        let state = Arc::downgrade(&mock.state);
        thread::spawn(move || {
            while let Ok((socket, _)) = listener.accept()
                && let Some(state) = state.upgrade()
            {
                let session = tls
                    .clone()
                    .map(|tls| ServerConnection::new(tls).expect("a session"));
                thread::spawn(move || match session {
                    Some(session) => serve(StreamOwned::new(session, socket), &state),
                    None => serve(socket, &state),
                });
            }
        });
        mock
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        // The listener's thread wakes up, and ends because the state is gone.
        self.state = Arc::default();
        let _ = TcpStream::connect(self.address);
    }
}

/// Reads all pages of a listing, without retries.
pub fn list(bucket: &Bucket, folder: &str) -> Result<Vec<String>, BucketError> {
    let mut listing = bucket.list(folder);
    loop {
        if let Some(names) = listing.advance()? {
            return Ok(names);
        }
    }
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    /// The parts of each upload, by their numbers.
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    requests: Vec<Request>,
    rival: Option<&'static str>,
    fault: Option<Box<dyn FnMut(&Request) -> Option<Response> + Send>>,
}

impl State {
    fn respond(&mut self, request: &Request, body: Vec<u8>) -> Response {
        self.requests.push(request.clone());
        let injected = self.fault.as_mut().and_then(|fault| fault(request));
        injected
            .or_else(|| self.apply(request, body))
            .unwrap_or_else(|| Response::error(request, 404, "NoSuchUpload"))
    }

    /// `None` for an unknown upload.
    fn apply(&mut self, request: &Request, body: Vec<u8>) -> Option<Response> {
        let (path, upload) = (&request.path, request.query.get("uploadId"));
        match request.operation {
            Operation::Get => return Some(self.read(request)),
            Operation::List => return Some(self.list(request)),
            Operation::Put => {
                let condition = request.headers.get("if-none-match");
                if condition.is_some_and(|tag| tag == "*") && self.objects.contains_key(path) {
                    return Some(Response::error(request, 412, "PreconditionFailed"));
                }
                self.objects.insert(path.clone(), body);
                if self.rival.is_some_and(|suffix| path.ends_with(suffix)) {
                    return Some(Response::error(request, 429, "SlowDown"));
                }
            }
            Operation::Delete => _ = self.objects.remove(path),
            Operation::CreateUpload => {
                // Some servers derive the id from the key, so it can have any word too.
                let id = format!("SlowDown{}", self.requests.len());
                let content = format!("<Key>{path}</Key><UploadId>{id}</UploadId>");
                self.uploads.insert(id, BTreeMap::new());
                return Some(Response::result("InitiateMultipartUpload", &content));
            }
            Operation::PutPart => {
                let number = request.query["partNumber"].parse().expect("a number");
                self.uploads.get_mut(upload?)?.insert(number, body);
            }
            Operation::CompleteUpload => {
                let parts: Vec<_> = self.uploads.remove(upload?)?.into_values().collect();
                self.objects.insert(path.clone(), parts.concat());
                let content = format!("<Key>{path}</Key><ETag>1</ETag>");
                return Some(Response::result("CompleteMultipartUpload", &content));
            }
            Operation::AbortUpload => _ = self.uploads.remove(upload?)?,
        }
        Some(Response::new(200, ""))
    }

    /// ListObjectsV2. The token of a page is its last entry.
    fn list(&self, request: &Request) -> Response {
        let [prefix, delimiter, token] =
            ["prefix", "delimiter", "continuation-token"].map(|name| {
                let value = request.query.get(name).map_or("", String::as_str);
                percent_decode(&value.replace('+', " "))
            });
        let start = format!("{}/{prefix}", request.path.trim_end_matches('/'));
        // An entry without a size is a common prefix.
        let mut entries = BTreeSet::new();
        for (path, object) in &self.objects {
            if let Some(name) = percent_decode(path).strip_prefix(&start) {
                let split = name.split_once(&delimiter);
                entries.insert(match split.filter(|_| !delimiter.is_empty()) {
                    Some((folder, _)) => (format!("{prefix}{folder}{delimiter}"), None),
                    None => (format!("{prefix}{name}"), Some(object.len())),
                });
            }
        }
        entries.retain(|(key, _)| *key > token);
        let is_truncated = entries.len() > PAGE_ENTRIES_MAX;
        let mut head = format!("<IsTruncated>{is_truncated}</IsTruncated>");
        let mut objects = String::new();
        let mut folders = String::new();
        for (index, (key, size)) in entries.iter().take(PAGE_ENTRIES_MAX).enumerate() {
            let key = key.replace('&', "&amp;").replace('<', "&lt;");
            if let Some(size) = size {
                objects += &format!("<Contents><Key>{key}</Key><Size>{size}</Size>");
                objects += "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>";
            } else {
                folders += &format!("<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>");
            }
            if is_truncated && index + 1 == PAGE_ENTRIES_MAX {
                head += &format!("<NextContinuationToken>{key}</NextContinuationToken>");
            }
        }
        Response::result("ListBucket", &[head, objects, folders].concat())
    }

    fn read(&self, request: &Request) -> Response {
        let Some(object) = self.objects.get(&request.path) else {
            return Response::error(request, 404, "NoSuchKey");
        };
        let range = request.headers["range"].trim_start_matches("bytes=");
        let (first, last) = range.split_once('-').expect("a range");
        let [first, last] = [first, last].map(|at| at.parse::<usize>().expect("a position"));
        if first >= object.len() {
            return Response::error(request, 416, "InvalidRange");
        }
        let last = last.min(object.len() - 1);
        let range = format!("bytes {first}-{last}/{}", object.len());
        Response::new(206, &object[first..=last]).with_header("Content-Range", &range)
    }
}

fn serve(stream: impl Read + Write, state: &Mutex<State>) {
    let mut stream = BufReader::new(stream);
    while let Some((request, body)) = receive(&mut stream) {
        let Response {
            status,
            headers,
            body,
        } = state
            .lock()
            .expect("no thread has panicked")
            .respond(&request, body);
        let length = body.len();
        let head = format!("HTTP/1.1 {status} Mock\r\n{headers}Content-Length: {length}\r\n\r\n");
        let stream = stream.get_mut();
        // After an error, the next read fails too.
        let _ = stream.write_all(&[head.into_bytes(), body].concat());
        let _ = stream.flush();
    }
}

fn receive(stream: &mut impl BufRead) -> Option<(Request, Vec<u8>)> {
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let mut words = lines.first()?.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query: BTreeMap<_, _> = (query.split('&').filter_map(|pair| pair.split_once('=')))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    let headers: BTreeMap<_, _> = (lines.iter().filter_map(|line| line.split_once(": ")))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
        .collect();
    let length = headers.get("content-length").map_or("0", String::as_str);
    let mut body = vec![0; length.parse().ok()?];
    stream.read_exact(&mut body).ok()?;
    let operation = match (method, query.get("uploadId")) {
        ("GET", None) if query.contains_key("delimiter") || query.contains_key("list-type") => {
            Operation::List
        }
        ("GET", None) => Operation::Get,
        ("PUT", None) => Operation::Put,
        ("DELETE", None) => Operation::Delete,
        ("POST", None) => Operation::CreateUpload,
        ("PUT", Some(_)) => Operation::PutPart,
        ("POST", Some(_)) => Operation::CompleteUpload,
        ("DELETE", Some(_)) => Operation::AbortUpload,
        _ => panic!("an unexpected request: {method} {target}"),
    };
    let request = Request {
        operation,
        path: path.to_owned(),
        headers,
        received_at: Instant::now(),
        query,
    };
    Some((request, body))
}

fn percent_decode(text: &str) -> String {
    let mut chunks = text.split('%');
    let mut bytes = chunks.next().unwrap_or_default().as_bytes().to_vec();
    for chunk in chunks {
        let (digits, literal) = chunk.split_at(2);
        bytes.push(u8::from_str_radix(digits, 16).expect("an escape"));
        bytes.extend_from_slice(literal.as_bytes());
    }
    String::from_utf8(bytes).expect("UTF-8")
}
