//! The users, their ACLs, and the listeners on which they log in.

use trialog_wire::wire::ErrorCode;
use trialog_wire::wire::create_acls_request::AclCreation;

use crate::broker::Setup;
use crate::client::Client;
use crate::transactional::call;

/// The principal without any ACL.
pub const NONE: &str = "none";
/// The principal whose ACLs allow everything. It is no super user.
pub const FULL: &str = "full";

/// Kafka's codes of resource types, pattern types, operations and permissions.
pub mod code {
    pub const ANY: i8 = 1;
    pub const TOPIC: i8 = 2;
    pub const GROUP: i8 = 3;
    pub const CLUSTER: i8 = 4;
    pub const TRANSACTIONAL_ID: i8 = 5;
    pub const USER: i8 = 7;

    pub const MATCH: i8 = 2;
    pub const LITERAL: i8 = 3;
    pub const PREFIXED: i8 = 4;

    pub const ALL: i8 = 2;
    pub const READ: i8 = 3;
    pub const WRITE: i8 = 4;
    pub const CREATE: i8 = 5;
    pub const DELETE: i8 = 6;
    pub const ALTER: i8 = 7;
    pub const DESCRIBE: i8 = 8;
    pub const CLUSTER_ACTION: i8 = 9;
    pub const DESCRIBE_CONFIGS: i8 = 10;
    pub const ALTER_CONFIGS: i8 = 11;
    pub const IDEMPOTENT_WRITE: i8 = 12;

    pub const DENY: i8 = 2;
    pub const ALLOW: i8 = 3;
}
use code::*;

/// The resource that an ACL applies to.
#[derive(Clone, Copy)]
enum Scope {
    /// Topics, groups and transactional ids with this prefix.
    Prefix(&'static str),
    /// All of those, by the wildcard.
    Wildcard,
    Cluster,
    /// All owners of delegation tokens.
    Users,
}
use Scope::{Cluster, Prefix, Users, Wildcard};

const OK: Scope = Prefix("ok-");

/// Each principal's permissions, scopes and operations. One principal for each operation shows exactly which one an API needs.
const PRINCIPALS: &[(&str, &[(i8, Scope, i8)])] = &[
    (NONE, &[]),
    (
        FULL,
        &[
            (ALLOW, Wildcard, ALL),
            (ALLOW, Cluster, ALL),
            (ALLOW, Users, ALL),
        ],
    ),
    (
        "denied",
        &[(ALLOW, Wildcard, ALL), (DENY, Prefix("no-"), ALL)],
    ),
    (
        "hidden",
        &[
            (ALLOW, Wildcard, ALL),
            (ALLOW, Cluster, ALL),
            (DENY, Prefix("no-"), DESCRIBE),
            (DENY, Cluster, DESCRIBE),
        ],
    ),
    ("read", &[(ALLOW, OK, READ)]),
    ("write", &[(ALLOW, OK, WRITE)]),
    (
        "read-write",
        &[
            (ALLOW, OK, READ),
            (ALLOW, OK, WRITE),
            (ALLOW, Wildcard, DESCRIBE),
        ],
    ),
    ("create", &[(ALLOW, OK, CREATE)]),
    (
        "create-describe",
        &[(ALLOW, OK, CREATE), (ALLOW, Wildcard, DESCRIBE)],
    ),
    ("delete", &[(ALLOW, OK, DELETE)]),
    ("alter", &[(ALLOW, OK, ALTER)]),
    ("describe", &[(ALLOW, OK, DESCRIBE)]),
    ("describe-configs", &[(ALLOW, OK, DESCRIBE_CONFIGS)]),
    ("alter-configs", &[(ALLOW, OK, ALTER_CONFIGS)]),
    (
        "cluster-create",
        &[(ALLOW, Cluster, CREATE), (ALLOW, OK, DESCRIBE)],
    ),
    ("cluster-delete", &[(ALLOW, Cluster, DELETE)]),
    ("cluster-alter", &[(ALLOW, Cluster, ALTER)]),
    ("cluster-describe", &[(ALLOW, Cluster, DESCRIBE)]),
    ("cluster-action", &[(ALLOW, Cluster, CLUSTER_ACTION)]),
    (
        "cluster-describe-configs",
        &[(ALLOW, Cluster, DESCRIBE_CONFIGS)],
    ),
    ("cluster-alter-configs", &[(ALLOW, Cluster, ALTER_CONFIGS)]),
    (
        "cluster-idempotent-write",
        &[(ALLOW, Cluster, IDEMPOTENT_WRITE)],
    ),
];

/// All principals.
pub fn names() -> Vec<&'static str> {
    PRINCIPALS.iter().map(|(name, _)| *name).collect()
}

pub fn acls() -> Vec<AclCreation> {
    let mut creations = Vec::new();
    for (user, rules) in PRINCIPALS {
        for &(permission_type, scope, operation) in *rules {
            let named = &[TOPIC, GROUP, TRANSACTIONAL_ID][..];
            let (types, resource_pattern_type, name) = match scope {
                Prefix(prefix) => (named, PREFIXED, prefix),
                Wildcard => (named, LITERAL, "*"),
                Cluster => (&[CLUSTER][..], LITERAL, "kafka-cluster"),
                Users => (&[USER][..], LITERAL, "*"),
            };
            creations.extend(types.iter().map(|&resource_type| {
                message!(create_acls_request::AclCreation {
                    resource_type,
                    resource_name: name.into(),
                    resource_pattern_type,
                    principal: format!("User:{user}").into(),
                    host: "*".into(),
                    operation,
                    permission_type,
                })
            }));
        }
    }
    creations
}

/// Turns on the authorizer, and adds a broker and a controller listener with SASL at these addresses.
pub fn secure(setup: Setup, [broker, controller]: &[String; 2]) -> Setup {
    let users: String = names()
        .iter()
        .map(|user| format!(" user_{user}=\"secret\""))
        .collect();
    let jaas = format!("org.apache.kafka.common.security.plain.PlainLoginModule required{users};");
    let advertised = format!("PLAINTEXT://{},USERS://{broker}", setup.bootstrap());
    let listeners = format!(
        "{advertised},CONTROLLER://{},ADMINS://{controller}",
        setup.controllers()
    );
    setup
        .with("listeners", &listeners)
        .with("advertised.listeners", &advertised)
        .with("controller.listener.names", "CONTROLLER,ADMINS")
        .with("inter.broker.listener.name", "PLAINTEXT")
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT,ADMINS:SASL_PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("listener.name.users.plain.sasl.jaas.config", &jaas)
        .with("listener.name.admins.plain.sasl.jaas.config", &jaas)
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("super.users", "User:ANONYMOUS")
}

/// A connection of this principal.
pub fn login(address: &str, user: &str) -> Client {
    let mut client =
        Client::connect_within(address, std::time::Duration::from_secs(30)).expect("a listener");
    let handshake = message!(SaslHandshakeRequest {
        mechanism: "PLAIN".into()
    });
    assert_eq!(call(&mut client, 1, &handshake).error_code, ErrorCode::NONE);
    let login = message!(SaslAuthenticateRequest {
        auth_bytes: format!("\0{user}\0secret").into()
    });
    assert_eq!(call(&mut client, 2, &login).error_code, ErrorCode::NONE);
    client
}
