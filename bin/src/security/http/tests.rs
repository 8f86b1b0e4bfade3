//! Requests to a server that sends one scripted response.

use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};

use trialog_tls::{Listener, Stream};

use super::*;

const HOST: &str = "127.0.0.1";
const USER: &str = "u:p";

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net/tls/fixtures");

/// Returns the port of a server for one connection.
fn serve(respond: impl FnOnce(TcpStream) -> io::Result<()> + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || respond(listener.accept()?.0));
    port
}

fn read_until(stream: &mut impl Read, end: &str) -> io::Result<String> {
    let mut request = String::new();
    while !request.ends_with(end) {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        request.push(byte[0].into());
    }
    Ok(request)
}

fn pem_store(store: &str, name: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        (format!("ssl.{store}.type"), "PEM".to_owned()),
        (
            format!("ssl.{store}.location"),
            format!("{FIXTURES}/{name}.pem"),
        ),
    ])
}

fn client(authority: &str) -> Http {
    Http {
        tls: pem_store("truststore", authority),
        ..Http::new(&|_| None, &[])
    }
}

fn fetch_response(scheme: &str, response: &str) -> Result<Vec<u8>, String> {
    let response = response.to_owned();
    let port = serve(move |mut socket| {
        socket.read_exact(&mut [0])?;
        socket.write_all(response.as_bytes())?;
        socket.shutdown(Shutdown::Write)?;
        socket.read_to_end(&mut Vec::new()).map(drop)
    });
    client("ca").fetch(&format!("{scheme}://127.0.0.1:{port}/?secret"), None)
}

#[test]
fn a_chunked_body_is_joined_and_a_truncated_one_is_rejected() {
    let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    let response = format!("{head}2\r\nab\r\n1;x\r\nc\r\n0\r\n\r\n");
    assert_eq!(fetch_response("http", &response).unwrap(), b"abc");
    for end in 0..response.len() - 2 {
        let result = fetch_response("http", &response[..end]);
        assert_eq!(result, Err(MALFORMED.into()), "{end}");
    }
    assert!(fetch_response("http", &format!("{head}ffffffffffffffff\r\nab")).is_err());
}

#[test]
fn any_status_but_200_is_an_error() {
    for status in [204, 302, 307, 401] {
        let response = format!("HTTP/1.1 {status} No\r\nLocation: /other\r\n\r\n");
        let expected = format!("the server returned HTTP status {status}");
        assert_eq!(fetch_response("http", &response), Err(expected));
    }
}

#[test]
fn an_endless_body_is_truncated() {
    let port = serve(|mut socket| {
        read_until(&mut socket, "\r\n\r\n")?;
        socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        io::copy(&mut io::repeat(b' '), &mut socket).map(drop)
    });
    let body = client("ca").fetch(&format!("http://{HOST}:{port}"), None);
    assert_eq!(body.unwrap().len(), BYTES_MAX);
}

#[test]
fn a_silent_server_times_out() {
    let http = Http {
        read_timeout: Duration::from_millis(50),
        ..client("ca")
    };
    for start in ["", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{"] {
        let port = serve(move |mut socket| {
            socket.read_exact(&mut [0])?;
            socket.write_all(start.as_bytes())?;
            socket.read_to_end(&mut Vec::new()).map(drop)
        });
        let result = http.fetch(&format!("http://{HOST}:{port}"), None);
        assert_eq!(result, Err(READ_TIMED_OUT.into()));
    }
}

/// The server echoes the request, and closes without TLS's end marker.
#[tokio::test]
async fn a_form_is_posted_only_to_a_trusted_server() {
    let post = |authority| {
        let keys = pem_store("keystore", "node");
        let listener = Listener {
            accepts: true,
            ..Listener::default()
        };
        let context = Context::listener(listener, &|name| keys.get(name).cloned()).unwrap();
        let port = serve(move |socket| {
            let mut stream = Stream::handshake(context.accept()?, socket.try_clone()?)?;
            let request = read_until(&mut stream, "\r\n\r\nscope=a%20b&c=d_e")?;
            write!(stream, "HTTP/1.1 200 OK\r\n\r\n{request}")?;
            stream.flush()?;
            socket.shutdown(Shutdown::Write)
        });
        let form = Form {
            authorization: "Basic eDp5".to_owned(),
            fields: vec![("scope", "a b"), ("c", "d_e")],
        };
        client(authority).fetch(
            &format!("https://{USER}@{HOST}:{port}/token?q"),
            Some(&form),
        )
    };
    let request = String::from_utf8(post("ca").unwrap()).unwrap();
    assert!(request.starts_with("POST /token?q HTTP/1.1"), "{request}");
    let credentials = request.lines().filter(|line| line.contains("Basic"));
    assert_eq!(Vec::from_iter(credentials), ["Authorization: Basic eDp5"]);

    let error = post("foreign-ca").unwrap_err();
    assert!(
        error.contains("CN=") && error.contains("not signed by a trusted authority"),
        "{error}"
    );
    let error = fetch_response("https", "HTTP/1.1 400 No\r\n\r\n").unwrap_err();
    assert!(error.contains("responded without TLS"), "{error}");
}
