//! `trialog chaos --test-api`: the manual's test in Go, and the limits of the HTTP interface.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use serde_json::Value;
use trialog_tests::broker::{binary, finish, root};

const TIMEOUT: Duration = Duration::from_secs(600);

fn connect(address: &str, bytes: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream.write_all(bytes.as_bytes()).expect("a request");
    stream
}

fn head(request: &str, token: &str, length: usize) -> String {
    format!(
        "{request} HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n"
    )
}

fn assert_response(stream: TcpStream, status: u16, text: &str) {
    let response = io::read_to_string(stream).expect("a response");
    assert!(
        response.starts_with(&format!("HTTP/1.1 {status} ")) && response.contains(text),
        "expected {status} with {text}: {response}"
    );
}

#[test]
fn the_interface_needs_its_token_and_bounds_each_request() {
    let home = tempfile::tempdir().expect("a directory");
    let mut child = Command::new(binary())
        .args(["chaos", "--test-api", "--bind", "127.0.0.2"])
        .current_dir(home.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(fs::File::create(home.path().join("log")).expect("a file"))
        .spawn()
        .expect("a process");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let line = lines.next().expect("a line").expect("text");
    let greeting: Value = serde_json::from_str(&line).expect("JSON");
    let [url, token] = ["url", "token"].map(|field| greeting[field].as_str().expect(field));
    let (_, address) = url.split_once("//").expect("a URL");
    assert!(address.starts_with("127.0.0.1:"), "{address}");

    // The other requests are served while this body is missing.
    let slow = connect(address, &head("POST /faults", token, 100));
    for wrong in ["", "0", &token[1..], &format!("{token}0")] {
        let stream = connect(address, &head("POST /verdict", wrong, 0));
        assert_response(stream, 401, "Bearer TOKEN");
    }
    let large = " ".repeat((16 << 10) + 1);
    let kill = r#"{"kind": "instance-kill"}"#;
    let absent = r#"{"kind": "pause", "node": 4}"#;
    let valid = r#"{"kind": "lost-response", "on": {"request": "commit"}}"#;
    for (request, body, status, text) in [
        ("POST /faults", &*large, 413, "more than 16384 bytes"),
        ("POST /faults", "{", 400, "invalid fault"),
        ("POST /faults", kill, 400, "needs an application"),
        ("POST /faults", absent, 400, "node 4"),
        ("GET /faults/0", "", 404, "no fault 0"),
        ("GET /verdict", "", 404, "POST /verdict"),
        ("POST /faults", valid, 200, r#""state":"waiting""#),
        ("DELETE /faults/0", "", 200, r#""state":"disarmed""#),
        ("POST /verdict", "", 200, "no client connected"),
        ("POST /faults", valid, 409, "before it"),
    ] {
        let stream = connect(address, &(head(request, token, body.len()) + body));
        assert_response(stream, status, text);
    }
    // A run lists each kind of fault that it may draw.
    let verdict = connect(address, &head("POST /verdict", token, 0));
    assert_response(verdict, 200, r#""faults":[]"#);
    assert_response(slow, 408, "did not arrive");

    // This closes its stdin.
    assert_eq!(child.wait().expect("an exit").code(), Some(2));
    assert!(home.path().join("chaos-runs/seed-1/report.html").exists());
    let patterns = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&patterns, token).expect("a write");
    let mut search = Command::new("grep");
    search.arg("-rlFf").arg(patterns.path()).arg(home.path());
    let (status, files, _) = finish(&mut search, TIMEOUT);
    assert_eq!(status.code(), Some(1), "{files}");
}

#[test]
#[ignore = "needs go"]
fn the_go_test_of_the_manual_passes_only_with_idempotence() {
    let page = fs::read_to_string(root().join("docs/faults-in-tests.md")).expect("the page");
    let (_, rest) = page.split_once("```go\n").expect("the example");
    let (example, _) = rest.split_once("```").expect("its end");
    let home = tempfile::tempdir().expect("a directory");
    for file in ["go.mod", "go.sum"] {
        let source = root().join("sim/examples/chaos/go").join(file);
        fs::copy(source, home.path().join(file)).expect("a copy");
    }
    std::os::unix::fs::symlink(binary(), home.path().join("trialog")).expect("a link");
    let path = env::var("PATH").expect("a PATH");
    let test = |source: &str| {
        fs::write(home.path().join("orders_test.go"), source).expect("a write");
        let mut command = Command::new("go");
        command
            .args(["test", "-buildvcs=false", "-vet=off", "-count=1"])
            .env("PATH", format!("{}:{path}", home.path().display()))
            .current_dir(home.path());
        let (status, out, err) = finish(&mut command, TIMEOUT);
        (status.success(), out + &err)
    };
    let (has_passed, output) = test(example);
    assert!(has_passed, "{output}");
    let option = "NewClient(kgo.DisableIdempotentWrite(), ";
    let (has_passed, output) = test(&example.replace("NewClient(", option));
    assert!(
        !has_passed && output.contains("VIOLATED duplicated"),
        "{output}"
    );
}
