//! Runs the pods of the rendered Helm chart as processes, in place of a kubelet. Only hosts, ports and paths differ.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use serde_json::{Value, json};
use trialog_base::config::units;
use trialog_tests::broker::{binary, free_port, root};
use trialog_tests::cli::Process;
use trialog_tests::client::{Client, text};
use trialog_tests::guide;
use trialog_tests::metrics::status;
use trialog_tests::tls::fixture;
use trialog_tests::wait::until;

const DOMAIN: &str = "trialog-nodes.logs.svc.cluster.local";
const SECURED: &str = "tls.secretName=tls,scram.secretName=admin";
const EXTERNAL: &str = "external.enabled=true,external.host=kafka-{ordinal}.test";
const PASSWORD: &str = "a $ecret]=";
const PASSWORD_MOUNT: &str = "/etc/trialog/scram-secret";

/// A template that prints the documents of a YAML file as one line of JSON.
const TO_JSON: &str = r#"{{ $items := list }}{{ range splitList "\n---\n" (.Files.Get "rendered") }}{{ $items = append $items (fromYaml .) }}{{ end -}}
{{ dict "apiVersion" "v1" "kind" "List" "items" $items | toJson }}"#;

fn helm_template(chart: &Path, values: &str) -> Process {
    helm_template_with(chart, "--set", values)
}

fn helm_template_with(chart: &Path, flag: &str, values: &str) -> Process {
    let cached = root().join(".cache/helm/bin/helm");
    let helm = if cached.exists() {
        cached
    } else {
        "helm".into()
    };
    let flags = ["--namespace=logs", "--kube-version=1.35.0", flag, values];
    Process::spawn(
        Command::new(helm)
            .args(["template", "trialog"])
            .arg(chart)
            .args(flags),
    )
}

fn chart() -> PathBuf {
    root().join("bin/deploy/helm/trialog")
}

/// The chart's objects by kind, and its Services by name.
fn render(values: &str) -> BTreeMap<String, Value> {
    let converter = tempfile::tempdir().unwrap();
    let write = |name, text: &str| fs::write(converter.path().join(name), text).unwrap();
    fs::create_dir(converter.path().join("templates")).unwrap();
    write("Chart.yaml", "apiVersion: v2\nname: json\nversion: 1.0.0\n");
    write("templates/list.yaml", TO_JSON);
    write("rendered", &output(helm_template(&chart(), values)));
    let text = output(helm_template(converter.path(), "unused=1"));
    let line = text.lines().find(|line| line.starts_with('{')).unwrap();
    let list: Value = serde_json::from_str(line).unwrap();
    let entry = |object: &Value| {
        let key = match string(&object["kind"]) {
            "Service" => string(&object["metadata"]["name"]),
            kind => kind,
        };
        (key.to_owned(), object.clone())
    };
    items(&list["items"]).iter().map(entry).collect()
}

