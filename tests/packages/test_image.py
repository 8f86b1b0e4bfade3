"""The Kafka image under the commands of Testcontainers modules and of Compose files."""

import shlex
import shutil
from pathlib import Path

import pytest
import yaml
from support import REPOSITORY, TIMEOUT, example

MODULES = yaml.safe_load(Path(__file__).with_name("modules.yaml").read_text())
TOPICS = "kafka-topics --bootstrap-server localhost:9092"


def round_trip(engine, port):
    kcat = ["kcat", "-b", f"127.0.0.1:{port}", "-X", "broker.address.family=v4", "-t", "orders"]
    engine.run(*kcat, "-P", stdin="hello\n")
    assert engine.run(*kcat, "-C", "-c1", "-X", "fetch.wait.max.ms=10") == "hello\n"


@pytest.mark.parametrize("module", MODULES.values(), ids=MODULES)
def test_the_commands_of_a_testcontainers_module(engine, module):
    path = module["path"]
    command = f"while [ ! -f {path} ]; do sleep 0.1; done; {module.get('interpreter', '')} {path}"
    container = engine.create(module["environment"]).start("sh", "-c", command)
    container.copy(path, module["script"])
    if "log" in module:
        container.await_log(module["log"])
    for port in module.get("ports", []):
        container.shell(f"until nc -vz -w 1 localhost {port}; do sleep 0.1; done")
    round_trip(engine, module["port"])
    for failure in ["Permission denied", "not found", "No such file", "ERROR"]:
        assert failure not in container.log()


def test_health_checks_follow_the_node(engine, image):
    checks = [
        shlex.join(image.config["Healthcheck"]["Test"][1:]),
        "nc -z localhost 9092",
        "nc localhost 9092 -zw1",
        "timeout 60 nc -z localhost 9092",
        "timeout -s KILL 60 nc -z localhost 9092",
        "echo >/dev/tcp/localhost/9092",
        "cub kafka-ready -b localhost:9092 1 0",
    ]
    container = engine.create().start().await_log()
    for check in checks:
        container.shell(check)
    server = "--bootstrap-server=localhost:9092"
    assert container.shell(f"kafka-broker-api-versions {server}") == "localhost:9092 (id: 1)\n"
    assert container.shell(f"kafka-cluster.sh cluster-id {server}").startswith("Cluster ID: ")
    assert "fewer than 2" in container.shell("cub kafka-ready -b localhost:9092 2 0", code=1)
    container.stop()
    for check in checks:
        container.shell(check, code=1)


def test_the_compose_file_of_the_manual(engine, image):
    services = yaml.safe_load(example("docs/test-suites.md", "services:"))["services"]
    names = {tag.rpartition("/")[2] for tag in image.tags}
    assert {service["image"] for service in services.values()} == names
    # It must wait for the broker by itself.
    topics = engine.create().start(*shlex.split(services["topics"]["command"]))
    is_created = services["topics"]["healthcheck"]["test"]
    topics.shell(is_created, code=1)
    kafka = engine.create(services["kafka"]["environment"]).start()
    topics.shell(f"until {is_created}; do sleep 0.1; done")
    assert kafka.shell(services["kafka"]["healthcheck"]["test"]) == "orders\n"
    round_trip(engine, 9092)
    assert topics.process.poll() is None, "`up --wait` fails if a service exits"


def test_a_controller_and_a_broker_share_the_default_cluster_id(engine):
    for node, role, listener in [(1, "controller", "CONTROLLER"), (2, "broker", "PLAINTEXT")]:
        environment = {
            "KAFKA_NODE_ID": node,
            "KAFKA_PROCESS_ROLES": role,
            "KAFKA_LISTENERS": f"{listener}://:909{node}",
            "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:9091",
            "KAFKA_LOG_DIRS": "/tmp/kafka-logs",
            "TRIALOG_METRICS": f"127.0.0.1:940{node}",
        }
        container = engine.create(environment).start().await_log()
    assert container.shell(f"{TOPICS} --create --topic t").startswith("Created topic t")


