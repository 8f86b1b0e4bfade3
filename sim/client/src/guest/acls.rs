//! The administrator's requests, which keep changing the ACLs of the guests and never take a right from the workload.
//!
//! Each request changes one *hot* ACL, which decides about the guests' fetches and forwarded requests, and several on any resource.

use trialog_base::acl::Operation::{
    self, All, Alter, ClusterAction, Create, Describe, Read, Write,
};
use trialog_base::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use trialog_base::acl::{ALLOW, Acl, CLUSTER_NAME, DENY, LITERAL, PREFIXED};
use trialog_metadata::Image;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::message;
use trialog_sim_base::users::WORKLOAD_USER;
use trialog_sim_check::authorization::{Condition, operations_of};
use trialog_wire::wire::Str;

use super::{Call, ID, NEW_TOPIC, PREFIX, Route, TOPIC, USERS};
use crate::generator::Entities;

/// With this many other ACLs, a guest has about half of all rights.
const OTHERS: usize = 45;
/// A filter's code for any value.
const ANY: i8 = 1;
/// The hosts that match no guest, although they resemble one that does.
const OTHER_HOSTS: [&str; 3] = ["10.0.2.12", "10.0.2.2/31", "2001:db8::1"];

type Pattern = (ResourceType, Str, i8);

/// The permanent ACLs, which close the cluster and the guests' topics.
pub fn create_base_acls() -> Call {
    let patterns = [
        (Cluster, CLUSTER_NAME.into(), LITERAL),
        (Topic, PREFIX.into(), PREFIXED),
    ];
    create(patterns.map(for_workload).into())
}

/// Creates random ACLs, or deletes some. There are rarely more than a dozen hot ones.
pub fn change_acls(draws: &mut Draws, image: &Image, entities: &Entities) -> Call {
    let changeable = image
        .acls
        .iter()
        .filter(|acl| !acl.principal.ends_with(WORKLOAD_USER));
    let (hot, others): (Vec<&Acl>, Vec<&Acl>) = changeable.partition(|acl| is_hot(acl));
    if let Some(acl) = hot.get(draws.index(12)) {
        let others = (0..3).filter_map(|_| others.get(draws.index(OTHERS)));
        return delete(
            Vec::from_iter([acl].into_iter().chain(others).map(|acl| (*acl).clone())),
            draws,
        );
    }
    let mut acls = vec![draw_hot(draws)];
    for _ in others.len()..OTHERS.min(others.len() + 15) {
        let pattern = draw_pattern(draws, image, entities);
        // The first ACL on a resource closes it to all other users.
        let is_shared = pattern.0 != Cluster && !pattern.1.starts_with(PREFIX);
        acls.extend(is_shared.then(|| for_workload(pattern.clone())));
        let operation = match draws.below(8) {
            0 => All,
            1 => draws.pick(Operation::ALL),
            _ => draws.pick(operations_of(pattern.0)),
        };
        acls.push(for_guest(draws, operation, pattern));
    }
    create(acls)
}

fn is_hot(acl: &Acl) -> bool {
    match acl.resource_type == Cluster as i8 {
        true => [All, Alter, ClusterAction]
            .iter()
            .any(|operation| acl.operation == *operation as i8),
        false => {
            acl.resource_type == Topic as i8
                && [TOPIC, PREFIX].contains(&acl.resource_name.as_str())
        }
    }
}

fn draw_hot(draws: &mut Draws) -> Acl {
    let (pattern, operations): (Pattern, &[Operation]) = match draws.below(4) {
        0 => (
            (Cluster, CLUSTER_NAME.into(), LITERAL),
            &[Alter, ClusterAction],
        ),
        1 => ((Topic, TOPIC.into(), LITERAL), &[Read, Write]),
        _ => (
            (Topic, PREFIX.into(), PREFIXED),
            &[All, Read, Read, Write, Write, Create, Describe],
        ),
    };
    let (operation, is_on_cluster) = (draws.pick(operations), pattern.0 == Cluster);
    let mut acl = for_guest(draws, operation, pattern);
    // Only an ACL for a host shows whether a forwarded request keeps its client's address.
    if is_on_cluster && draws.one_in(2) {
        acl.host = draws.pick(&USERS).hosts[0].into();
    }
    acl
}

