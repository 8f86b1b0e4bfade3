//! How the commands connect and report a rejection: address prefixes, kcat's files, ACL denials and connection limits.

use std::net::TcpStream;
use std::process::Command;

use trialog_tests::broker::{Broker, Kind, Setup, binary, free_address};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::client::Client;
use trialog_tests::sasl::{self, Issuer, PASSWORD};
use trialog_tests::tls::{self, fixture};
use trialog_tests::wait::until;

/// A node's plaintext, SSL and SASL_SSL listeners, and the client files for them.
struct Listeners {
    broker: Broker,
    ssl: String,
    sasl: String,
    issuer: Issuer,
}

impl Listeners {
    fn start(adjust: impl FnOnce(Setup) -> Setup) -> Listeners {
        let issuer = Issuer::start();
        let [ssl, sasl] = [(); 2].map(|()| free_address());
        let setup = Setup::temporary(Kind::Trialog);
        let setup = sasl::with_all_mechanisms(tls::with_stores(setup), "login", &issuer)
            .with_listener("LOGIN", "SASL_SSL", &sasl)
            .with_listener("MUTUAL", "SSL", &ssl)
            .with("listener.name.mutual.ssl.client.auth", "required")
            .with("offsets.topic.num.partitions", "1");
        Listeners {
            broker: adjust(setup).format_and_start(),
            ssl,
            sasl,
            issuer,
        }
    }

    /// Starts a command with `properties` as its `--command-config`.
    fn spawn(&self, properties: &str, arguments: &str) -> Process {
        let file = tempfile::NamedTempFile::new_in(self.broker.home()).unwrap();
        let (_, path) = file.keep().unwrap();
        std::fs::write(&path, properties).unwrap();
        let mut command = Command::new(binary());
        command.args(arguments.split(' '));
        Process::spawn(command.arg("--command-config").arg(path))
    }

    /// A file for kcat that logs in with a password.
    fn password_file(&self, mechanism: &str, user: &str, password: &str) -> String {
        format!(
            "metadata.broker.list={}\nsecurity.protocol=sasl_ssl\nssl.ca.location={}\nsasl.mechanisms={mechanism}\nsasl.username={user}\nsasl.password={password}\n",
            self.sasl,
            fixture("ca.pem")
        )
    }

    /// A file for kcat with the certificate of alice. Only the prefix of the address selects TLS.
    fn certificate_file(&self) -> String {
        let pem = std::fs::read_to_string(fixture("alice.pem")).unwrap();
        let (key, certificate) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());
        let key_path = self.broker.home().join("alice.key");
        std::fs::write(&key_path, key).unwrap();
        format!(
            "bootstrap.servers=SSL://{}\nssl.ca.location={}\nssl.key.location={}\nssl.certificate.pem={}\nssl.endpoint.identification.algorithm=none\nenable.ssl.certificate.verification=true\n",
            self.ssl,
            fixture("ca.pem"),
            key_path.display(),
            certificate.replace('\n', "")
        )
    }

    /// A file for kcat that logs in with a token for bob.
    fn token_file(&self) -> String {
        format!(
            "bootstrap.servers=SASL_SSL://{}\nssl.ca.location={}\nsasl.mechanisms=OAUTHBEARER\nsasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=bob\n\
             sasl.oauthbearer.client.secret={PASSWORD}\nsasl.oauthbearer.token.endpoint.url={}\nsasl.oauthbearer.extensions=cluster=one\n",
            self.sasl,
            fixture("ca.pem"),
            self.issuer.url("token")
        )
    }
}

#[test]
fn the_files_of_kcat_work_and_a_prefix_never_falls_back_to_clear_text() {
    let node = Listeners::start(|setup| setup);
    let plaintext = node.broker.bootstrap();
    let odd = r#"a\user"; #=\"#;
    Cli(plaintext.clone()).pipe("user set carol", odd);
    let plain = node.password_file("PLAIN", "alice", PASSWORD);
    for file in [
        plain.clone(),
        node.password_file("SCRAM-SHA-512", "carol", odd),
        node.certificate_file(),
        node.token_file(),
        format!("bootstrap.servers=INTERNAL://{plaintext}"),
    ] {
        let mut command = node.spawn(&file, "topic list");
        assert_eq!((command.wait(), command.stderr()), (0, String::new()));
    }
    let trust = format!("ssl.ca.location={}", fixture("ca.pem"));
    for (file, prefix, code, message) in [
        (&*trust, "SSL", 2, "the port may not use TLS"),
        ("", "SASL_PLAINTEXT", 78, "needs sasl.mechanism"),
        ("", "https", 78, "Set security.protocol=SSL"),
        (
            "security.protocol=PLAINTEXT",
            "SSL",
            78,
            "remove the prefix",
        ),
        (
            "ssl.ca.location=missing",
            "SSL",
            78,
            "ssl.ca.location=missing",
        ),
    ] {
        node.spawn(file, &format!("topic list -b {prefix}://{plaintext}"))
            .fails(code, message);
    }
    for (file, code, message) in [
        (plain.replace(PASSWORD, "wrong"), 1, "rejected the login"),
        (plain.replace(PASSWORD, ""), 78, "must be set together"),
        (plain.clone() + "sasl.jaas.config=x", 78, "are both set"),
        (plain.replace("ca.pem", "foreign-ca.pem"), 1, "not signed"),
    ] {
        node.spawn(&file, "topic list").fails(code, message);
    }
}