def test_a_mounted_file_replaces_the_defaults(engine):
    container = engine.create()
    directory = container.root / "mnt/shared/config"
    directory.mkdir(parents=True)
    (directory / "server.properties").write_text(
        "node.id=7\nprocess.roles=broker,controller\ncontroller.listener.names=C\n"
        "listeners=PLAINTEXT://:7000,C://:7001\ncontroller.quorum.voters=7@localhost:7001\n"
    )
    container.start().await_log()
    assert "(id: 7)" in container.shell("kafka-broker-api-versions --bootstrap-server kafka:7000")


def test_kafka_topics(engine):
    shell = engine.create().start().await_log().shell
    assert shell(f"{TOPICS} --list; {TOPICS} --describe") == ""
    create = f"{TOPICS} --create --topic=a --config retention.ms=5000 --config segment.ms=7000"
    shell(f"{create}; {create} --if-not-exists; {TOPICS} --create --topic b")
    assert "already exists" in shell(create, code=1)
    assert "3 partitions" in shell(f"{TOPICS} --alter --topic a --partitions 3")
    assert "retention.ms=5000\n  segment.ms=7000" in shell(f"{TOPICS} --describe")
    assert shell(f"{TOPICS} --list") == "a\nb\n"
    assert shell(f"{TOPICS} --list --topic b") == "b\n"
    shell(f"{TOPICS} --delete --topic a; {TOPICS} --delete --topic a --if-exists")
    assert "does not exist" in shell(f"{TOPICS} --describe --topic a", code=1)
    for command, message in [
        (f"{TOPICS} --create --topic c --replica-assignment 1", "assignment is not supported"),
        (f"{TOPICS} --list --partitions 1", "--partitions is not supported"),
        (f"{TOPICS} --delete --if-exists --topic 'b.*'", "patterns are not supported"),
        (f"{TOPICS} --create --topic c --topic d", "given twice"),
        (f"{TOPICS} --create --topic", "needs a value"),
        ("kafka-topics --list", "bootstrap server is missing"),
        ("kafka-acls.sh", "trialog acl"),
    ]:
        assert message in shell(command, code=64)


def test_the_console_producer_and_consumer(engine):
    shell = engine.create().start().await_log().shell
    produce = "kafka-console-producer.sh --bootstrap-server :9092 --topic t"
    consume = "kafka-console-consumer --bootstrap-server :9092 --topic t"
    first = f"{consume} --from-beginning --max-messages 1"
    assert shell(f"{consume} --timeout-ms 0") == ""
    assert shell(f"{first} & echo a | {produce}; wait $!") == "a\n"
    shell(f"echo k:b | {produce} --property parse.key=true --property key.separator=:")
    shell(f"printf 'l\\tc' | {produce} --reader-property parse.key=true")
    assert shell(f"{consume} --timeout-ms 100") == ""
    keys = "--from-beginning --timeout-ms 1000 --property print.key=true"
    assert shell(f"{consume} {keys}") == "null\ta\nk\tb\nl\tc\n"
    offsets = "--property print.offset=true --property key.separator=% --max-messages 1"
    assert shell(f"{consume} --partition 0 --offset 1 {offsets}") == "Offset:1%b\n"
    assert shell(f"{first} --group g; {first} --group g") == "a\nb\n"
    assert "not supported" in shell(f"{produce} --property parse.headers=true", code=64)


def test_the_tools_take_the_syntax_of_kafkas(engine):
    shell = engine.create().start().await_log().shell
    server = "-bootstrap-server :9092"
    shell(f"kafka-topics {server} -create -topic=t -partitions 1 -if-not-exists true")
    shell(f"echo a | kafka-console-producer {server} -topic t")
    shell(f"echo b | kafka-console-producer {server} --compression-codec -topic t -- --ignored")
    consume = f"kafka-console-consumer {server} -topic t -max-messages 2 --from-beginning=true"
    assert shell(consume) == "a\nb\n"
    assert "(id: 1)" in shell(f"kafka-broker-api-versions {server}")
    shell(f"kafka-configs {server} -describe -entity-type users")
    for command in ["cluster-id -b:9092", "cluster --bootstrap-s=:9092"]:
        assert shell(f"kafka-cluster {command}").startswith("Cluster ID: ")
    shell("cub kafka-ready -b:9092 1 30; kafka-storage random")
    assert "--top is not supported" in shell(f"kafka-topics {server} -list -top t", code=64)