fn output(mut process: Process) -> String {
    assert_eq!(process.wait(), 0);
    process.stdout()
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

/// An installed chart.
struct Release {
    home: tempfile::TempDir,
    objects: BTreeMap<String, Value>,
    /// The real port for each pod and container port.
    ports: BTreeMap<(usize, u16), u16>,
    running: BTreeMap<usize, Process>,
    /// The current entry of the secret `admin`.
    password: &'static str,
}

impl Release {
    fn install(values: &str) -> Release {
        let home = tempfile::tempdir().unwrap();
        let pem = fs::read_to_string(fixture("node.pem")).unwrap();
        let block = |label: &str| {
            let end = format!("-----END {label}-----\n");
            &pem[pem.find(&format!("-----BEGIN {label}")).unwrap()
                ..pem.rfind(&end).unwrap() + end.len()]
        };
        let tls = home.path().join("tls");
        fs::create_dir(&tls).unwrap();
        fs::write(tls.join("tls.key"), block("PRIVATE KEY")).unwrap();
        fs::write(tls.join("tls.crt"), block("CERTIFICATE")).unwrap();
        fs::write(tls.join("tls-combined.pem"), &pem).unwrap();
        fs::copy(fixture("ca.pem"), tls.join("ca.crt")).unwrap();
        let ports = (0..4)
            .flat_map(|pod| [9092, 9093, 9094, 9095, 9404].map(|port| ((pod, port), free_port())));
        Release {
            home,
            objects: render(values),
            ports: ports.collect(),
            running: BTreeMap::new(),
            password: PASSWORD,
        }
    }

    fn template(&self) -> &Value {
        &self.objects["StatefulSet"]["spec"]["template"]
    }

    fn container(&self) -> &Value {
        &self.template()["spec"]["containers"][0]
    }

    fn volume(&self, pod: usize) -> PathBuf {
        self.home.path().join(format!("data-{pod}"))
    }

    /// Holds a pod's variable from the secret, which keeps its value until the pod restarts.
    fn password_variable(&self, pod: usize) -> PathBuf {
        self.home.path().join(format!("password-variable-{pod}"))
    }

    /// Updates a pod's mount of the secret, as its kubelet does some time after an edit.
    fn mount_password(&self, pod: usize) {
        let mounts = items(&self.container()["volumeMounts"]);
        if mounts
            .iter()
            .any(|mount| mount["mountPath"] == PASSWORD_MOUNT)
        {
            let directory = PathBuf::from(self.localize(pod, PASSWORD_MOUNT));
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("next"), self.password).unwrap();
            fs::rename(directory.join("next"), directory.join("password")).unwrap();
        }
    }

    fn metrics(&self, pod: usize) -> String {
        format!("127.0.0.1:{}", self.ports[&(pod, 9404)])
    }

    fn localize(&self, pod: usize, text: &str) -> String {
        let mut text = text.to_owned();
        for (&(owner, port), real) in &self.ports {
            text = text.replace(
                &format!("trialog-{owner}.{DOMAIN}:{port}"),
                &format!("localhost:{real}"),
            );
            text = text.replace(
                &format!("kafka-{owner}.test:{port}"),
                &format!("localhost:{real}"),
            );
            if owner == pod {
                text = text.replace(&format!("0.0.0.0:{port}"), &format!("127.0.0.1:{real}"));
            }
        }
        let replicas = self.objects["StatefulSet"]["spec"]["replicas"]
            .as_u64()
            .unwrap();
        let all =
            Vec::from_iter((0..usize::try_from(replicas).unwrap()).map(|pod| self.metrics(pod)));
        let home = self.home.path().display();
        text.replace(&format!("{DOMAIN}:9404"), &all.join(","))
            .replace("/data/store", &format!("{home}/store"))
            .replace("/etc/trialog/tls", &format!("{home}/tls"))
            .replace(PASSWORD_MOUNT, &format!("{home}/scram-{pod}"))
            .replace("/etc/trialog/config", &format!("{home}/config-{pod}"))
            .replace("/var/lib/trialog", &self.volume(pod).display().to_string())
    }

    /// Runs the binary with the environment of `container`, and expands `$(NAME)` as Kubernetes does.
    fn spawn<'a>(
        &self,
        pod: usize,
        container: &Value,
        arguments: impl Iterator<Item = &'a str>,
    ) -> Process {
        let expand = |text: &str, variables: &[(&str, String)]| {
            let replace = |text: String, (name, value): &(&str, String)| {
                text.replace(&format!("$({name})"), value)
            };
            self.localize(pod, &variables.iter().fold(text.to_owned(), replace))
        };
        let mut variables = Vec::new();
        for variable in items(&container["env"]) {
            let source = &variable["valueFrom"];
            let value = match source["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => format!("trialog-{pod}"),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => pod.to_string(),
                Some("metadata.labels['topology.kubernetes.io/zone']") => {
                    format!("zone-{}", pod % 3)
                }
                _ if source["resourceFieldRef"]["resource"] == "requests.memory" => {
                    let request = string(&container["resources"]["requests"]["memory"]);
                    units::bytes(&format!("{request}B")).unwrap().to_string()
                }
                _ if source["secretKeyRef"]["name"] == "admin" => {
                    fs::read_to_string(self.password_variable(pod)).unwrap()
                }
                _ => expand(string(&variable["value"]), &variables),
            };
            variables.push((string(&variable["name"]), value));
        }
        let arguments = Vec::from_iter(arguments.map(|word| expand(word, &variables)));
        Process::spawn(Command::new(binary()).args(arguments).envs(variables))
    }

    /// Mounts the secret and the ConfigMap, and starts the init container.
    fn create(&self, pod: usize) -> Process {
        fs::write(self.password_variable(pod), self.password).unwrap();
        self.mount_password(pod);
        let directory = PathBuf::from(self.localize(pod, "/etc/trialog/config"));
        fs::create_dir_all(&directory).unwrap();
        for (name, text) in self.objects["ConfigMap"]["data"].as_object().unwrap() {
            fs::write(directory.join(name), self.localize(pod, string(text))).unwrap();
        }
        let init = &self.template()["spec"]["initContainers"][0];
        self.spawn(pod, init, items(&init["args"]).iter().map(string))
    }

    /// Waits for the init container, and starts the node. Returns the init container's log.
    fn run(&mut self, pod: usize, mut init: Process) -> String {
        assert_eq!(init.wait(), 0);
        let arguments = items(&self.container()["args"]).iter().map(string);
        let node = self.spawn(pod, self.container(), arguments);
        self.running.insert(pod, node);
        init.stderr()
    }

    fn start(&mut self, pod: usize) -> String {
        self.run(pod, self.create(pod))
    }

    fn stop(&mut self, pod: usize) {
        self.running.remove(&pod).unwrap().stop();
    }

    fn await_probes(&self, pod: usize) {
        let container = self.container();
        let command = items(&container["startupProbe"]["exec"]["command"]);
        assert_eq!(command[0], "/trialog");
        until("the startup probe succeeds", || {
            self.spawn(pod, container, command[1..].iter().map(string))
                .wait()
                == 0
        });
        for probe in ["readinessProbe", "livenessProbe"] {
            let path = string(&container[probe]["httpGet"]["path"]);
            until(probe, || status(&self.metrics(pod), path) == Some(200));
        }
    }

    /// `kubectl exec -- /trialog ARGUMENTS`.
    fn exec(&self, pod: usize, arguments: &str) -> Process {
        self.spawn(pod, self.container(), arguments.split(' '))
    }

    fn produce(&self, pod: usize, line: &str) {
        let mut producer = self.exec(pod, "produce t --timeout 100s");
        producer.write(line);
        output(producer);
    }

    fn voters(&self) -> usize {
        let mut process = self.exec(0, "status --json");
        process.wait();
        let status: Value = serde_json::from_str(&process.stdout()).unwrap_or_default();
        let nodes = status["nodes"].as_array().into_iter().flatten();
        nodes.filter(|node| node["is_controller"] == true).count()
    }

    /// Starts three pods with empty volumes, and writes a record.
    fn boot(values: &str) -> Release {
        let mut release = Release::install(values);
        let inits = [0, 1, 2].map(|pod| release.create(pod));
        for (pod, init) in inits.into_iter().enumerate() {
            assert_eq!(
                release.run(pod, init).contains("starting a new cluster"),
                pod == 0
            );
        }
        (0..3).for_each(|pod| release.await_probes(pod));
        until("three voters", || release.voters() == 3);
        release.produce(0, "first\n");
        release
    }
}

