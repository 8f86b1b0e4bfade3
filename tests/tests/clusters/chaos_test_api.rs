//! `trialog chaos --test-api`: the manual's test in Go, and the limits of the HTTP interface.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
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

/// The process, the address of its interface, and its token.
fn start(home: &Path, arguments: &[&str]) -> (Child, String, String) {
    let mut child = Command::new(binary())
        .args(["chaos", "--test-api"])
        .args(arguments)
        .current_dir(home)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(fs::File::create(home.join("log")).expect("a file"))
        .spawn()
        .expect("a process");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let line = lines.next().expect("a line").expect("text");
    let greeting: Value = serde_json::from_str(&line).expect("JSON");
    let [url, token] = ["url", "token"].map(|field| greeting[field].as_str().expect(field));
    let (_, address) = url.split_once("//").expect("a URL");
    (child, address.to_owned(), token.to_owned())
}

#[test]
fn the_interface_starts_only_the_command_of_its_command_line() {
    let home = tempfile::tempdir().expect("a directory");
    let rule = "--nodes 1 --input a --processed-by-test --expect exactly-once -- sh -c";
    let script = "cat; echo >> starts; exec sleep 600";
    let arguments = Vec::from_iter(rule.split(' ').chain([script]));
    let (mut child, address, token) = start(home.path(), &arguments);
    let call = |request, token: &str, body: &str, status, text| {
        let stream = connect(&address, &(head(request, token, body.len()) + body));
        assert_response(stream, status, text);
    };
    let starts = || fs::read(home.path().join("starts")).map_or(0, |lines| lines.len());
    call("POST /application", "wrong", "", 401, "Bearer TOKEN");
    call(
        "POST /application",
        &token,
        r#"["true"]"#,
        400,
        "only the command line",
    );
    assert_eq!(starts(), 0);
    for _ in 0..2 {
        call("POST /application", &token, "", 200, r#""instances":1"#);
    }
    let deadline = Instant::now() + TIMEOUT;
    while starts() == 0 {
        assert!(Instant::now() < deadline, "the application has not started");
        std::thread::sleep(Duration::from_millis(20));
    }
    let ids = r#"{"processed": [1, "2"]}"#;
    call("POST /verdict", &token, ids, 409, "may still store results");
    call("POST /recovery", &token, "", 400, "needs `processed`");
    call(
        "POST /recovery",
        &token,
        r#"{"processed": [[1]]}"#,
        400,
        "a string or a number",
    );
    call("POST /recovery", &token, ids, 200, "recovering");
    call("POST /application", &token, "", 409, "before it");
    assert_eq!(child.wait().expect("an exit").code(), Some(2));
    assert_eq!(starts(), 1);
}

#[test]
fn the_interface_needs_its_token_and_bounds_each_request() {
    let home = tempfile::tempdir().expect("a directory");
    let (mut child, address, token) = start(home.path(), &["--bind", "127.0.0.2"]);
    let (address, token) = (address.as_str(), token.as_str());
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
        ("POST /faults", kill, 400, "needs a command"),
        ("POST /faults", absent, 400, "node 4"),
        ("GET /faults/0", "", 404, "no fault 0"),
        ("GET /verdict", "", 404, "POST /verdict"),
        ("POST /application", "", 400, "no application to start"),
        (
            "POST /verdict",
            r#"{"processed": []}"#,
            400,
            "--processed-by-test",
        ),
        ("POST /faults", valid, 200, r#""state":"waiting""#),
        ("DELETE /faults/0", "", 200, r#""state":"disarmed""#),
        ("POST /verdict", "", 200, "no client connected"),
        ("POST /verdict", "", 200, "inconclusive without a rule"),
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
