//! The filters of DescribeAcls and DeleteAcls.

use trialog_wire::delete_acls_request::DeleteAclsFilter;
use trialog_wire::{DescribeAclsRequest, Str};

use super::codes::{ANY, MATCH};
use super::{ALLOW, Acl, LITERAL, Operation, PREFIXED, ResourceType, WILDCARD};

/// Selects ACLs by their fields. `None` and the code for "any" match every value.
#[derive(Clone, Copy, Debug)]
pub struct Filter<'a> {
    resource_type: i8,
    pub(super) resource_name: Option<&'a Str>,
    pub(super) pattern_type: i8,
    pub(super) principal: Option<&'a Str>,
    host: Option<&'a Str>,
    operation: i8,
    permission_type: i8,
}

macro_rules! from_request {
    ($($request:ty),*) => {$(
        impl<'a> From<&'a $request> for Filter<'a> {
            fn from(request: &'a $request) -> Filter<'a> {
                Filter {
                    resource_type: request.resource_type_filter,
                    resource_name: request.resource_name_filter.as_ref(),
                    pattern_type: request.pattern_type_filter,
                    principal: request.principal_filter.as_ref(),
                    host: request.host_filter.as_ref(),
                    operation: request.operation,
                    permission_type: request.permission_type,
                }
            }
        }
    )*};
}

from_request!(DescribeAclsRequest, DeleteAclsFilter);

impl<'a> Filter<'a> {
    pub(super) fn exactly(acl: &'a Acl) -> Filter<'a> {
        Filter {
            resource_type: acl.resource_type,
            resource_name: Some(&acl.resource_name),
            pattern_type: acl.pattern_type,
            principal: Some(&acl.principal),
            host: Some(&acl.host),
            operation: acl.operation,
            permission_type: acl.permission_type,
        }
    }

    /// True if all its codes are known.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (self.resource_type == ANY || ResourceType::from_code(self.resource_type).is_some())
            && (self.operation == ANY || Operation::from_code(self.operation).is_some())
            && (ANY..=PREFIXED).contains(&self.pattern_type)
            && (ANY..=ALLOW).contains(&self.permission_type)
    }

    pub(super) fn matches(&self, acl: &Acl) -> bool {
        let code = |filter: i8, actual: i8| filter == ANY || filter == actual;
        let text =
            |filter: Option<&Str>, actual: &Str| filter.is_none_or(|filter| filter == actual);
        let applies_to = |name: &Str| match acl.pattern_type {
            LITERAL => acl.resource_name == *name || acl.resource_name == WILDCARD,
            _ => name.as_bytes().starts_with(acl.resource_name.as_bytes()),
        };
        code(self.resource_type, acl.resource_type)
            && code(self.operation, acl.operation)
            && code(self.permission_type, acl.permission_type)
            && text(self.principal, &acl.principal)
            && text(self.host, &acl.host)
            && match self.pattern_type {
                MATCH => self.resource_name.is_none_or(applies_to),
                filter => {
                    code(filter, acl.pattern_type) && text(self.resource_name, &acl.resource_name)
                }
            }
    }
}
