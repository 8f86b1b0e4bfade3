//! `trialog chaos --dependency`: the proxy's sockets, in front of mock services.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};
use trialog_tests::broker::{binary, finish};

const TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the value of `--dependency`.
fn mock_service(serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    format!("my-db={address}")
}

#[test]
fn the_proxy_passes_a_greeting_a_large_stream_and_a_half_close_on_loopback() {
    let service = mock_service(|mut stream| {
        stream.write_all(b"hello")?;
        io::copy(&mut &stream, &mut &stream)?;
        stream.write_all(b"bye")
    });
    let home = tempfile::tempdir().expect("a directory");
    let mut child = Command::new(binary())
        .args(["chaos", "--bind", "127.0.0.2", "--dependency", &service])
        .current_dir(home.path())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a process");
    let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    let address = lines.find_map(|line| {
        let line = line.expect("text");
        Some(line.split_once("TRIALOG_DEPENDENCY_MY_DB=")?.1.to_owned())
    });
    let address = address.expect("an address");

    // This exceeds the buffers of the sockets, so both directions must move at once.
    let sent = Vec::from_iter((0..=250).cycle().take(16 << 20));
    let received = TcpStream::connect(&address).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut received = vec![0; 5];
        stream.read_exact(&mut received)?;
        thread::scope(|scope| {
            scope.spawn(|| {
                (&stream)
                    .write_all(&sent)
                    .and(stream.shutdown(Shutdown::Write))
            });
            (&stream).read_to_end(&mut received)
        })?;
        Ok(received)
    });
    child.kill().and(child.wait()).expect("an end");
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    assert!(received.expect("a stream") == [b"hello", &sent[..], b"bye"].concat());
}

#[test]
fn a_wrong_dependency_is_an_error_before_the_run() {
    let home = tempfile::tempdir().expect("a directory");
    // The port of a client is taken, and accepts no connection.
    let service = mock_service(|stream| io::read_to_string(stream).map(drop));
    let client = TcpStream::connect(&service["my-db=".len()..]).expect("a connection");
    let closed = format!("db={}", client.local_addr().expect("an address"));
    for (arguments, code, text) in [
        (
            &["--dependency", &closed][..],
            78,
            "cannot reach the dependency db",
        ),
        (&["--dependency", "db=localhost"], 64, "NAME=HOST:PORT"),
        (
            &["--dependency", &service, "--dependency", &service],
            64,
            "twice",
        ),
        (&["--faults", "lost-reply"], 78, "see --dependency"),
    ] {
        let mut command = Command::new(binary());
        command.arg("chaos").args(arguments).args(["--", "true"]);
        let (status, _, err) = finish(command.current_dir(home.path()), TIMEOUT);
        assert!(
            status.code() == Some(code) && err.contains(text),
            "{status}: {err}"
        );
    }
    assert!(!home.path().join("chaos-runs").exists());
}

#[test]
fn a_service_that_dies_with_its_client_is_no_finding() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let service = format!("db={}", listener.local_addr().expect("an address"));
    // The first connection is the check before the run. The port closes before the second one does.
    thread::spawn(move || {
        let client = listener.incoming().nth(1);
        drop(listener);
        drop(client);
    });
    let home = tempfile::tempdir().expect("a directory");
    let script = r#"address={db}; read -r < "/dev/tcp/${address/://}""#;
    let mut command = Command::new(binary());
    command.args([
        "chaos",
        "--dependency",
        &service,
        "--",
        "bash",
        "-c",
        script,
    ]);
    let (status, out, err) = finish(command.current_dir(home.path()), TIMEOUT);
    assert!(
        status.code() == Some(2) && out.contains("became unreachable"),
        "{out}{err}"
    );
}

#[test]
#[ignore = "needs kcat"]
fn a_charge_that_is_retried_after_a_lost_reply_is_found_without_its_bytes() {
    let home = tempfile::tempdir().expect("a directory");
    let charges = home.path().join("charges");
    let service = mock_service(move |mut stream| {
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        if let Some(id) = line.strip_prefix("POST /charge PRIVATE ") {
            let mut file = fs::File::options()
                .append(true)
                .create(true)
                .open(&charges)?;
            file.write_all(id.as_bytes())?;
        }
        stream.write_all(b"ok\n")
    });
    let script = r#"kcat -b {bootstrap} -G shop -qu -X auto.offset.reset=earliest orders |
        while read -r id; do
            until (address={my-db}; exec 3<>"/dev/tcp/${address/://}" &&
                echo "POST /charge PRIVATE $id" >&3 && read -r <&3); do sleep 0.1; done
            echo "charged $id"
        done"#;
    let plan = json!({"tail": "1s", "faults": [
        {"kind": "lost-reply", "on": {"pattern": "post /charge", "nth": 3}},
        {"kind": "dependency-outage", "duration": "2s", "on": {"pattern": "POST", "nth": 7}},
    ]});
    fs::write(home.path().join("plan"), plan.to_string()).expect("a file");
    let options = "chaos --json --nodes 1 --plan plan --input orders --feed 5 --processed charges \
                   --expect exactly-once --dependency";
    let mut command = Command::new(binary());
    command.args(options.split_whitespace()).arg(service);
    command.args(["--mark", r"charged (\d+)", "--", "bash", "-c", script]);
    let (_, out, err) = finish(command.env("LC_ALL", "C").current_dir(home.path()), TIMEOUT);

    let result: Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{out}{err}"));
    let finding = &result["findings"][0];
    let path = finding["path"].to_string();
    assert!(
        (&finding["cause"], &finding["count"]) == (&json!("retried-call"), &json!(1))
            && path.contains("the reply was lost")
            && path.contains("a mark with its id")
            && err.contains("Connection refused"),
        "{out}{err}"
    );
    let mut search = Command::new("grep");
    search.args(["-rl", "PRIVATE", "chaos-runs"]);
    let (status, files, _) = finish(search.current_dir(home.path()), TIMEOUT);
    assert_eq!(status.code(), Some(1), "{files}");
}
