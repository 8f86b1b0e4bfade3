//! Real clients against three nodes with ACLs, and with TLS and SASL between the nodes.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use trialog_net::recorder::recordings;
use trialog_sasl::Mechanism;
use trialog_sasl::scram::Hash;
use trialog_tests::broker::{Kind, Setup, binary, finish, free_address, java, root, run};
use trialog_tests::cli::replay;
use trialog_tests::cluster::Cluster;
use trialog_tests::sasl::{self, Issuer, PASSWORD};
use trialog_tests::tls::{self, fixture};
use trialog_tests::wait::until;

const TIMEOUT: Duration = Duration::from_secs(180);
const SCRAM: Mechanism = Mechanism::Scram(Hash::Sha512);

/// The cluster, in which `node` is a super user, `alice` may use the topic and group `secured`, and `bob` has no right.
struct Secured {
    cluster: Cluster,
    issuer: Issuer,
    /// A `SASL_SSL` listener and an `SSL` listener of each node.
    addresses: Vec<[String; 2]>,
    home: tempfile::TempDir,
}

impl Secured {
    fn start(inter_broker: Mechanism, controller: Mechanism) -> Secured {
        let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
        let addresses = std::cell::RefCell::new(Vec::new());
        let record = home.path().join("recordings");
        let secure = |setup: Setup| {
            let [sasl, ssl] = [(); 2].map(|()| free_address());
            // The harness waits for the node on PLAINTEXT, where it has no right.
            let setup = setup
                .with_listener("SASL", "SASL_SSL", &sasl)
                .with_listener("SSL", "SSL", &ssl);
            addresses.borrow_mut().push([sasl, ssl]);
            let setup = sasl::with_all_mechanisms(tls::with_stores(setup), "sasl", &issuer);
            let setup = sasl::with_all_mechanisms(setup, "controller", &issuer);
            sasl::with_scram_users(setup, &["node", "alice", "bob"])
                .with("sasl.mechanism.inter.broker.protocol", inter_broker.name())
                .with("sasl.mechanism.controller.protocol", controller.name())
                .with_arguments(&["--record", record.to_str().unwrap()])
        };
        let properties = [
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
            ),
            ("inter.broker.listener.name", "SASL"),
            ("listener.name.ssl.ssl.client.auth", "required"),
            (
                "ssl.principal.mapping.rules",
                "RULE:^CN=(.*?),O=Trialog$/$1/",
            ),
            ("connections.max.reauth.ms", "5000"),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            ("super.users", "User:node"),
            ("min.insync.replicas", "2"),
            ("offsets.topic.num.partitions", "1"),
        ];
        let cluster = Cluster::start_with(Kind::Trialog, &properties, secure);
        let addresses = addresses.into_inner();
        let secured = Secured {
            cluster,
            issuer,
            addresses,
            home,
        };
        run(
            &mut secured.trialog(
                "node",
                "topic create secured --partitions 1 --replication-factor 3",
            ),
            TIMEOUT,
        );
        secured
    }

    /// A file of Java's client properties.
    fn properties(&self, mechanism: Option<Mechanism>, user: &str) -> PathBuf {
        let text = match mechanism {
            None => "security.protocol=SSL\n".to_owned() + &tls::client_properties(Some(user)),
            Some(mechanism) => {
                let (line, stores) = (
                    sasl::jaas_line(mechanism, user),
                    tls::client_properties(None),
                );
                let mut text = format!(
                    "security.protocol=SASL_SSL\nsasl.mechanism={mechanism}\nsasl.jaas.config={line}\n{stores}"
                );
                if mechanism == Mechanism::OAuthBearer {
                    let url = self.issuer.url("token");
                    text += &format!(
                        "sasl.oauthbearer.token.endpoint.url={url}\nsasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n"
                    );
                }
                text
            }
        };
        let path = self.home.path().join("client.properties");
        fs::write(&path, text).unwrap();
        path
    }

    fn trialog(&self, user: &str, arguments: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(arguments.split(' ')).args([
            "--bootstrap-server",
            &self.addresses[0][0],
            "--command-config",
        ]);
        command.arg(self.properties(Some(SCRAM), user));
        command
    }

    fn tool(
        &self,
        class: &str,
        mechanism: Option<Mechanism>,
        user: &str,
        arguments: &str,
    ) -> Command {
        let mut command = java(class);
        let allowed = format!(
            "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={}",
            self.issuer.url("token")
        );
        let address = &self.addresses[1][usize::from(mechanism.is_none())];
        command
            .env("JDK_JAVA_OPTIONS", allowed)
            .args(arguments.split(' '));
        command
            .args(["--bootstrap-server", address, "--command-config"])
            .arg(self.properties(mechanism, user));
        command
    }

    fn kcat(&self, user: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("kcat");
        // Cargo's library path has the tests' own librdkafka, which is built without TLS.
        command.env_remove("LD_LIBRARY_PATH");
        command
            .args(["-b", &self.addresses[2][0], "-t", "secured"])
            .args(arguments);
        for setting in [
            "security.protocol=SASL_SSL",
            "sasl.mechanism=SCRAM-SHA-256",
            &format!("sasl.username={user}"),
            &format!("sasl.password={PASSWORD}"),
            &format!("ssl.ca.location={}", fixture("ca.pem")),
        ] {
            command.args(["-X", setting]);
        }
        command
    }

    fn read(&self) -> String {
        run(&mut self.kcat("alice", &["-C", "-e"]), TIMEOUT)
    }

    fn await_rights(&self) {
        until("alice may read", || {
            let (status, _, errors) = finish(&mut self.kcat("alice", &["-C", "-e"]), TIMEOUT);
            eprint!("{errors}");
            status.success()
        });
    }
}

