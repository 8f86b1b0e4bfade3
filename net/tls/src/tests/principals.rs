//! Distinguished names and `ssl.principal.mapping.rules`.

use super::*;
use crate::principal::MappingRules;

#[test]
fn a_name_is_printed_as_java_prints_it() {
    let server = server(&format!("{};ssl.client.auth=required", pem("node")));
    let of_java = String::from_utf8(fixture("odd-name.txt")).unwrap();
    assert_eq!(
        connect(&server, &client(&pem("odd-name")), "localhost"),
        Ok(Some(of_java))
    );
}

#[test]
fn a_general_string_and_a_long_arc_are_printed() {
    let print = |name: &[u8]| crate::distinguished_name::print(name).unwrap();
    assert_eq!(
        print(b"\x31\x0a\x30\x08\x06\x03\x55\x04\x03\x1b\x01a"),
        "CN=a"
    );
    // Truncated to 32 bits, this identifier would be that of the common name.
    assert_eq!(
        print(b"\x31\x0e\x30\x0c\x06\x07\x55\x04\x90\x80\x80\x80\x03\x0c\x01a"),
        "2.5.4.4294967299=#0c0161"
    );
}

#[test]
fn names_that_are_not_utf8_stay_distinct() {
    let latin1 = |letter| {
        crate::distinguished_name::print(&[0x31, 10, 0x30, 8, 6, 3, 85, 4, 3, 0x14, 1, letter])
            .unwrap()
    };
    assert_eq!(
        [b'a', 0xf6, 0xfc].map(latin1),
        ["CN=a", "CN=#1401f6", "CN=#1401fc"]
    );
}

#[test]
fn a_client_that_no_rule_matches_is_rejected() {
    let rules = "ssl.principal.mapping.rules=RULE:^CN=(a.*),O=Trialog$/$1/U";
    let server = server(&format!("{};ssl.client.auth=required;{rules}", pem("node")));
    assert_eq!(
        connect(&server, &client(&pem("alice")), "localhost"),
        Ok(Some("ALICE".to_owned()))
    );
    for failure in connect(&server, &client(&pem("node")), "localhost").unwrap_err() {
        assert_says(failure, "ssl.principal.mapping.rules");
    }
}

#[test]
fn rules_map_names_as_in_kafka() {
    for (rules, name) in [
        ("DEFAULT", Some("CN=Jörg_1,OU=a/b,O=X")),
        ("", None),
        ("RULE:CN=(.*?)/$1/", Some("Jörg_1,OU=a/b,O=X")),
        (
            "RULE:^OU=.*$/x/, ,\n RULE:^CN=([^,]*),.*$/$1/L , DEFAULT",
            Some("jörg_1"),
        ),
        (
            r"RULE:^CN=(.{2}).*,OU=(a\/b),O=(\w)$/$2\/$1@$3/U",
            Some("A/B/JÖ@X"),
        ),
        (r"RULE:^CN=(\w+),.*$/$1/", None),
        ("RULE:CN=J/x/", None),
        ("RULE:(.*)/x$1/", Some("xCN=Jörg_1,OU=a/b,O=Xx")),
        (
            "RULE:^.*O=(.)$/$1$4$12$0/",
            Some("X$4X2CN=Jörg_1,OU=a/b,O=X"),
        ),
        ("RULE:(?i)^cn=(?<user>[^,]+),.*$/${user}/", Some("Jörg_1")),
    ] {
        let mapped = MappingRules::parse(rules)
            .unwrap()
            .apply("CN=Jörg_1,OU=a/b,O=X");
        assert_eq!(mapped.as_deref(), name, "{rules}");
    }
    for rules in [
        "default",
        "DEFAULTS",
        "RULE:a/b",
        "RULE:a/b/LU",
        "RULE:(/b/",
        "RULE:a)(b/c/",
        "RULE:(?=a)/b/",
        "RULE:a/$1/",
        "RULE:(a)/$x/",
    ] {
        assert!(MappingRules::parse(rules).is_err(), "{rules}");
    }
}

#[test]
fn a_rule_neither_folds_nor_trims_unicode() {
    let rules = MappingRules::parse(r"RULE:(?i)^CN=kafka\s*$/admin/").unwrap();
    assert_eq!(rules.apply("CN=Kafka ").as_deref(), Some("admin"));
    assert_eq!(rules.apply("CN=\u{212a}afka"), None);
    assert_eq!(rules.apply("CN=kafka\u{a0}"), None);
}