#[test]
fn a_denial_names_the_user_and_the_operation() {
    let node = Listeners::start(|setup| {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        setup
            .with("authorizer.class.name", authorizer)
            .with("super.users", "User:ANONYMOUS")
    });
    let admin = Cli(node.broker.bootstrap());
    admin.pipe("produce t", "record\n");
    admin.text("acl add --principal alice --topic * --group g --operation describe");
    admin.text("acl add --principal alice --topic other --operation write");
    let alice = node.password_file("PLAIN", "alice", PASSWORD);
    for (command, permission) in [
        ("produce t", "write on the topic"),
        ("produce new", "create on the topic"),
        ("consume t -e", "read on the topic"),
        ("consume t -e -g g", "read on the group"),
        ("topic create new", "create on the topic"),
        ("topic delete t", "delete on the topic"),
        ("topic alter t --partitions 2", "alter on the topic"),
        ("topic describe t", "describe-configs on the topic"),
        ("group describe other", "describe on the group"),
        ("transaction fence id", "describe on the transactional id"),
        (
            "cluster config -X log.retention.ms=1",
            "-configs on the cluster",
        ),
        ("acl remove --all --topic t", "alter on the cluster"),
    ] {
        let mut command = node.spawn(&alice, command);
        if permission.starts_with("write") {
            command.write("record\n");
        }
        command.fails(1, "the ACLs do not allow User:alice the operation ");
        command.fails(1, permission);
    }
    node.spawn(&alice, "status")
        .fails(1, "allows describe on the cluster for User:alice");
    node.spawn(&node.token_file(), "user list")
        .fails(1, "User:bob the operation describe on the cluster");
    node.spawn(&node.certificate_file(), "user list")
        .fails(1, "the user of the certificate \"CN=alice");
}

/// Expects `status` and another command to name the connection limit, with and without TLS.
fn assert_limit_is_named(node: &Listeners, limit: &str) {
    let plaintext = format!("bootstrap.servers={}", node.broker.bootstrap());
    let files = [plaintext, node.certificate_file()];
    let commands = files.map(|file| {
        ["status", "topic list --timeout 15s"].map(|command| node.spawn(&file, command))
    });
    for mut command in commands.into_iter().flatten() {
        command.fails(2, limit);
        assert!(!command.stderr().contains("TLS"));
    }
}

#[test]
fn the_limit_of_an_address_is_not_mistaken_for_tls() {
    let node = Listeners::start(|setup| setup);
    let cli = Cli(node.broker.bootstrap());
    let _idle = node.broker.client();
    cli.text("cluster config -X max.connections.per.ip=1");
    until("the limit applies", || cli.spawn("topic list").wait() == 2);
    assert_limit_is_named(&node, "connection limit (max.connections.per.ip");
}

#[test]
fn the_limit_of_a_broker_is_not_mistaken_for_tls() {
    let node = Listeners::start(|setup| setup.with("max.connections", "8"));
    let connect = |_| TcpStream::connect(node.broker.bootstrap()).unwrap();
    let _idle = Vec::from_iter((0..12).map(connect));
    assert_limit_is_named(&node, "connection limit (max.connections");
}

#[test]
fn the_open_file_limit_is_not_mistaken_for_tls() {
    let setup = Setup::temporary(Kind::Trialog);
    let setup = setup.with_open_files(256);
    setup.format();
    let broker = setup.start();
    let mut idle = Vec::new();
    while let Ok(mut client) = Client::connect(&broker.bootstrap())
        && client.metadata().is_ok()
    {
        idle.push(client);
        assert!(idle.len() < 256, "clients are not limited");
    }
    let mut status = Command::new(binary());
    let mut status = Process::spawn(status.args(["status", "-b", &broker.bootstrap()]));
    status.fails(2, "open file limit");
    assert!(!status.stderr().contains("TLS"));
}

#[test]
fn client_properties_on_the_command_line_log_in_and_override_the_file() {
    let node = Listeners::start(|setup| setup);
    let file = node.password_file("PLAIN", "alice", PASSWORD);
    let succeeds = |file: &str, arguments: &str| {
        let mut command = node.spawn(file, arguments);
        assert_eq!((command.wait(), command.stderr()), (0, String::new()));
        command.stdout()
    };
    let run = |arguments: &str, flag: &str| {
        let mut command = Command::new(binary());
        command.args(arguments.split(' '));
        command.args(file.lines().flat_map(|line| [flag, line]));
        // A flag overrides the environment.
        command.env("TRIALOG_BOOTSTRAP_SERVER", &node.ssl);
        let mut command = Process::spawn(&mut command);
        assert_eq!((command.wait(), command.stderr()), (0, String::new()));
        command.stdout()
    };
    run("topic create t -X retention.ms=77000", "--command-property");
    assert!(run("topic describe t", "-X").contains("77000"));
    run("consume t -e", "-X");

    node.spawn(&file, "topic list -X sasl.password=wrong")
        .fails(1, "rejected the login");
    let other = node.password_file("GSSAPI", "alice", PASSWORD);
    let listed = succeeds(&other, "topic list --json -X sasl.mechanism=PLAIN");
    assert!(listed.contains(r#""name":"t""#), "{listed}");
}
