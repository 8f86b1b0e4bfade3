//! The extreme legal values of every numeric property and quota, each followed by some work.

use trialog_base::config::effective::is_effective;
use trialog_base::config::quotas::QuotaKind;
use trialog_base::config::table::{self, Kind, Property, Update};
use trialog_wire::wire::ApiKey;

use super::cluster::{BROKER_LISTENER, Cluster};
use super::message::{self, Values};
use super::workload::{self, MOMENT, Workload};
use super::{CLOCK_MS, Sweep};

const DOUBLES: [&str; 8] = [
    "-Infinity",
    "-1",
    "0",
    "4.9e-324",
    "1",
    "1e19",
    "1.7e308",
    "NaN",
];

/// Starts a cluster with each value of a broker property, and with many values at once.
pub fn at_start(sweep: &mut Sweep) {
    let mut workloads = [1, 2].map(|nodes| Workload::run(nodes, &mut |_| {}));
    for workload in &mut workloads {
        (0..workload.cluster.machines.len()).for_each(|index| workload.cluster.kill(index));
    }
    let run = |nodes: usize, properties: &[(&str, &str)]| {
        let workload = &workloads[nodes - 1];
        let mut cluster = workload.cluster.clone();
        for index in 0..nodes {
            let Some(config) = workload::config(index, nodes, properties) else {
                return false;
            };
            cluster.machines[index].config = config;
            cluster.start(index);
        }
        cluster.run_until(1000 * MOMENT, Cluster::is_ready);
        cluster.run(MOMENT);
        let is_ready = cluster.is_ready();
        Workload::repeat(&mut cluster, [workload.step("JoinGroup")]);
        workload.exercise(&mut cluster);
        is_ready
    };
    let properties = table::BROKER.iter().filter(|it| is_used(it.name));
    let properties = Vec::from_iter(properties.map(|it| (it.name, legal_values(it))));
    for (name, values) in &properties {
        for value in values {
            sweep.case(&format!("static {name}={value}"), || {
                run(1, &[(name, value)])
            });
        }
    }
    let mut random = sweep.random("static");
    for _ in 0..60 {
        let mut chosen = Vec::new();
        for (name, values) in properties.iter().filter(|it| !it.1.is_empty()) {
            if random.one_in(12) && *name != "node.id" {
                chosen.push((*name, values[random.below(values.len())].as_str()));
                if workload::config(0, 2, &chosen).is_none() {
                    chosen.pop();
                }
            }
        }
        let words = chosen.iter().map(|(name, value)| format!("{name}={value}"));
        let name = format!("static on two nodes {}", Vec::from_iter(words).join(" "));
        sweep.case(&name, || run(2, &chosen));
    }
}

/// Sets each value of a broker, topic or group property or of a quota while a node runs.
pub fn dynamic(sweep: &mut Sweep) {
    let workload = Workload::single();
    let mut case = |name: String, api: ApiKey, requests: Vec<String>| {
        sweep.case(&name, || {
            let mut cluster = workload.cluster.clone();
            for words in requests {
                let values = Values::default().with(&words);
                let frame = message::request(api, api.latest_stable_version(), &values);
                let end = cluster.send(0, BROKER_LISTENER, frame);
                cluster.receive(end, MOMENT);
            }
            let is_accepted = cluster.writes > workload.cluster.writes;
            if is_accepted {
                let steps = ["join StreamsGroupHeartbeat", "CreatePartitions"];
                Workload::repeat(&mut cluster, steps.map(|name| workload.step(name)));
                workload.exercise(&mut cluster);
            }
            is_accepted
        });
    };
    for (kind, resource_type, table, resources) in [
        ("broker", 4, &*table::BROKER, &["0"][..]),
        (
            "topic",
            2,
            &*table::TOPIC,
            &["plain", "compacted", "tiered"],
        ),
        (
            "group",
            32,
            &*table::GROUP,
            &["consumer", "share", "streams"],
        ),
    ] {
        for property in table.iter().filter(|it| it.update != Update::ReadOnly) {
            for value in legal_values(property) {
                let setting = format!(
                    "resource_type={resource_type} name={} value={value}",
                    property.name
                );
                let requests = resources
                    .iter()
                    .map(|it| format!("{setting} resource_name={it}"));
                let name = format!("dynamic {kind} {}={value}", property.name);
                case(name, ApiKey::IncrementalAlterConfigs, requests.collect());
            }
        }
    }
    for key in QuotaKind::ALL.map(QuotaKind::key) {
        let entity = if key.starts_with("connection") {
            "ip"
        } else {
            "client-id"
        };
        for value in DOUBLES
            .into_iter()
            .chain(["2147483647", "9223372036854775807"])
        {
            let words = format!("entity_type={entity} entity_name=null key={key} value={value}");
            case(
                format!("dynamic quota {key}={value}"),
                ApiKey::AlterClientQuotas,
                vec![words],
            );
        }
    }
}

fn is_used(name: &str) -> bool {
    is_effective(name) || name.starts_with("trialog.")
}

/// The least and the greatest of the candidates that a property allows, and those near zero.
fn legal_values(property: &Property) -> Vec<String> {
    let is_legal = |value: &String| property.parse(value).is_ok();
    let max: i64 = match property.kind {
        Kind::Short => i16::MAX.into(),
        Kind::Int => i32::MAX.into(),
        Kind::Long => i64::MAX,
        Kind::Double => {
            return DOUBLES
                .map(str::to_owned)
                .into_iter()
                .filter(is_legal)
                .collect();
        }
        Kind::Boolean | Kind::String | Kind::List | Kind::Class | Kind::Password => {
            return Vec::new();
        }
    };
    let allows = |value: i64| is_legal(&value.to_string());
    // The allowed values are a range around the default.
    let default = property
        .default()
        .and_then(|it| it.to_string().parse().ok());
    let inside = default.into_iter().chain([1, max]).find(|it| allows(*it));
    let bound = |end: i64| {
        let (mut inside, mut outside) = (
            i128::from(inside?),
            i128::from(end) + i128::from(end.signum()),
        );
        while (outside - inside).abs() > 1 {
            let middle = (inside + outside) / 2;
            *if allows(middle as i64) {
                &mut inside
            } else {
                &mut outside
            } = middle;
        }
        Some(inside as i64)
    };
    let mut values = Vec::from_iter([-max - 1, max].into_iter().filter_map(bound));
    values.extend([-1, 0]);
    values.extend((max > CLOCK_MS).then(|| max - CLOCK_MS - 30_000));
    values.sort_unstable();
    values.dedup();
    values.iter().map(i64::to_string).filter(is_legal).collect()
}
