//! Pins the bytes of every extension. Released nodes and commands read and write exactly these, so
//! an expected value here never changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use trialog_wire::alter_partition_request::PartitionData;
use trialog_wire::ids::{Offset, Uuid};

use crate::command::{RebindMode, RebindRequest};
use crate::entry::{StateKey, Suspension};
use crate::replication::{Growth, Origin};
use crate::report::*;
use crate::*;

const ID: Uuid = Uuid(1_u128.to_be_bytes());

/// Checks the request for `R` of the subject "7", and that `text` survives a response unchanged.
/// Returns the decoded report.
#[track_caller]
fn golden<R: Report + Debug>(resource_type: i8, key: &str, text: &str) -> R {
    let request = R::request(7);
    let resource = R::SPEC.requested(&request, 7).expect("its own request");
    assert_eq!(
        (resource.resource_type, &*resource.resource_name),
        (resource_type, "7")
    );
    assert_eq!(
        resource.configuration_keys,
        Some(vec![key.to_owned().into()])
    );
    let report = R::read(&R::SPEC.response(resource, text)).expect("a valid report");
    assert_eq!(report.encode(), text);
    report
}

/// Checks the values of the fields in their order, which a round trip alone would not pin.
#[track_caller]
fn assert_fields(value: impl Debug, expected: &str) {
    let text = format!("{value:?}");
    assert!(text.contains(expected), "{text}");
}

#[test]
fn reports_with_tabs_keep_their_text() {
    let text =
        "time\t1000\t2\nclient\t1\t2\t3\t4\t5\t=a%25%09%0A%0D\t*\t=\npartition\tt\t6\t7\t8\t9\n";
    let report: activity::ActivityReport = golden(4, "trialog.activity.report", text);
    assert_eq!((report.time_ms, report.omitted_partitions), (1000, 2));
    assert_eq!(report.clients[0].name.user.as_deref(), Some("a%\t\n\r"));
    assert_fields(
        &report,
        "requests: 2, bytes_in: 3, bytes_out: 4, throttled_us: 5",
    );
    assert_fields(
        &report,
        "6, PartitionCounters { requests: 7, bytes_in: 8, bytes_out: 9",
    );
    let later = text.replace('\n', "\tlater\n") + "later\t1\n";
    assert_eq!(Report::decode(&later), Some(report));

    let text = "75\t/a\t/j\n0\t/b\t/b\nfull-journal\t/j\n";
    let report: disk::DiskReport = golden(4, "trialog.disk.report", text);
    assert_fields(
        report,
        r#"path: "/a", journal_path: "/j", saturated_percent: 75, is_journal_full: true"#,
    );

    let text = "trialog.stray.report\ntotal\tearlier\t1\t2\t/a\ntotal\tkept\t1\t0\t/a\n\
        total\trepairing\t1\t0\t/a\nrepair\tt-0\t3\twhy\nstray\tpending\t00ff\t4\t/t-0\t\n";
    let report: stray::StrayReport = golden(4, "trialog.stray.report", text);
    assert_fields(&report, "class: Earlier, count: 1, bytes: 2");
    assert_fields(
        &report,
        r#"class: Pending, id: "00ff", bytes: 4, path: "/t-0""#,
    );
}