#[test]
#[ignore = "needs helm"]
fn a_secured_cluster_scales_up_and_restarts() {
    let mut release = Release::boot(SECURED);
    let template = release.template().clone();
    let values = format!("{SECURED},replicas=4");
    release.objects = render(&values);
    assert_eq!(*release.template(), template, "scaling up restarts no pod");
    release.start(3);
    release.await_probes(3);
    assert_eq!(release.voters(), 3);
    output(release.exec(3, "topic create wide --replication-factor 4"));

    release.objects = render(&format!("{values},tls.combinedPem=tls-combined.pem"));
    assert_ne!(
        *release.template(),
        template,
        "a new configuration restarts the pods"
    );
    for pod in (0..4).rev() {
        release.stop(pod);
        release.produce((pod + 1) % 4, &format!("{pod}\n"));
        release.start(pod);
        release.await_probes(pod);
    }
    assert_eq!(
        output(release.exec(3, "consume t -e")),
        "first\n3\n2\n1\n0\n"
    );

    output(release.exec(0, "cluster drain 3 --lower-replication-factor --yes"));
    release.stop(3);
    output(release.exec(0, "cluster unregister 3"));
    release
        .exec(0, "cluster wait 3 --timeout 1s")
        .fails(1, "broker 3 is not running");
}

