//! ACLs as the commands print them.

use serde::Serialize;
use trialog_base::acl::{ALLOW, Operation, PREFIXED, ResourceType};
use trialog_client::acls::Acl;
use trialog_terminal::output::table;
use trialog_wire::wire::Str;

#[derive(Serialize)]
pub struct Row {
    principal: String,
    permission: &'static str,
    operation: String,
    resource: String,
    name: String,
    pattern: &'static str,
    host: String,
}

/// The table of `trialog acl list`.
pub fn table_of(acls: &[Acl]) -> String {
    let header = [
        "principal",
        "permission",
        "operation",
        "resource",
        "name",
        "pattern",
        "host",
    ];
    table(header, acls.iter().map(|acl| Row::of(acl).cells()))
}

impl Row {
    pub fn of(acl: &Acl) -> Row {
        let text = |text: &Option<Str>| text.as_deref().unwrap_or_default().to_owned();
        let name =
            |known: Option<&str>, code: i8| known.map_or_else(|| code.to_string(), kebab_case);
        Row {
            principal: text(&acl.principal),
            permission: if acl.permission == ALLOW {
                "allow"
            } else {
                "deny"
            },
            operation: name(
                Operation::from_code(acl.operation).map(Operation::name),
                acl.operation,
            ),
            resource: name(
                ResourceType::from_code(acl.resource_type).map(ResourceType::name),
                acl.resource_type,
            ),
            name: text(&acl.name),
            pattern: if acl.pattern == PREFIXED {
                "prefixed"
            } else {
                "literal"
            },
            host: text(&acl.host),
        }
    }

    fn cells(&self) -> [String; 7] {
        [
            &self.principal,
            self.permission,
            &self.operation,
            &self.resource,
            &self.name,
            self.pattern,
            &self.host,
        ]
        .map(str::to_owned)
    }
}

/// `describe-configs` for `DescribeConfigs`.
pub fn kebab_case(name: &str) -> String {
    let words = name.chars().flat_map(|c| {
        c.is_ascii_uppercase()
            .then_some('-')
            .into_iter()
            .chain([c.to_ascii_lowercase()])
    });
    words.skip(1).collect()
}