fn draw_pattern(draws: &mut Draws, image: &Image, entities: &Entities) -> Pattern {
    let kind = match draws.below(16) {
        0 => draws.pick(ResourceType::ALL),
        _ => draws.pick(&[
            Topic,
            Topic,
            Topic,
            Group,
            Group,
            TransactionalId,
            Cluster,
            Cluster,
        ]),
    };
    // An ACL must not apply to a resource of another type with the same name.
    let named_as = if draws.one_in(10) {
        draws.pick(&[Topic, Group, TransactionalId])
    } else {
        kind
    };
    let (existing, new) = match named_as {
        Group => (draws.choose(&entities.groups), ID),
        TransactionalId => (draws.choose(&entities.transactional_ids), ID),
        _ => (
            draws.choose(image.topics.iter().map(|topic| &topic.name)),
            NEW_TOPIC,
        ),
    };
    let name = existing
        .filter(|name| !name.is_empty() && !draws.one_in(4))
        .map_or(new, Str::as_str);
    let prefix = |chars: usize| String::from_iter(name.chars().take(chars.max(1)));
    let (name, pattern_type) = match draws.below(16) {
        _ if kind == Cluster => (
            CLUSTER_NAME.to_owned(),
            draws.pick(&[LITERAL, LITERAL, LITERAL, PREFIXED]),
        ),
        0..4 => (name.to_owned(), LITERAL),
        4..6 => (name.to_owned(), PREFIXED),
        6..11 => (prefix(draws.pick(&[1, 4, name.len() - 1])), PREFIXED),
        11 | 12 => ("*".to_owned(), LITERAL),
        // These do not match the name.
        13 => (prefix(name.len() - 1), LITERAL),
        14 => (format!("{name}x"), PREFIXED),
        _ => (
            draws
                .pick(&["*".to_owned(), prefix(4) + "*"].each_ref())
                .clone(),
            PREFIXED,
        ),
    };
    (kind, name.into(), pattern_type)
}

fn for_guest(draws: &mut Draws, operation: Operation, pattern: Pattern) -> Acl {
    let (user, other) = (draws.pick(&USERS[..2]), draws.pick(&USERS));
    let host = match draws.below(16) {
        0 => draws.pick(&OTHER_HOSTS),
        1..7 => draws.pick(other.hosts),
        _ => "*",
    };
    let permission_type = draws.pick(&[ALLOW, ALLOW, ALLOW, ALLOW, DENY]);
    // A denial for all users must not hit the workload, which lists all topics.
    let may_name_all = permission_type == ALLOW || [ID, NEW_TOPIC].contains(&pattern.1.as_str());
    let principal = match draws.below(16) {
        0 => format!("Group:{}", user.name),
        1..6 if may_name_all => "User:*".to_owned(),
        _ => format!("User:{}", user.name),
    };
    Acl {
        principal: principal.into(),
        host: host.into(),
        operation: operation as i8,
        permission_type,
        ..for_workload(pattern)
    }
}

fn for_workload((kind, resource_name, pattern_type): Pattern) -> Acl {
    Acl {
        resource_type: kind as i8,
        resource_name,
        pattern_type,
        principal: format!("User:{WORKLOAD_USER}").into(),
        host: "*".into(),
        operation: All as i8,
        permission_type: ALLOW,
        ..Acl::default()
    }
}

fn create(acls: Vec<Acl>) -> Call {
    let creations = acls.iter().map(|acl| {
        message!(create_acls_request::AclCreation {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.clone(),
            resource_pattern_type: acl.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        })
    });
    let request = message!(CreateAclsRequest {
        creations: creations.collect()
    });
    Call::new(&request, Route::Forwarded, Condition::Exists(acls))
}

/// The workload's ACL on a pattern goes only together with all others on it, so a late request cannot close a resource to the workload.
fn delete(acls: Vec<Acl>, draws: &mut Draws) -> Call {
    let filters = acls.iter().map(|acl| {
        let is_exact = acl.resource_type == Cluster as i8 || is_hot(acl) || draws.one_in(2);
        message!(delete_acls_request::DeleteAclsFilter {
            resource_type_filter: acl.resource_type,
            resource_name_filter: Some(acl.resource_name.clone()),
            pattern_type_filter: acl.pattern_type,
            principal_filter: is_exact.then(|| acl.principal.clone()),
            host_filter: is_exact.then(|| acl.host.clone()),
            operation: if is_exact { acl.operation } else { ANY },
            permission_type: if is_exact { acl.permission_type } else { ANY },
        })
    });
    let request = message!(DeleteAclsRequest {
        filters: filters.collect()
    });
    Call::new(&request, Route::Forwarded, Condition::Absent(acls))
}
