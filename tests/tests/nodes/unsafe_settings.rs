//! Settings with which a node would lose records or admit strangers stop it, with exit code 78.
//! Its files are closed to other local users.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use trialog_tests::broker::{binary, free_address, free_port, run};
use trialog_tests::cli::{Process, trialog};
use trialog_tests::tls::fixture;
use trialog_tests::wait::{TIMEOUT, until};

const CONFIG_ERROR: i32 = 78;

/// `trialog start` of a single node in `home`, whose file ends with `lines`. It formats the node.
fn start(home: &Path, lines: &str) -> Process {
    let [broker, controller] = [(); 2].map(|()| free_address());
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://{broker},CONTROLLER://{controller}\ncontroller.quorum.voters=1@{controller}\n{lines}\n"
    );
    fs::write(home.join("server.properties"), text).expect("a file");
    let mut command = Command::new(binary());
    command
        .args(["start", "server.properties"])
        .current_dir(home);
    Process::spawn(command.env("CLUSTER_ID", "dHJpYWxvZy10ZXN0cy0wMQ"))
}

fn await_listeners(node: &Process) {
    until("the node listens", || {
        node.stderr().contains("Advertised listeners")
    });
}

#[test]
fn a_near_miss_of_a_safer_setting_stops_a_node() {
    let home = tempfile::tempdir().expect("a directory");
    for (line, meant) in [
        ("ssl.client.auht=required", "ssl.client.auth"),
        ("authorizer.class.nam=a.Class", "authorizer.class.name"),
        ("log.retention.hour=-1", "log.retention.hours"),
        ("retention.ms=-1", "log.retention.ms"),
    ] {
        let mut node = start(home.path(), &format!("log.dirs=data\n{line}"));
        node.fails(CONFIG_ERROR, &format!("write {meant},"));
        assert!(node.stderr().contains("line 7"), "{}", node.stderr());
    }
    assert!(!home.path().join("data").exists());
    let node = start(home.path(), "log.dirs=data\nretention.ms=1000\nmy.plugin=1");
    await_listeners(&node);
    assert!(node.stderr().contains("unknown property retention.ms"));
}

#[test]
fn a_near_miss_of_the_security_protocol_stops_a_command() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("client.properties");
    fs::write(&file, "security.protocl=SSL\n").expect("a file");
    let (file, address) = (file.display().to_string(), free_address());
    let outcome = trialog(&["topic", "list", "-b", &address, "--command-config", &file]);
    assert_eq!(outcome.code, CONFIG_ERROR, "{}", outcome.text());
    assert!(outcome.stderr.contains("Write security.protocol"));
}

#[test]
fn a_pem_key_without_backslashes_stays_out_of_the_log() {
    let home = tempfile::tempdir().expect("a directory");
    let key = "-----BEGIN PRIVATE KEY-----\nTUlHSEFnRUFNQk1H\nc2VjcmV0\n-----END PRIVATE KEY-----";
    let mut node = start(
        home.path(),
        &format!("log.dirs=data\nssl.keystore.key={key}"),
    );
    node.fails(CONFIG_ERROR, "line 7, which has only a part of a PEM key");
    let log = node.stderr();
    assert!(key.lines().all(|line| !log.contains(line)), "{log}");
}

#[test]
fn a_password_that_java_would_read_differently_is_warned_of() {
    const NAME: &str = "listener.name.plaintext.plain.sasl.jaas.config";
    for (password, is_warned) in [("sésame", true), (r"s\u00e9same", false)] {
        let home = tempfile::tempdir().expect("a directory");
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        let lines = format!("log.dirs=data\n{NAME}={module} required user_a=\"{password}\";");
        let node = start(home.path(), &lines);
        await_listeners(&node);
        let log = node.stderr();
        let warning = format!("{NAME} has a character outside ASCII");
        assert_eq!(log.contains(&warning), is_warned, "{log}");
        assert!(log.is_ascii() && !log.contains("same\""), "{log}");
    }
}

#[test]
fn client_certificates_need_a_trust_store() {
    let home = tempfile::tempdir().expect("a directory");
    let lines = format!(
        "log.dirs=data\nlistener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\n\
         ssl.keystore.type=PEM\nssl.keystore.location={}\nssl.client.auth=required",
        fixture("node.pem")
    );
    start(home.path(), &lines).fails(CONFIG_ERROR, "has no trust store");
    let misnamed = lines.replace("ssl.client", "listener.name.PLAINTEXT.ssl.client");
    let meant = "write listener.name.plaintext.ssl.client.auth,";
    start(home.path(), &misnamed).fails(CONFIG_ERROR, meant);
}

#[test]
fn an_open_controller_beside_a_secured_listener_needs_consent() {
    let home = tempfile::tempdir().expect("a directory");
    let with_controller_on = |host: &str, consent: &str| {
        let (broker, port) = (free_address(), free_port());
        let lines = format!(
            "log.dirs=data\nlisteners=CLIENT://{broker},CONTROLLER://{host}:{port}\n\
             controller.quorum.voters=1@127.0.0.1:{port}\ninter.broker.listener.name=CLIENT\n\
             listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
             listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
             required username=\"node\" password=\"secret\" user_node=\"secret\";\n{consent}"
        );
        start(home.path(), &lines)
    };
    let consent = "trialog.allow.open.controller=true";
    with_controller_on("0.0.0.0", "").fails(CONFIG_ERROR, consent);
    await_listeners(&with_controller_on("0.0.0.0", consent));
    await_listeners(&with_controller_on("127.0.0.1", ""));
}

#[test]
fn other_users_cannot_read_the_files_of_a_node() {
    let home = tempfile::tempdir().expect("a directory");
    let data = home.path().join("data");
    fs::create_dir(&data).expect("a directory");
    fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).expect("its owner");
    let node = start(home.path(), "log.dirs=data");
    until("the node has a metadata log", || {
        data.join("__cluster_metadata-0/00000000000000000000.log")
            .exists()
    });
    node.pause_during(|| {
        let open = run(
            Command::new("find").arg(&data).args(["-perm", "/007"]),
            TIMEOUT,
        );
        assert_eq!(open, "");
    });
}

#[test]
fn a_new_node_needs_a_log_directory() {
    let home = tempfile::tempdir().expect("a directory");
    start(home.path(), "").fails(CONFIG_ERROR, "log.dirs is not set");
    let file = home.path().join("server.properties").display().to_string();
    assert_eq!(trialog(&["format", "-c", &file]).code, CONFIG_ERROR);
}
