//! Properties as operators write them: relative directories, shell syntax and flush settings. Also an abstract `NOTIFY_SOCKET`.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{binary, free_address};
use trialog_tests::cli::Process;
use trialog_tests::client::Client;
use trialog_tests::transactional::call;
use trialog_tests::wait::until;
use trialog_wire::wire::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use trialog_wire::wire::describe_log_dirs_response::DescribeLogDirsResult;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, ErrorCode, IncrementalAlterConfigsRequest,
};

/// Writes a `server.properties` that begins with `lines`, and returns the broker's address.
fn configure(home: &Path, lines: &str) -> String {
    let [broker, controller] = [(); 2].map(|()| free_address());
    let text = format!(
        "{lines}\nprocess.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://{broker},CONTROLLER://{controller}\ncontroller.quorum.voters=1@{controller}\n"
    );
    std::fs::write(home.join("server.properties"), text).unwrap();
    broker
}

/// `trialog start` in `home`. It formats new directories.
fn start_command(home: &Path) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["start", "server.properties"])
        .current_dir(home);
    command.env("CLUSTER_ID", "dHJpYWxvZy10ZXN0cy0wMQ");
    command
}

fn start(home: &Path, lines: &str) -> (Process, Client) {
    let address = configure(home, lines);
    let node = Process::spawn(&mut start_command(home));
    until("the node serves", || {
        Client::connect(&address).is_ok_and(|mut client| client.serves(false))
    });
    (node, Client::connect(&address).unwrap())
}

fn set_dynamic(client: &mut Client, name: &str, value: &str) -> ErrorCode {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configs: vec![AlterableConfig {
                name: name.to_owned().into(),
                value: Some(value.to_owned().into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    call(client, 1, &request).responses[0].error_code
}

fn log_dirs(client: &mut Client) -> Vec<DescribeLogDirsResult> {
    let request = DescribeLogDirsRequest {
        topics: None,
        ..Default::default()
    };
    call(client, 5, &request).results
}

#[test]
fn relative_log_directories_are_described_moved_to_and_cordoned_by_absolute_path() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().canonicalize().unwrap();
    let [a, b] = ["a", "b"].map(|name| format!("{}/{name}", home.display()));
    let lines = format!("log.dirs=a/,b\nmetadata.log.dir={a}\ncordoned.log.dirs={b}");
    let (_node, mut client) = start(&home, &lines);
    let paths = Vec::from_iter(
        log_dirs(&mut client)
            .iter()
            .map(|dir| dir.log_dir.to_string()),
    );
    assert_eq!(paths, [a.clone(), b.clone()]);
    let cordons =
        |client: &mut Client| Vec::from_iter(log_dirs(client).iter().map(|dir| dir.is_cordoned));
    assert_eq!(cordons(&mut client), [false, true]);
    client.create_topic("t", 1, &[]).unwrap();
    client.touch("t", 1).unwrap();
    assert!(home.join("a/t-0").exists());

    for (path, expected) in [
        (&*a, [true, false]),
        ("b", [false, true]),
        ("a/", [true, false]),
    ] {
        assert_eq!(
            set_dynamic(&mut client, "cordoned.log.dirs", path),
            ErrorCode::NONE
        );
        until("the cordon applies", || cordons(&mut client) == expected);
    }
    assert_ne!(
        set_dynamic(&mut client, "cordoned.log.dirs", "/b"),
        ErrorCode::NONE
    );

    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: b.into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: "t".into(),
                partitions: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call(&mut client, 2, &request);
    assert_eq!(
        response.results[0].partitions[0].error_code,
        ErrorCode::NONE
    );
    until("the replica has moved", || home.join("b/t-0").exists());
}

#[test]
fn shell_syntax_in_a_value_gets_a_warning_that_names_it() {
    let home = tempfile::tempdir().unwrap();
    for (value, cause) in [
        ("\"data\"", "Leave out the quotes"),
        ("data # main disk", "Move the comment"),
        ("~/data", "Write the full path: ~ is not expanded"),
        ("$HOME/data", "Write the value out"),
    ] {
        let (mut node, _) = start(home.path(), &format!("log.dirs={value}"));
        let warning = format!(
            "server.properties, line 1: log.dirs is taken literally, as `{value}`. {cause}"
        );
        assert!(node.stderr().contains(&warning), "{}", node.stderr());
        assert!(home.path().join(value).join("meta.properties").exists());
        node.stop();
    }
    configure(
        home.path(),
        "log.dirs=data\nnum.partitions=3 # one per consumer",
    );
    Process::spawn(&mut start_command(home.path())).fails(78, "type INT. Move the comment");
}

#[test]
fn every_flush_property_that_weakens_durability_gets_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let (mut node, _) = start(home.path(), "log.dirs=data\nlog.flush.interval.messages=1");
    assert!(!node.stderr().contains("durability"), "{}", node.stderr());
    node.stop();

    let settings = [
        "log.flush.interval.ms=1000",
        "log.flush.interval.messages=2",
        "log.flush.scheduler.interval.ms=500",
    ];
    let (node, mut client) = start(
        home.path(),
        &format!("log.dirs=data\n{}", settings.join("\n")),
    );
    client.create_topic("t", 1, &[("flush.ms", "5")]).unwrap();
    assert_eq!(
        set_dynamic(&mut client, "log.flush.interval.ms", "7"),
        ErrorCode::NONE
    );
    for setting in settings
        .into_iter()
        .chain(["topic t: flush.ms=5", "broker 1: log.flush.interval.ms=7"])
    {
        until(setting, || {
            node.stderr()
                .contains(&format!("{setting} weakens durability"))
        });
    }
}

#[test]
fn an_abstract_notify_socket_gets_the_notifications() {
    let home = tempfile::tempdir().unwrap();
    let name = format!("trialog-test{}", home.path().display());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let notification = || {
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer).unwrap();
        buffer[..length].to_vec()
    };
    configure(home.path(), "log.dirs=data");
    let mut node =
        Process::spawn(start_command(home.path()).env("NOTIFY_SOCKET", format!("@{name}")));
    assert_eq!(notification(), b"READY=1\n");
    node.stop();
    assert_eq!(notification(), b"STOPPING=1\n");
}
