//! A backup has ACLs, quotas and user names, and no secret. It reports the topics that ACLs hide.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use kafka_protocol::compression::{Decompressor, Zstd};
use ring::{digest, hmac, pbkdf2};
use serde_json::json;
use trialog_tests::broker::{Broker, Kind, free_address};

use super::harness::{AUTHORIZER, Backup, Service, Topics, result, setup, start_node_with};

const PASSWORD: &str = "confidential-password";
const SALT: &[u8] = b"confidential-salt";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");

#[test]
fn acls_and_quotas_are_restored_after_a_confirmation() {
    let source = start_node_with(&AUTHORIZER);
    let backup = Backup::temporary();
    source.create_numbered("t", 1);
    for command in [
        "acl add --principal alice --consumer --topic t --group g",
        "acl add --principal bob --deny --prefixed --topic t --operation write --host 127.0.0.2",
        "quota set --user alice producer_byte_rate=1MiB request_percentage=12.5",
        "quota set --user bob --default-client-id consumer_byte_rate=500kB",
        "quota set --ip 127.0.0.2 connection_creation_rate=20",
    ] {
        source.cli().text(command);
    }
    let point = backup.run_once(&source);
    assert_eq!(point["acls"], 4);
    assert_eq!(point["quotas"], 3);

    let target = start_node_with(&AUTHORIZER);
    let access = |node: &Broker| [node.cli().json("acl list"), node.cli().json("quota list")];
    backup.spawn_restore(&target, "").fails(64, "--yes");
    assert!(target.topics().is_empty());
    backup.restore(&target, "--no-access");
    backup.restore(&target, "--topic t --as renamed");
    assert_eq!(access(&target), [json!([]), json!([])]);

    target.cli().text("topic delete t");
    backup.restore(&target, "--yes");
    assert_eq!(access(&target), access(&source));
}

#[test]
fn no_object_has_a_password_or_a_scram_key() {
    let secure = free_address();
    let salt = STANDARD.encode(SALT);
    let credential = format!(
        "SCRAM-SHA-256=[name=operator,password={PASSWORD},salt={salt},iterations={ITERATIONS}]"
    );
    let source = setup(Kind::Trialog, &AUTHORIZER)
        .with_listener("SECURE", "SASL_PLAINTEXT", &secure)
        .with("sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .with_scram(&credential)
        .format_and_start();
    source.create_numbered("t", 1);
    let backup = Backup::temporary();
    backup.json(&format!(
        "backup run --once -b {secure} -X security.protocol=SASL_PLAINTEXT \
         -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=operator -X sasl.password={PASSWORD}"
    ));
    assert_eq!(
        backup.restore(&source, "--skip-existing --dry-run")["users"],
        json!(["operator"])
    );

    let content = decompressed(&backup);
    let has = |part: &[u8]| content.windows(part.len()).any(|window| window == part);
    assert!(has(b"operator") && has(b"<record 0>"));
    for secret in secrets() {
        assert!(!has(&secret), "{secret:?}");
        for encoded in [
            STANDARD_NO_PAD.encode(&secret),
            URL_SAFE_NO_PAD.encode(&secret),
            String::from_iter(secret.iter().map(|byte| format!("{byte:02x}"))),
            json!(secret).to_string(),
        ] {
            assert!(!has(encoded.as_bytes()), "{encoded}");
        }
    }
}

#[test]
fn a_point_is_partial_while_acls_may_hide_a_selected_topic() {
    let secure = free_address();
    let source = setup(Kind::Trialog, &AUTHORIZER)
        .with_listener("SECURE", "SASL_PLAINTEXT", &secure)
        .with("sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .with_scram(&format!("SCRAM-SHA-256=[name=saver,password={PASSWORD}]"))
        .format_and_start();
    let add_acl = |acl: &str| {
        source
            .cli()
            .text(&format!("acl add --principal saver {acl}"))
    };
    source.create_numbered("app-orders", 1);
    source.create_numbered("payroll", 1);
    add_acl("--prefixed --topic app- --operation read,describe-configs");
    add_acl("--group * --operation describe");
    let login = format!(
        "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 \
         -X sasl.username=saver -X sasl.password={PASSWORD} --no-access"
    );
    let run = |flags: &str, code| {
        let backup = Backup::temporary();
        let point = result(
            backup.spawn(&format!("backup run --once -b {secure} {login} {flags}")),
            code,
        );
        assert_eq!(point["complete"], code == 0);
        assert!(backup.json("backup verify")["topics"]["app-orders"].is_array());
        point["hidden"].clone()
    };
    assert_eq!(run("", 1), json!([".*"]));
    assert_eq!(run("--topics app-orders|payroll", 1), json!(["payroll"]));
    run("--topics app-orders", 0);
    run("--topics app-.*", 0);

    let backup = Backup::temporary();
    let service = Service::start(&backup, &secure, &format!("{login} --interval 200ms"));
    service.await_warning("topics may be missing");
    service
        .metrics
        .await_value("trialog_backup_stopped_topics", 1.0);
    assert_eq!(service.metrics.value("trialog_backup_point"), Some(0.0));
    add_acl("--topic * --operation read,describe-configs");
    service.await_point();
    service
        .metrics
        .await_value("trialog_backup_stopped_topics", 0.0);
    drop(service);
    run("", 0);

    add_acl("--cluster --operation describe");
    add_acl("--deny --prefixed --topic pay --operation describe");
    assert_eq!(run("", 1), json!(["pay.*"]));
    run("--exclude pay.*", 0);
}

/// All objects, each followed by its JSON if it has any.
pub fn decompressed(backup: &Backup) -> Vec<u8> {
    let mut content = Vec::new();
    for (key, object) in backup.objects() {
        content.extend_from_slice(&object);
        if !key.starts_with("data/") {
            let newline = object
                .iter()
                .position(|byte| *byte == b'\n')
                .expect("a header");
            let mut frame = Bytes::from(object).slice(newline + 1..);
            let json = Zstd::decompress(&mut frame, |json: &mut Bytes| Ok(json.to_vec()));
            content.extend(json.expect("a zstd frame"));
        }
    }
    content
}

/// The password, and everything that RFC 5802 derives from it.
fn secrets() -> [Vec<u8>; 5] {
    let mut salted = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        ITERATIONS,
        SALT,
        PASSWORD.as_bytes(),
        &mut salted,
    );
    let key = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let client_key = hmac::sign(&key, b"Client Key").as_ref().to_vec();
    let server_key = hmac::sign(&key, b"Server Key").as_ref().to_vec();
    let stored_key = digest::digest(&digest::SHA256, &client_key)
        .as_ref()
        .to_vec();
    [
        PASSWORD.into(),
        salted.to_vec(),
        client_key,
        server_key,
        stored_key,
    ]
}