#[test]
#[ignore = "needs kcat, python"]
fn librdkafka_and_kafka_python_use_every_mechanism() {
    let mut secured = Secured::start(Mechanism::OAuthBearer, SCRAM);
    let rights = "acl add --principal alice --producer --consumer --topic secured --group secured";
    run(&mut secured.trialog("node", rights), TIMEOUT);
    secured.await_rights();
    let token = secured.issuer.token("alice", |_| {});
    let mut python = Command::new(root().join(".cache/python/bin/python"));
    python
        .arg(root().join("tests/python/security.py"))
        .args(&secured.addresses[0]);
    python.args([
        &fixture("ca.pem"),
        &fixture("alice.pem"),
        &secured.issuer.url("token"),
        &token,
        PASSWORD,
    ]);
    assert_eq!(run(&mut python, TIMEOUT).matches(": ok").count(), 10);

    // The controllers log in to each other before they have loaded any credential.
    secured.cluster.kill_all();
    secured.cluster.start_all();
    assert_eq!(secured.read().lines().count(), 10);
    let (status, _, denial) = finish(&mut secured.kcat("bob", &["-C", "-e"]), TIMEOUT);
    assert!(
        !status.success() && denial.contains("Topic authorization failed"),
        "{denial}"
    );

    secured.cluster.kill_all();
    let record = secured.home.path().join("recordings");
    let files = recordings(&record).unwrap();
    assert_eq!(files.len(), 6);
    for file in files {
        let content = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
        // Every JWT begins with "eyJ", and a SCRAM proof follows "c=biws".
        for secret in [PASSWORD, tls::STORE_PASSWORD, &token[..20], "c=biws"] {
            assert!(!content.contains(secret), "{secret}");
        }
    }
    replay(record);
}

#[test]
#[ignore = "needs kafka, kcat"]
fn javas_tools_use_every_mechanism_and_manage_rights() {
    let secured = Secured::start(SCRAM, Mechanism::Plain);
    let admin = |class, arguments: &str| {
        run(
            &mut secured.tool(class, Some(SCRAM), "node", arguments),
            TIMEOUT,
        )
    };
    const ACLS: &str = "org.apache.kafka.tools.AclCommand";
    const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
    admin(
        ACLS,
        "--add --allow-principal User:alice --allow-principal User:carol --producer --consumer --topic secured --group secured",
    );
    assert!(
        admin(ACLS, "--list --topic secured")
            .contains("principal=User:carol, host=*, operation=WRITE, permissionType=ALLOW")
    );
    let carol = "--entity-type users --entity-name carol";
    admin(
        CONFIGS,
        &format!(
            "--alter {carol} --add-config SCRAM-SHA-512=[iterations=8192,password={PASSWORD}]"
        ),
    );
    admin(
        CONFIGS,
        &format!("--alter {carol} --add-config producer_byte_rate=1000000"),
    );
    let described = admin(CONFIGS, &format!("--describe {carol}"));
    assert!(
        described.contains("SCRAM-SHA-512=iterations=8192")
            && described.contains("producer_byte_rate=1000000"),
        "{described}"
    );
    secured.await_rights();

    let produce = |mechanism, user, records: &str| {
        let arguments = format!("--topic secured --acks -1 {records}");
        finish(
            &mut secured.tool(
                "org.apache.kafka.tools.VerifiableProducer",
                mechanism,
                user,
                &arguments,
            ),
            TIMEOUT,
        )
    };
    for mechanism in Mechanism::ALL.map(Some).into_iter().chain([None]) {
        let (_, out, err) = produce(mechanism, "alice", "--max-messages 1");
        assert!(out.contains("\"acked\":1,"), "{mechanism:?}: {out}{err}");
    }
    // This outlasts a session.
    let (_, out, err) = produce(Some(SCRAM), "carol", "--max-messages 14 --throughput 2");
    assert!(out.contains("\"acked\":14,"), "{out}{err}");
    let (_, out, err) = produce(Some(SCRAM), "bob", "--max-messages 1");
    assert!(
        out.contains("AuthorizationException") || err.contains("AuthorizationException"),
        "{out}{err}"
    );
    let consume = "--topic secured --group secured --from-beginning --max-messages 19";
    let consumer = "org.apache.kafka.tools.consumer.ConsoleConsumer";
    let read = run(
        &mut secured.tool(consumer, Some(Mechanism::OAuthBearer), "alice", consume),
        TIMEOUT,
    );
    // The tool prints its warnings first.
    assert!(read.ends_with(&secured.read()), "{read}");
    admin(ACLS, "--remove --force --topic secured");
    until("alice may not read", || {
        !finish(&mut secured.kcat("alice", &["-C", "-e"]), TIMEOUT)
            .0
            .success()
    });
    for node in secured.cluster.all_running() {
        let log = node.log();
        assert!(
            !log.contains("session has expired") && !log.contains(PASSWORD),
            "{log}"
        );
    }
}
