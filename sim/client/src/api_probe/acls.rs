//! Probes of the ACL APIs. They change no ACL, so they are valid with and without an authorizer.

use trialog_base::acl::{ALLOW, Operation, ResourceType};
use trialog_wire::wire::delete_acls_request::DeleteAclsFilter;
use trialog_wire::wire::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, ErrorCode};

use super::{Builder, Probe, Target, UNKNOWN_TOPIC};

pub(super) const BUILDERS: &[Builder] = &[any_acl_request];

fn any_acl_request(target: &mut Target<'_>) -> Option<Probe> {
    let has_authorizer = target.node.config().authorizer().is_some();
    let expected = |code| {
        if has_authorizer {
            code
        } else {
            ErrorCode::SECURITY_DISABLED
        }
    };
    let (resource_type_filter, operation) = (ResourceType::Topic as i8, Operation::Read as i8);
    let (resource_name_filter, permission_type) = (Some(UNKNOWN_TOPIC.into()), ALLOW);
    let count = target.metadata().acls.len();
    let probe = match target.below(3) {
        0 => {
            let request = CreateAclsRequest {
                creations: vec![Default::default()],
                ..Default::default()
            };
            Probe::new(
                &request,
                "an empty ACL",
                expected(ErrorCode::INVALID_REQUEST),
            )
        }
        1 => {
            let filter = DeleteAclsFilter {
                resource_type_filter,
                resource_name_filter,
                operation,
                permission_type,
                ..Default::default()
            };
            let request = DeleteAclsRequest {
                filters: vec![filter],
                ..Default::default()
            };
            Probe::new(
                &request,
                "a filter without a match",
                expected(ErrorCode::NONE),
            )
        }
        _ => {
            let request = DescribeAclsRequest {
                resource_type_filter,
                resource_name_filter,
                operation,
                permission_type,
                ..Default::default()
            };
            Probe::new(
                &request,
                "a filter without a match",
                expected(ErrorCode::NONE),
            )
        }
    };
    Some(probe.leaving(count, |image| image.acls.len()))
}