def test_kafka_configs_manages_a_scram_user(engine):
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    environment = {
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092,S://localhost:9095",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,S:SASL_PLAINTEXT",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "KAFKA_LISTENER_NAME_S_SCRAM___SHA___512_SASL_JAAS_CONFIG": f"{module} required;",
    }
    shell = engine.create(environment).start().await_log().shell
    configs = "kafka-configs --bootstrap-server :9092 --entity-type users --entity-name alice"
    credentials = "SCRAM-SHA-256=[iterations=8192,password=x],SCRAM-SHA-512=[password=a, b=]"
    shell(f"{configs} --alter --add-config '{credentials}'")
    assert "8192" in shell(f"{configs} --describe")
    login = "trialog topic list -b SASL_PLAINTEXT://:9095 -X sasl.mechanism=SCRAM-SHA-512"
    login += " -X sasl.username=alice -X 'sasl.password=a, b='"
    shell(login)
    shell(f"{configs} --alter --delete-config SCRAM-SHA-512")
    shell(login, code=1)
    assert "only SCRAM" in shell(f"{configs} --alter --add-config producer_byte_rate=1", code=64)


def test_the_module_of_node_creates_its_user_through_zookeeper(engine):
    module = MODULES["node"]
    jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    listeners = module["environment"]["KAFKA_LISTENERS"]
    protocols = module["environment"]["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"]
    environment = module["environment"] | {
        "KAFKA_LISTENERS": f"SECURE://0.0.0.0:9096,{listeners}",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"{protocols},SECURE:SASL_SSL",
        "KAFKA_SSL_PROTOCOL": "TLSv1.2",
        "KAFKA_SSL_KEYSTORE_LOCATION": "/etc/kafka/secrets/server.keystore.pfx",
        "KAFKA_SSL_KEYSTORE_PASSWORD": "store-secret",
        "KAFKA_SSL_KEYSTORE_TYPE": "PKCS12",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-512_SASL_JAAS_CONFIG": jaas,
    }
    container = engine.create(environment)
    fixtures = REPOSITORY / "net/tls/fixtures"
    shutil.copyfile(fixtures / "node.p12", container.root / "etc/kafka/secrets/server.keystore.pfx")
    # A published port, here 19093, is closed inside the container.
    script = module["script"].replace("localhost:9093", "localhost:19093,SECURE://localhost:9096")
    container.copy(module["path"], script)
    container.start("sh", "-c", module["path"]).await_log()
    user = "--entity-type users --entity-name app --add-config 'SCRAM-SHA-512=[password=word]'"
    container.shell(f"kafka-configs --alter --zookeeper localhost:2181 {user}")
    login = "-X security.protocol=SASL_SSL -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=app"
    login += " -X sasl.password=word -X ssl.ca.location=$1/ca.pem"
    # Cargo puts the tests' own librdkafka on that path, which has no TLS.
    listing = f"env -u LD_LIBRARY_PATH kcat -L -b 127.0.0.1:9096 {login}"
    assert "1 brokers" in engine.shell(listing, fixtures)
    other = f"kafka-configs --alter --zookeeper=zookeeper:2181 {user}"
    assert "outside this container" in container.shell(other, code=64)


def test_only_an_embedded_zookeeper_without_data_is_replaced(engine):
    embedded = {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}
    container = engine.create(embedded).start().await_log()
    container.shell("echo kept | trialog produce t")
    container.stop()
    assert container.start().await_log().shell("trialog consume t -e") == "kept\n"

    with_data = engine.create(embedded)
    with_data.shell('echo broker.id=1 >"$KAFKA_LOG_DIR/meta.properties"')
    separate = engine.create({"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"})
    for container, message in [(with_data, "is not empty"), (separate, "is not supported")]:
        assert container.start().process.wait(TIMEOUT) == 78
        assert message in container.log()


def test_it_has_the_licences_of_its_programs(image):
    notices = (image.root / "licenses/THIRD-PARTY-NOTICES.txt").read_text()
    for subject in ["bash-static: common-licenses/GPL", "busybox-static, ", "libc6, ", "zstd-sys "]:
        assert f"\n{subject}" in notices
