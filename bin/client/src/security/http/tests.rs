//! Requests to a server that sends one scripted response.

use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};

use trialog_tls::{Listener, Stream};

use super::*;

const HOST: &str = "127.0.0.1";
const USER: &str = "u:p";

const FIXTURES: &str = "../../net/tls/fixtures";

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

fn server_context() -> Context {
    let keys = pem_store("keystore", "node");
    let listener = Listener {
        accepts: true,
        ..Listener::default()
    };
    Context::listener(listener, &|name| keys.get(name).cloned()).unwrap()
}

fn client(authority: &str) -> Http {
    Http {
        tls: pem_store("truststore", authority),
        java_options: JavaOptions::default(),
        ..Http::new(&|_| None, &[])
    }
}

fn fetch_response(scheme: &str, response: &str) -> Result<Vec<u8>, FetchError> {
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
        assert_eq!(result, Err(Transient(MALFORMED.into())), "{end}");
    }
    assert!(fetch_response("http", &format!("{head}ffffffffffffffff\r\nab")).is_err());
}

#[test]
fn only_the_status_of_an_outage_is_transient() {
    let fetch = |status| fetch_response("http", &format!("HTTP/1.1 {status} No\r\n\r\n"));
    let why = |status| format!("the server returned HTTP status {status}");
    for status in [201, 204, 400, 401] {
        assert_eq!(fetch(status), Err(Permanent(why(status))));
    }
    for status in [404, 429, 503] {
        assert_eq!(fetch(status), Err(Transient(why(status))));
    }
}

/// Responds with the head of the request.
fn echo(mut socket: impl Read + Write) -> io::Result<()> {
    let request = read_until(&mut socket, "\r\n\r\n")?;
    write!(socket, "HTTP/1.1 200 OK\r\n\r\n{request}")?;
    socket.flush()
}

#[test]
fn a_redirect_is_followed_only_on_its_host_and_without_credentials() {
    let port = serve(echo);
    let redirect =
        |origin: &str| format!("HTTP/1.1 307 Moved\r\nLocation: {origin}:{port}/keys\r\n\r\n");
    for origin in ["//localhost".to_owned(), format!("https://{HOST}")] {
        let error = fetch_response("http", &redirect(&origin)).unwrap_err();
        assert!(String::from(error).contains("another host or scheme"));
    }
    let response = redirect("//127.0.0.1");
    assert!(
        fetch_response("http", &response)
            .unwrap()
            .starts_with(b"GET /keys ")
    );

    let port = serve(move |mut socket| {
        read_until(&mut socket, "a=b")?;
        socket.write_all(response.as_bytes())
    });
    let form = Form {
        authorization: "Basic eDp5".to_owned(),
        fields: vec![("a", "b")],
    };
    let result = client("ca").fetch(&format!("http://{HOST}:{port}"), Some(&form));
    assert_eq!(result, Err(status_error(307)));
}

#[test]
fn a_trickling_response_meets_the_deadline() {
    let http = Http {
        connect_timeout: Duration::from_millis(500),
        read_timeout: Duration::from_secs(2),
        ..client("ca")
    };
    let port = serve(|mut socket| {
        echo(&socket)?;
        loop {
            socket.write_all(b" ")?;
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    let result = http.fetch(&format!("http://{HOST}:{port}"), None);
    assert_eq!(result, Err(Transient(DEADLINE_PASSED.into())));
}

#[test]
fn javas_properties_select_a_proxy() {
    let fetch = |scheme, proxy, exempt| {
        let options = format!("-D{scheme}.proxyHost={HOST} -D{scheme}.proxyPort={proxy} {exempt}");
        let http = Http {
            java_options: JavaOptions(options),
            ..client("ca")
        };
        let body = http.fetch(&format!("{scheme}://{HOST}:{}/keys", serve(echo)), None);
        String::from_utf8(body.unwrap()).unwrap()
    };
    assert!(fetch("http", serve(echo), "").starts_with("GET /keys "));
    assert!(fetch("http", serve(echo), "-Dhttp.nonProxyHosts=").starts_with("GET http:"));
    let tunnel = serve(|mut socket| {
        assert!(read_until(&mut socket, "\r\n\r\n")?.starts_with("CONNECT "));
        socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        echo(Stream::handshake(server_context().accept()?, socket)?)
    });
    assert!(fetch("https", tunnel, "-Dhttp.nonProxyHosts=").starts_with("GET /keys "));

    let options = JavaOptions("-Dhttps.proxyHost=p -Dhttp.nonProxyHosts='*.A.test|b.test'".into());
    for (host, is_direct) in [("x.a.test", true), ("b.test", true), ("x.b.test", false)] {
        let url = Url::parse(&format!("https://{host}")).unwrap();
        assert_eq!(proxy::select(&options, &url).unwrap().is_none(), is_direct);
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
        assert_eq!(result, Err(Transient(READ_TIMED_OUT.into())));
    }
}

/// The server echoes the request, and closes without TLS's end marker.
#[tokio::test]
async fn a_form_is_posted_only_to_a_trusted_server() {
    let post = |authority| {
        let context = server_context();
        let port = serve(move |socket| {
            let mut stream = Stream::handshake(context.accept()?, socket.try_clone()?)?;
            let request = read_until(&mut stream, "\r\n\r\nscope=a%20b&c=d_e")?;
            write!(stream, "HTTP/1.1 201 Created\r\n\r\n{request}")?;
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

    let Err(Permanent(error)) = post("foreign-ca") else {
        panic!("no retry makes a server trusted");
    };
    assert!(
        error.contains("CN=") && error.contains("not signed by a trusted authority"),
        "{error}"
    );
    let error = String::from(fetch_response("https", "HTTP/1.1 400 No\r\n\r\n").unwrap_err());
    assert!(error.contains("responded without TLS"), "{error}");
}