#[test]
#[ignore = "needs helm"]
fn an_edited_password_locks_no_pod_out() {
    let mut release = Release::boot(SECURED);

    // A restarted pod has the new password before the others.
    release.password = "second";
    release.stop(2);
    release.start(2);
    until("the others reject pod 2", || {
        (0..2).any(|pod: usize| release.running[&pod].stderr().contains("wrong password"))
    });
    (0..2).for_each(|pod| release.mount_password(pod));
    (0..3).for_each(|pod| release.await_probes(pod));
    release.produce(0, "second\n");

    // The metadata still has the first password.
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let jaas =
        format!(r#"sasl.jaas.config={module} required username="admin" password="{PASSWORD}";"#);
    let arguments = ["topic", "list", "-X", jaas.as_str()];
    release
        .spawn(0, release.container(), arguments.into_iter())
        .fails(1, "invalid credentials");

    // A replaced volume and a new pod have never seen the first password.
    release.stop(1);
    fs::remove_dir_all(release.volume(1)).unwrap();
    release.objects = render(&format!("{SECURED},replicas=4"));
    for pod in [1, 3] {
        release.start(pod);
        release.await_probes(pod);
    }

    // An edit while no pod runs.
    release.running.clear();
    release.password = "third";
    for pod in 0..4 {
        release.start(pod);
    }
    (0..4).for_each(|pod| release.await_probes(pod));
    assert_eq!(
        output(release.exec(3, "consume t -e --timeout 100s")),
        "first\nsecond\n"
    );
}

#[test]
#[ignore = "needs helm"]
fn a_pod_keeps_its_password_while_the_mounted_one_is_empty_or_missing() {
    let mut release = Release::install(&format!("{SECURED},replicas=1"));
    release.start(0);
    release.await_probes(0);
    release.password = "";
    release.mount_password(0);
    output(release.exec(0, "topic list"));
    until("the node warns", || {
        release.running[&0]
            .stderr()
            .contains("The previous password stays in use")
    });

    // During an upgrade, a container can restart with the new ConfigMap in a pod without the mount.
    release.stop(0);
    release.password = PASSWORD;
    let init = release.create(0);
    fs::remove_dir_all(release.localize(0, PASSWORD_MOUNT)).unwrap();
    release.run(0, init);
    release.await_probes(0);
}

#[test]
#[ignore = "needs helm"]
fn a_pod_with_an_empty_volume_never_starts_a_second_cluster() {
    let mut release = Release::boot("rack.enabled=true");
    (0..3).for_each(|pod| release.stop(pod));
    fs::remove_dir_all(release.volume(0)).unwrap();
    let init = release.create(0);
    until("pod 0 waits for the others", || {
        init.stderr().contains("cannot reach")
    });
    assert!(!release.volume(0).exists());
    release.start(1);
    release.start(2);
    assert!(release.run(0, init).contains("joining its cluster"));
    release.await_probes(0);
    let mut client = Client::connect(&format!("127.0.0.1:{}", release.ports[&(0, 9092)])).unwrap();
    let meta = fs::read_to_string(release.volume(0).join("data/meta.properties")).unwrap();
    let partitions = vec![PartitionData::default()];
    let request = DescribeQuorumRequest::default().with_topics(vec![
        TopicData::default()
            .with_topic_name(text("__cluster_metadata").into())
            .with_partitions(partitions),
    ]);
    until("the new volume votes", || {
        let response = client.call(2, &request).unwrap();
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut voters = partitions.flat_map(|partition| &partition.current_voters);
        voters.any(|voter| {
            meta.contains(&URL_SAFE_NO_PAD.encode(voter.replica_directory_id.as_bytes()))
        })
    });
    let brokers = client.metadata().unwrap().brokers;
    assert!(
        brokers
            .iter()
            .any(|broker| broker.rack == Some(text("zone-0")))
    );
    assert_eq!(output(release.exec(0, "consume t -e")), "first\n");
}

#[test]
#[ignore = "needs helm"]
fn the_chart_has_the_binarys_version_and_rejects_mistakes() {
    let set = &render("replicas=1")["StatefulSet"];
    assert_eq!(
        set["metadata"]["labels"]["app.kubernetes.io/version"],
        env!("CARGO_PKG_VERSION")
    );
    for (values, message) in [
        ("replicaCount=3", "replicaCount"),
        (r"config.log\.dirs=/data", "the chart manages log.dirs"),
        ("tls.combinedPem=a.pem", "needs tls.secretName"),
        (EXTERNAL, "without a login"),
        (
            "external.enabled=true,external.allowAnonymous=true",
            "needs external.host",
        ),
        ("env[0].name=KAFKA_LOG_DIRS", "manages KAFKA_LOG_DIRS"),
        ("extraVolumes[0].name=data", "has a volume named data"),
        (
            "serviceAccount.annotations.a=b",
            "needs serviceAccount.create",
        ),
    ] {
        helm_template(&chart(), values).fails(1, message);
    }
}

#[test]
#[ignore = "needs helm"]
fn only_the_pods_reach_the_ports_between_nodes() {
    let objects = render(SECURED);
    let (policy, pods) = (
        &objects["NetworkPolicy"]["spec"],
        &objects["StatefulSet"]["spec"]["selector"],
    );
    assert_eq!(&policy["podSelector"], pods);
    let sources = |port: u64, knows_ranges: bool| {
        let has_port = |range: &Value| {
            let first = range["port"].as_u64().unwrap();
            let last = range["endPort"].as_u64().filter(|_| knows_ranges);
            (first..=last.unwrap_or(first)).contains(&port)
        };
        let rules = items(&policy["ingress"]).iter();
        Vec::from_iter(
            rules
                .filter(|rule| items(&rule["ports"]).iter().any(has_port))
                .map(|rule| rule["from"].clone()),
        )
    };
    // Cilium before 1.16 ignores `endPort`.
    for knows_ranges in [true, false] {
        for port in [9093, 9094] {
            assert_eq!(
                sources(port, knows_ranges),
                [json!([{"podSelector": pods}])]
            );
        }
        for port in [9092, 9095, 9404] {
            assert_eq!(sources(port, knows_ranges), [Value::Null]);
        }
    }
    assert!(!render("networkPolicy.enabled=false").contains_key("NetworkPolicy"));
}

#[test]
#[ignore = "needs helm"]
fn the_short_timeouts_are_those_of_the_manual() {
    let expected = guide::properties("failover.md", "Every node");
    for (values, is_short) in [("shortTimeouts=true", true), ("replicas=3", false)] {
        let files = &render(values)["ConfigMap"]["data"];
        assert_eq!(
            string(&files["trialog-0.properties"]).contains(&expected),
            is_short
        );
    }
}

#[test]
#[ignore = "needs helm"]
fn each_kind_of_self_healing_has_a_value() {
    for (values, expected) in [
        ("replicas=3", None),
        // `--reuse-values` from an older chart lacks the key.
        ("selfHealing=null", None),
        ("selfHealing.newBrokers=true", Some("new-brokers")),
        (
            "selfHealing.newBrokers=true,selfHealing.deadBrokers=true",
            Some("dead-brokers,new-brokers"),
        ),
    ] {
        let rendered = output(helm_template(&chart(), values));
        let mut lines = rendered.lines().map(str::trim);
        let actual = lines.find_map(|line| line.strip_prefix("trialog.balance="));
        assert_eq!(actual, expected, "{values}");
    }
}

#[test]
#[ignore = "needs helm"]
fn a_large_number_is_exact_or_rejected() {
    let with_file = |number: &str| {
        let mut helm = helm_template_with(&chart(), "--values", "-");
        helm.write(format!("config:\n  log.retention.ms: {number}\n"));
        helm
    };
    for number in ["9223372036854775807", "-9007199254740993"] {
        with_file(number).fails(1, "put it in quotes");
    }
    for number in ["'9223372036854775807'", "9007199254740991"] {
        let line = format!("log.retention.ms={}\n", number.trim_matches('\''));
        assert!(output(with_file(number)).contains(&line), "{number}");
    }
}

#[test]
#[ignore = "needs helm"]
fn the_recovery_pod_restores_a_lost_quorum() {
    let mut release = Release::boot(SECURED);
    release.running.clear();
    for pod in [0, 2] {
        fs::remove_dir_all(release.volume(pod)).unwrap();
    }
    let pod = &render(&format!(
        "{SECURED},recover.pod=trialog-1,recover.args={{--yes}}"
    ))["Pod"];
    assert_eq!(
        pod["metadata"]["labels"],
        json!({"apps.kubernetes.io/pod-index": "1"})
    );
    let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-trialog-1"}});
    assert!(items(&pod["spec"]["volumes"]).contains(&claim));
    let container = &pod["spec"]["containers"][0];
    output(release.spawn(1, container, items(&container["args"]).iter().map(string)));
    for pod in [1, 0, 2] {
        release.start(pod);
    }
    until("three voters", || release.voters() == 3);
    until("the record is back", || {
        output(release.exec(1, "consume t -e --timeout 100s")) == "first\n"
    });
}

#[test]
#[ignore = "needs helm"]
fn each_pod_advertises_its_external_service() {
    let anonymous =
        format!("{EXTERNAL},external.allowAnonymous=true,external.annotations.dns=k{{ordinal}}");
    let mut templates = Vec::new();
    for (values, host, port, node_port) in [
        ("external.port=443", "kafka-3.test", 443, None),
        ("external.host=kafka.test", "kafka.test", 9099, None),
        (
            "external.type=NodePort,external.port=30000",
            "kafka-3.test",
            30004,
            Some(30004),
        ),
    ] {
        let objects = render(&format!("{anonymous},replicas=4,{values}"));
        let properties = string(&objects["ConfigMap"]["data"]["trialog-3.properties"]);
        assert!(properties.contains(&format!(",EXTERNAL://{host}:{port}\n")));
        let service = &objects["trialog-ext-3"];
        assert_eq!(service["metadata"]["annotations"]["dns"], "k3");
        let spec = &service["spec"];
        assert_eq!(spec["ports"][0]["port"], port);
        assert_eq!(spec["ports"][0]["nodePort"].as_u64(), node_port);
        assert_eq!(spec["publishNotReadyAddresses"], true);
        assert_eq!(
            spec["selector"]["statefulset.kubernetes.io/pod-name"],
            "trialog-3"
        );
        assert_eq!(objects["trialog-external"]["spec"]["type"], spec["type"]);
        let template = objects["StatefulSet"]["spec"]["template"].clone();
        assert!(
            !templates.contains(&template),
            "a new address restarts the pods"
        );
        templates.push(template);
    }
}

#[test]
#[ignore = "needs helm"]
fn a_pod_serves_external_clients_and_uploads_to_an_extra_volume() {
    let values = [
        SECURED,
        EXTERNAL,
        "replicas=1,serviceAccount.create=true,serviceAccount.annotations.role=uploader",
        r"config.remote\.log\.storage\.system\.enable=true",
        r"config.remote\.log\.manager\.task\.interval\.ms=100",
        r"config.rlmm\.config\.remote\.log\.metadata\.topic\.num\.partitions=1",
        "env[0].name=KAFKA_TRIALOG_REMOTE_URL,env[0].value=file:///data/store/segments",
        "envFrom[0].secretRef.name=keys",
        "extraVolumes[0].name=store,extraVolumes[0].persistentVolumeClaim.claimName=shared",
        "extraVolumeMounts[0].name=store,extraVolumeMounts[0].mountPath=/data/store",
    ];
    let mut release = Release::install(&values.join(","));
    let account = &release.objects["ServiceAccount"]["metadata"];
    assert_eq!(account["annotations"]["role"], "uploader");
    let spec = &release.template()["spec"];
    assert_eq!(spec["serviceAccountName"], account["name"]);
    assert_eq!(items(&spec["volumes"]).last().unwrap()["name"], "store");
    for container in [&spec["initContainers"][0], &spec["containers"][0]] {
        assert_eq!(
            container["envFrom"],
            json!([{"secretRef": {"name": "keys"}}])
        );
        let mount = json!({"name": "store", "mountPath": "/data/store"});
        assert!(items(&container["volumeMounts"]).contains(&mount));
    }

    let store = release.home.path().join("store");
    fs::create_dir(&store).unwrap();
    release.start(0);
    release.await_probes(0);
    output(release.exec(
        0,
        "topic create t -X remote.storage.enable=true -X segment.bytes=1048576",
    ));
    let line = "x".repeat(600_000) + "\n";
    (0..2).for_each(|_| release.produce(0, &line));
    let consumed = output(release.exec(0, "consume t -e -b kafka-0.test:9095"));
    assert!(consumed == line.repeat(2));
    until("the store has the topic", || {
        let mut entries = fs::read_dir(store.join("segments"))
            .into_iter()
            .flatten()
            .flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().starts_with("t-"))
    });
}