#[test]
fn reports_with_spaces_keep_their_text() {
    let text = "topics 9 1 2 3 4 5\nlocal 6 7\nbroker 1 2 3 4 5\n";
    let report: hidden::HiddenReport = golden(4, "trialog.hidden.report", text);
    assert_fields(
        &report,
        "9, topics: 1, partitions: 2, leaderless: 3, under_min_isr: 4, under_replicated: 5, unserved: 6, impaired: 7",
    );
    assert_fields(report.on(1), "leads: 2, replicas: 3, in_sync: 4, behind: 5");
    assert_eq!(hidden::HiddenReport::decode(&text[..text.len() - 3]), None);

    let text = "frames 1 2 3 4\nlimit trialog.max.groups 5 61 62  c3a920\nreplicas 6 7\n";
    let report: memory::MemoryReport = golden(4, "trialog.memory.report", text);
    assert_fields(
        &report,
        "limit_bytes: 1, used_bytes: 2, waiting: 3, wait_ms: 4",
    );
    assert_fields(
        &report,
        r#"5, user: "a", address: "b", client_id: "", resource: "é ""#,
    );
    assert_eq!(report.replicas, Some((6, 7)));

    let text = "assigned 1\nt 2 3 4\n";
    let report: progress::ProgressReport = golden(32, "trialog.progress.report", text);
    assert_fields(report, "partition: 2, offset: 3, unchanged_for: 4ms");
    let unknown: progress::ProgressReport = golden(32, "trialog.progress.report", "");
    assert_eq!(unknown.assigned_for, None);

    let text =
        "damaged 7 t-0 t-1\nsuspect 1 t-2\nread-only 1 t-3\ntail-set-aside 1 t-4\nawaited 2 3\n";
    let report: replica::ReplicaReport = golden(4, "trialog.replica.report", text);
    assert_fields(
        report,
        r#"ReadOnly, count: 1, examples: ["t-3"], awaited: [2, 3]"#,
    );
    let healthy = replica::ReplicaReport::decode("damaged 0\nawaited\n");
    assert_eq!(healthy, Some(replica::ReplicaReport::default()));

    let report: unstarted::UnstartedReport = golden(4, "trialog.unstarted.report", "1 3 2\n");
    assert_fields(report.0[&1], "assigned: 3, unstarted: 2");
}

#[test]
fn reports_with_plain_lines_keep_their_text() {
    let report: clock::ClockReport = golden(4, "trialog.clock.report", "2\n1\nIt jumped.");
    assert_eq!((report.wall_ms, report.steady_ms), (2, 1));
    let report: clock::ClockReport = golden(4, "trialog.clock.report", "2\n1\n");
    assert_eq!(report.warning, None);
    let report: founding::FoundingReport = golden(4, "trialog.founding.id", "none");
    assert_eq!(report.0, None);
    golden::<founding::FoundingReport>(4, "trialog.founding.id", "AAAAAAAAAAAAAAAAAAAAAQ");
    golden::<omission::OmissionReport>(4, "trialog.omission.report", "One.\nTwo.");
    golden::<import_support::ImportSupport>(4, "trialog.imports.version", "1");
    golden::<software::SoftwareReport>(4, "trialog.software", "trialog");
}

#[test]
fn the_store_report_keeps_its_json() {
    let text = concat!(
        r#"{"binding":{"check":{"checked":2,"complete":true,"examples":[["t",3,4,5]],"#,
        r#""inaccessible":false,"listed":6,"missing":1},"claim":[7,8,9],"obstacle":"lost-marker","#,
        r#""rebind":[1,"AAAAAAAAAAAAAAAAAAAAAQ"],"sample":[11,10],"url":"s3://b"},"#,
        r#""problems":[["What.","Do."]],"store":"AAAAAAAAAAAAAAAAAAAAAQ"}"#
    );
    let report: store::StoreReport = golden(4, "trialog.remote.report", text);
    assert_fields(&report, "Some(7), from_ms: 8, until_ms: 9");
    assert_fields(&report, "sampled: 11, found: 10");
    assert_fields(&report, "partition: 3, first_offset: 4, last_offset: 5");
}

