//! A reference model of ACLs: a list that is scanned for each decision. It shares no code with the node's authorizer.
//!
//! A node needs time to learn a change, so the model decides by the metadata that the deciding node has applied. A response is correct
//! if any state between the request and the response justifies it.

use trialog_core::acl::{ALLOW, Acl, LITERAL, Operation, ResourceType};

/// A client that is not a super user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    pub name: &'static str,
    /// Its IP address.
    pub address: &'static str,
    /// The range in CIDR notation that contains only this user's address.
    pub range: &'static str,
}

/// An operation on a resource.
pub type Right = (Operation, ResourceType, &'static str);

/// A condition that the ACLs must satisfy if a request succeeds.
#[derive(Clone, Debug)]
pub enum Condition {
    /// The user has one right of each list.
    Has(User, Vec<Vec<Right>>),
    /// An ACL equals this one, apart from its id.
    Exists(Acl),
    /// No ACL equals this one.
    Absent(Acl),
}

impl Condition {
    pub fn holds<'a>(&self, acls: impl Iterator<Item = &'a Acl> + Clone) -> bool {
        let exists = |expected: &Acl| {
            acls.clone().any(|acl| {
                Acl {
                    id: acl.id,
                    ..expected.clone()
                } == *acl
            })
        };
        match self {
            Condition::Has(user, lists) => lists
                .iter()
                .all(|rights| rights.iter().any(|right| has(acls.clone(), *user, *right))),
            Condition::Exists(acl) => exists(acl),
            Condition::Absent(acl) => !exists(acl),
        }
    }
}

/// Every resource that these users touch has an ACL, so `allow.everyone.if.no.acl.found` never applies to them.
fn has<'a>(
    acls: impl Iterator<Item = &'a Acl>,
    user: User,
    (operation, kind, name): Right,
) -> bool {
    let mut is_allowed = false;
    for acl in acls {
        let has_resource = match acl.pattern_type {
            LITERAL => acl.resource_name == name || acl.resource_name == "*",
            _ => name.starts_with(acl.resource_name.as_str()),
        };
        let has_user = [user.name, "*"]
            .map(Some)
            .contains(&acl.principal.strip_prefix("User:"));
        let has_host = [user.address, user.range, "*"].contains(&acl.host.as_str());
        if acl.resource_type != kind as i8 || !has_resource || !has_user || !has_host {
            continue;
        }
        let is = |operation: Operation| acl.operation == operation as i8;
        let is_named = is(operation) || is(Operation::All);
        if acl.permission_type != ALLOW && is_named {
            return false;
        }
        let is_implied = operation == Operation::Describe
            && [
                Operation::Read,
                Operation::Write,
                Operation::Delete,
                Operation::Alter,
            ]
            .into_iter()
            .any(is);
        is_allowed |= acl.permission_type == ALLOW && (is_named || is_implied);
    }
    is_allowed
}