#[test]
#[ignore = "needs helm"]
fn a_single_pod_grows_into_a_quorum() {
    let mut release = Release::install("replicas=1");
    release.start(0);
    release.await_probes(0);
    // A derived factor would grow by itself, without the throttle.
    output(release.exec(0, "topic create t --replication-factor 1"));
    release.produce(0, "first\n");
    release.objects = render("replicas=3");
    release.start(1);
    release.start(2);
    until("three voters", || release.voters() == 3);
    assert_eq!(output(release.exec(2, "consume t -e")), "first\n");

    // The throttle keeps the new replicas out of sync, which the startup probe must notice.
    (0..8).for_each(|_| release.produce(0, &("x".repeat(900_000) + "\n")));
    (1..3).for_each(|pod| release.await_probes(pod));
    let _moves = release.exec(
        0,
        "cluster rebalance --replication-factor 3 --throttle 10kB --yes",
    );
    until("broker 1 is out of sync", || {
        let mut probe = release.exec(1, "cluster wait --timeout 1s");
        probe.wait() == 1
            && probe
                .stderr()
                .contains("out of sync in 1 of its partitions")
    });
}

#[test]
#[ignore = "needs helm"]
fn an_extra_volume_may_be_named_journal_unless_the_chart_has_that_volume() {
    let extra = "extraVolumes[0].name=journal,extraVolumes[0].emptyDir.medium=Memory";
    let objects = render(extra);
    let volumes = &objects["StatefulSet"]["spec"]["template"]["spec"]["volumes"];
    assert_eq!(items(volumes).last().unwrap()["name"], "journal");
    helm_template(&chart(), &format!("{extra},storage.journal.size=4Gi"))
        .fails(1, "has a volume named journal");
}

