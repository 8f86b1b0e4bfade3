//! The permissions of one client.

use trialog_wire::Str;

use super::index::{Grants, Pattern};
use super::{AclCache, Acls, CLUSTER_NAME, LITERAL, Operation, ResourceType, WILDCARD};
use crate::config::Config;

/// The rights of one client under the current ACLs. It is cheap to make, and valid for one step.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a>(Rights<'a>);

#[derive(Clone, Copy, Debug)]
enum Rights<'a> {
    Everything,
    Nothing,
    Listed(Subject<'a>),
}

#[derive(Clone, Copy, Debug)]
struct Subject<'a> {
    acls: &'a Acls,
    user: &'a [u8],
    address: &'a Str,
    /// `allow.everyone.if.no.acl.found`.
    allows_unlisted: bool,
}

impl<'a> Access<'a> {
    /// The rights of a super user, and of everybody on a node without an authorizer.
    pub const UNRESTRICTED: Access<'static> = Access(Rights::Everything);

    /// The rights of `User:{user}`, connected from `address`. `acls` is `None` until the node has loaded the metadata; only super users
    /// have rights then.
    #[must_use]
    pub fn new(
        config: &Config,
        acls: Option<&'a Acls>,
        user: &'a Str,
        address: &'a Str,
    ) -> Access<'a> {
        Access(match (config.authorizer(), acls) {
            (None, _) => Rights::Everything,
            (Some(authorizer), _) if authorizer.is_super_user(user) => Rights::Everything,
            (Some(_), None) => Rights::Nothing,
            (Some(authorizer), Some(acls)) => Rights::Listed(Subject {
                acls,
                user: user.as_bytes(),
                address,
                allows_unlisted: authorizer.allows_unlisted,
            }),
        })
    }

    /// True if no check can fail.
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        matches!(self.0, Rights::Everything)
    }

    /// True if the client may perform `operation` on the resource.
    #[must_use]
    pub fn allows(&self, operation: Operation, kind: ResourceType, name: &Str) -> bool {
        self.permitted(kind, name.as_bytes()) & operation.bit() != 0
    }

    /// The same as [`Access::allows`], for frequent requests.
    #[must_use]
    pub fn allows_cached(
        &self,
        cache: &mut AclCache,
        operation: Operation,
        kind: ResourceType,
        name: &Str,
    ) -> bool {
        let Rights::Listed(subject) = &self.0 else {
            return self.allows(operation, kind, name);
        };
        let grants = cache.grants(
            subject.acls,
            subject.user,
            subject.address,
            kind,
            name.as_bytes(),
        );
        subject.decide(grants) & operation.bit() != 0
    }

    /// True if the client may perform `operation` on the cluster.
    #[must_use]
    pub fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.permitted(ResourceType::Cluster, CLUSTER_NAME.as_bytes()) & operation.bit() != 0
    }

    /// The `authorized_operations` of a resource (KIP-430).
    #[must_use]
    pub fn operations(&self, kind: ResourceType, name: &Str) -> i32 {
        self.permitted(kind, name.as_bytes()) & kind.operations()
    }

    /// The `cluster_authorized_operations`, which are empty for a client that may not describe the cluster.
    #[must_use]
    pub fn cluster_operations(&self) -> i32 {
        match self.allows_on_cluster(Operation::Describe) {
            true => self.operations(ResourceType::Cluster, &CLUSTER_NAME.into()),
            false => 0,
        }
    }

    /// True if the client may perform `operation` on some resource of this type, existing or not (KIP-679).
    #[must_use]
    pub fn allows_on_any(&self, operation: Operation, kind: ResourceType) -> bool {
        // Kafka first tries this name, which covers super users and `allow.everyone.if.no.acl.found`.
        self.allows(operation, kind, &"hardcode".into())
            || matches!(self.0, Rights::Listed(subject) if subject.has_effective_allow(operation, kind))
    }

    fn permitted(&self, kind: ResourceType, name: &[u8]) -> i32 {
        match &self.0 {
            Rights::Everything => !0,
            Rights::Nothing => 0,
            Rights::Listed(subject) => subject.permitted(kind, name),
        }
    }
}

impl Subject<'_> {
    fn permitted(&self, kind: ResourceType, name: &[u8]) -> i32 {
        self.decide(self.acls.grants(self.user, self.address, kind, name))
    }

    fn decide(&self, grants: Option<Grants>) -> i32 {
        match grants {
            Some(grants) => with_implied(grants.allowed) & !grants.denied,
            None if self.allows_unlisted => !0,
            None => 0,
        }
    }

    /// True if an ACL allows `operation` on a pattern that no denial covers entirely.
    fn has_effective_allow(&self, operation: Operation, kind: ResourceType) -> bool {
        let denies = |pattern: &Pattern| self.grants(pattern).denied & operation.bit() != 0;
        let allows = |pattern: &Pattern| {
            self.grants(pattern).allowed & operation.bit() != 0 && !denies(pattern)
        };
        if self
            .acls
            .literal(kind, WILDCARD.as_bytes())
            .is_some_and(denies)
        {
            return false;
        }
        let users = [self.user, WILDCARD.as_bytes()].into_iter();
        users
            .flat_map(|user| self.acls.allowing(user, operation, kind))
            .any(|acl| {
                let is_wildcard = acl.pattern_type == LITERAL && acl.resource_name == WILDCARD;
                self.acls.pattern_of(acl).is_some_and(allows)
                    && (is_wildcard
                        || !self
                            .acls
                            .prefixes(kind, acl.resource_name.as_bytes())
                            .any(denies))
            })
    }

    fn grants(&self, pattern: &Pattern) -> Grants {
        pattern.grants(self.user, self.address)
    }
}

/// Adds the operations that allowed ones imply. A denial implies nothing.
fn with_implied(mut allowed: i32) -> i32 {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    if allowed & (Read.bit() | Write.bit() | Delete.bit() | Alter.bit()) != 0 {
        allowed |= Describe.bit();
    }
    if allowed & AlterConfigs.bit() != 0 {
        allowed |= DescribeConfigs.bit();
    }
    allowed
}