#[test]
fn a_long_report_is_split_between_lines_and_a_missing_one_is_none() {
    type Lines = omission::OmissionReport;
    let (report, request) = (
        omission::OmissionReport(vec!["x".repeat(20_000); 2]),
        Lines::request(1),
    );
    assert!(Lines::SPEC.requested(&request, 2).is_none());
    let mut response = Lines::SPEC.response(&request.resources[0], &report.encode());
    let entries = response.results[0].configs.iter();
    assert!(
        entries
            .map(|entry| entry.value.as_deref().map(str::len))
            .eq([Some(20_001), Some(20_000)])
    );
    assert_eq!(Lines::read(&response), Some(report));
    response.results[0].configs.clear();
    assert_eq!(Lines::read(&response), None);
}

#[test]
fn cluster_entries_keep_their_names() {
    let suspension = Suspension {
        topic: "a.b".to_owned(),
        property: "retention.ms",
        value: 5,
    };
    let visible = [
        ("trialog.import.a.b", ClusterEntry::Import("a.b")),
        ("trialog.mirror.blocked.a", ClusterEntry::MirrorBlocked("a")),
        (
            "trialog.suspended.retention.ms.5.a.b",
            ClusterEntry::Suspended(suspension),
        ),
        ("trialog.balance.state", ClusterEntry::Balance),
    ];
    let hidden = [
        ("founding.id", StateKey::FoundingId),
        ("min.isr", StateKey::MinIsrOrigin),
        ("AAAAAAAAAAAAAAAAAAAAAQ", StateKey::Growth(ID)),
        ("AAAAAAAAAAAAAAAAAAAAAQ.min.isr", StateKey::SavedMinIsr(ID)),
        ("AAAAAAAAAAAAAAAAAAAAAQ.unstarted", StateKey::Unstarted(ID)),
        ("later", StateKey::Unknown("later")),
    ];
    let hidden = hidden.map(|(end, key)| {
        (
            format!("trialog.replication.state.{end}"),
            ClusterEntry::Hidden(key),
        )
    });
    let mut properties = BTreeMap::new();
    for (name, entry) in visible
        .map(|(name, entry)| (name.to_owned(), entry))
        .into_iter()
        .chain(hidden)
    {
        assert_eq!(entry.to_string(), name);
        assert_eq!(ClusterEntry::parse(&name), Some(entry));
        properties.insert(name, String::new());
    }
    assert_eq!(entry::without_hidden(&properties).count(), 4);
    assert!(entry::is_importing(&properties, "a.b") && !entry::is_importing(&properties, "a"));
    assert_eq!(ClusterEntry::parse("trialog.balance"), None);
}

#[test]
fn states_and_commands_keep_their_values() {
    for (text, growth) in [
        ("pending", Growth::Pending(3)),
        ("pending:2", Growth::Pending(2)),
        ("forbidden", Growth::Forbidden),
    ] {
        assert_eq!(
            (&*growth.encode(), Growth::decode(text)),
            (text, Some(growth))
        );
    }
    for (text, origin) in [
        ("default:2", Origin::Default),
        ("file:2", Origin::File),
        ("operator", Origin::Operator),
    ] {
        assert_eq!(
            (&*origin.encode(2), Origin::decode(text, 2)),
            (text, origin)
        );
    }
    assert_eq!(Origin::decode("default:2", 3), Origin::Operator);
    let brokers = replication::decode_unstarted(Some("1,3"));
    assert_eq!(
        replication::encode_unstarted(&brokers).as_deref(),
        Some("1,3")
    );
    assert_eq!(replication::encode_unstarted(&BTreeSet::new()), None);

    let request = RebindRequest::new(2, RebindMode::Check, 0x0102, 1);
    assert_eq!(request.encode(), "2:AAAAAAECAwAAAAAAAAAAAQ");
    assert_eq!(RebindRequest::decode(&request.encode()), Some(request));
    assert_eq!(
        (request.mode(), request.deadline_ms()),
        (RebindMode::Check, 0x0102)
    );
    assert_eq!(command::encode_stray_ids(&["a", "b"]), "a,b");
    assert_eq!(command::decode_stray_ids("a,b"), ["a", "b"].into());
}