#[test]
#[ignore = "needs helm"]
fn a_pod_keeps_its_journal_on_a_second_volume() {
    let mut release = Release::install("replicas=1,storage.journal.size=4Gi");
    let claim = &release.objects["StatefulSet"]["spec"]["volumeClaimTemplates"][1];
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "4Gi");
    let mount = release.container()["volumeMounts"][1].clone();
    assert_eq!(mount["name"], claim["metadata"]["name"]);
    release.start(0);
    release.await_probes(0);
    let folder = trialog_tests::layout::journal_folder(&release.volume(0).join("data"));
    assert!(folder.starts_with(release.localize(0, string(&mount["mountPath"]))));
}

#[test]
#[ignore = "needs helm"]
fn a_node_plans_for_its_memory_request_unless_it_has_a_limit_or_a_setting() {
    for values in [
        "resources.limits.memory=2Gi",
        "resources=null",
        "config.trialog\\.memory\\.bytes=2GiB",
    ] {
        let objects = format!("{:?}", render(values));
        assert!(!objects.contains("TRIALOG_MEMORY_BYTES"), "{values}");
    }
    let mut release = Release::install("replicas=1,resources.requests.memory=768Mi");
    release.start(0);
    release.await_probes(0);
    let log = release.running[&0].stderr();
    assert!(log.contains("Memory: 768 MiB"), "{log}");
}
