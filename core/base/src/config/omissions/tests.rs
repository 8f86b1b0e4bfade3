//! Which omissions a file has beside other files, and what a node then adopts.

use super::*;
use crate::config::authorizer::STANDARD;
use crate::config::{Dynamic, LogConfig, topic_key};

type Lines<'a> = &'a [(&'a str, &'a str)];

const ALL: [Remedy; 3] = [Remedy::Adopt, Remedy::KeepTopics, Remedy::Exit];
const DAY_MS: i64 = 86_400_000;

fn file(lines: Lines) -> Config {
    Config::single(1, &["/data"], lines).expect("valid")
}

fn reports(others: &[Lines]) -> Files {
    let reports = others
        .iter()
        .map(|lines| file(lines).protective_settings(&ALL));
    (2..).zip(reports).collect()
}

fn beside(own: Lines, others: &[Lines]) -> Config {
    let mut config = file(own);
    config.adopt(&config.omissions(&reports(others)));
    config
}

fn retention_ms(own: Lines, others: &[Lines]) -> i64 {
    beside(own, others).topic_default(topic_key::RETENTION_MS)
}

#[test]
fn an_omitted_retention_is_the_longest_of_the_default_and_the_other_files() {
    let hour: Lines = &[("log.retention.hours", "1")];
    let ten_days: Lines = &[("log.retention.ms", "864000000")];
    let month: Lines = &[("log.retention.minutes", "43200")];
    let unlimited: Lines = &[("log.retention.hours", "-1")];
    assert_eq!(retention_ms(&[], &[hour, &[]]), 7 * DAY_MS);
    assert_eq!(retention_ms(&[], &[ten_days, month, hour]), 30 * DAY_MS);
    assert_eq!(retention_ms(&[], &[month, unlimited]), -1);
    let overridden: Lines = &[("log.retention.ms", "1000"), ("log.retention.hours", "-1")];
    assert_eq!(retention_ms(&[], &[overridden]), 7 * DAY_MS);
}

#[test]
fn an_explicit_or_dynamic_value_keeps_its_meaning() {
    let unlimited: Lines = &[("log.retention.ms", "-1")];
    let default: Lines = &[("log.retention.hours", "168")];
    assert_eq!(retention_ms(default, &[unlimited]), 7 * DAY_MS);

    let config = beside(&[], &[&[("log.retention.hours", "-1")]]);
    assert_eq!(config.adopted("log.retention.hours"), Some("-1"));
    let config = config.overlaid(Dynamic {
        all: &Properties::from([("log.retention.ms".to_owned(), "5".to_owned())]),
        per_broker: &Properties::new(),
    });
    assert_eq!(config.topic_default(topic_key::RETENTION_MS), 5);
    assert_eq!(config.adopted("log.retention.hours"), None);
}

#[test]
fn an_adopted_value_is_not_reported_and_ends_with_its_source() {
    let mut config = beside(&[], &[&[("log.retention.minutes", "-1")]]);
    assert!(config.protective_settings(&ALL).is_empty());
    assert!(config.adopt(&[]));
    assert_eq!(config, file(&[]));
}

/// A value that is set would keep offsets from following the retention of their topics.
#[test]
fn each_expiry_is_adopted_as_a_default() {
    for row in TABLE
        .iter()
        .filter(|row| matches!(row.strength, Strength::Duration))
    {
        let name = row.names[0];
        let config = beside(&[], &[&[(name, "2000000000")]]);
        assert_eq!(config.value(name), Some(&Value::Int(2_000_000_000)));
        assert!(!config.set().contains_key(name));
    }
}

#[test]
fn only_a_majority_spreads_compaction() {
    let compact: Lines = &[("log.cleanup.policy", "compact")];
    let both: Lines = &[("log.cleanup.policy", "compact,delete")];
    let policy = |others: &[Lines]| {
        let log = LogConfig::resolve(&beside(&[], others), &Properties::new());
        (log.compact, log.delete)
    };
    assert_eq!(policy(&[compact, compact, &[]]), (true, false));
    assert_eq!(policy(&[compact, &[]]), (false, false));
    assert_eq!(policy(&[both, both]), (false, true));
}

#[test]
fn an_invalid_report_counts_for_nothing() {
    let lines = [
        ("log.retention.hours", "99999999999"),
        ("log.cleanup.policy", "keep"),
        ("log.cleaner.delete.retention.ms", "-1"),
        ("log.dirs", "/other"),
    ];
    let report = lines.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(file(&[]).omissions(&Files::from([(2, report.into())])), []);
}

#[test]
fn an_empty_authorizer_is_no_omission() {
    let others = reports(&[&[], &[("authorizer.class.name", STANDARD)]]);
    let omissions = file(&[]).omissions(&others);
    assert!(matches!(
        omissions[..],
        [Omission {
            node: 3,
            remedy: Remedy::Exit,
            ..
        }]
    ));
    assert_eq!(
        file(&[("authorizer.class.name", "")]).omissions(&others),
        []
    );
}

#[test]
fn client_certificates_are_compared_by_listener() {
    let with_tls = |listener: &str, line: Option<(&str, &str)>| {
        let listeners = format!("{listener}://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093");
        let protocols = format!("{listener}:SSL,CONTROLLER:PLAINTEXT");
        let mut lines = vec![
            ("listeners", listeners.as_str()),
            ("listener.security.protocol.map", protocols.as_str()),
            ("inter.broker.listener.name", listener),
        ];
        lines.extend(line);
        file(&lines)
    };
    let other = with_tls("CLIENTS", Some(("ssl.client.auth", "required")));
    let others = Files::from([(2, other.protective_settings(&ALL))]);
    let omissions = with_tls("CLIENTS", None).omissions(&others);
    assert_eq!(omissions[0].name, "listener.name.clients.ssl.client.auth");
    assert_eq!(with_tls("PUBLIC", None).omissions(&others), []);
    let explicit = with_tls("CLIENTS", Some(("ssl.client.auth", "none")));
    assert_eq!(explicit.omissions(&others), []);
}