#[test]
fn leading_zeros_show_the_owner() {
    for (owner, rate, entry) in [
        (Owner::Operator, "5000", "0:1"),
        (Owner::Command, "05000", "00:1"),
        (Owner::Controller, "005000", "000:1"),
    ] {
        assert_eq!([owner.rate(5000), owner.entry(0, 1)], [rate, entry]);
        assert_eq!([rate, entry].map(Owner::of_throttle), [owner; 2]);
    }
    let owners = [" 003:1", "0", "*"].map(Owner::of_throttle);
    assert_eq!(
        owners,
        [Owner::Controller, Owner::Operator, Owner::Operator]
    );
    let owners = ["01", "1", "001"].map(Owner::of_min_isr);
    assert_eq!(
        owners,
        [Owner::Controller, Owner::Operator, Owner::Operator]
    );
}

#[test]
fn features_keep_their_names_and_ranges() {
    for (value, name, max) in [
        ("0", "trialog.file.a", 0),
        ("32767", "trialog.file.a", 32767),
        ("32768", "trialog.file.a=32768", 0),
        ("-1", "trialog.file.a=-1", 0),
        ("", "trialog.file.a=", 0),
        ("b=c", "trialog.file.a=b=c", 0),
    ] {
        assert_eq!(feature::of_setting("a", value), (name.into(), 0, max));
        let settings = feature::settings([("metadata.version", 30), (name, max)].into_iter());
        assert_eq!(settings, [("a".to_owned(), value.to_owned())].into());
    }
    let limit = feature::of_replica_limit(50_000);
    assert_eq!(limit, ("trialog.limit.replicas=50000".into(), 0, 0));
    assert_eq!(feature::replica_limit([&limit.0].into_iter()), Some(50_000));
}

#[test]
fn messages_and_client_ids_keep_their_values() {
    assert_eq!(
        (import::ACKS, message::UNKNOWN_EPOCH_END.0),
        (26989, i64::MAX)
    );
    let proposal = PartitionData {
        new_isr: vec![1],
        leader_recovery_state: 1,
        ..Default::default()
    };
    assert!(!message::requests_new_epoch(&proposal));
    let request = message::new_epoch_request(proposal);
    assert!(request.leader_recovery_state == 1 && message::requests_new_epoch(&request));
    assert!(message::reports_free_space(&message::free_space_report(ID)));
    assert_eq!(message::stamp_topic(5), "__trialog_store:5");
    assert_eq!(message::stamp_nonce("__trialog_store:5"), Some(5));

    assert_eq!(client_id::fetcher(1), "broker-1-fetcher");
    assert_eq!(client_id::transaction_coordinator(1), "broker-1-txn");
    let ids = ["broker-1-fetcher", "broker-1-fetcher-0", "a-fetcher"];
    assert_eq!(ids.map(client_id::is_trialog_fetcher), [true, false, false]);
    assert_eq!(ids.map(client_id::is_trialog_follower), [true, false, true]);
    assert_eq!(ids.map(client_id::is_any_fetcher), [true, true, false]);
}

#[test]
fn ages_keep_their_tag_and_date_only_batches_with_a_plausible_age() {
    let ages = [(10, 7000), (20, -1), (30, i64::MAX), (40, 2000)];
    let ages = message::Ages::new(ages.into_iter().map(|(end, ms)| (Offset(end), ms)));
    let fields = ages.to_tagged_fields();
    let (tag, value) = &fields.as_slice()[0];
    assert_eq!((*tag, value.len()), (0x7472, 64));
    assert_eq!(&value[..16], b"\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\x1b\x58");
    let ages = message::Ages::from_tagged_fields(&fields);
    let arrivals = [9, 10, 20, 39, 40].map(|last| ages.arrival_ms(Offset(last), 9000));
    assert_eq!(arrivals, [Some(2000), None, None, Some(7000), None]);
    assert!(message::Ages::default().to_tagged_fields().is_empty());
}
