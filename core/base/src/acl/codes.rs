//! The numbers that stand for operations, resource types, pattern types and permission types in requests and records.

use trialog_wire::ErrorCode;

/// In a filter, this value of any of the four fields matches every ACL.
pub const ANY: i8 = 1;
/// The pattern type of a filter that selects every ACL that applies to a resource name.
pub const MATCH: i8 = 2;
/// The pattern type of an ACL for one name, or for all names if that is `*`.
pub const LITERAL: i8 = 3;
/// The pattern type of an ACL for all names with a prefix.
pub const PREFIXED: i8 = 4;
/// The permission type of an ACL that forbids.
pub const DENY: i8 = 2;
/// The permission type of an ACL that permits.
pub const ALLOW: i8 = 3;

macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[expect(missing_docs, reason = "Kafka's names")]
        #[repr(i8)]
        pub enum $name {
            $($variant = $code,)*
        }

        impl $name {
            /// Every value, by ascending code.
            pub const ALL: &[$name] = &[$($name::$variant,)*];

            /// The value with this code, if an ACL may have it.
            #[must_use]
            pub fn from_code(code: i8) -> Option<$name> {
                Self::ALL.iter().copied().find(|value| *value as i8 == code)
            }

            /// The name that Kafka's tools use.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => stringify!($variant),)*
                }
            }
        }
    };
}

codes! {
    /// An operation of a principal on a resource.
    Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

codes! {
    /// The kind of a resource.
    ResourceType {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

impl Operation {
    /// Its bit in a set of operations, as in the `authorized_operations` of responses.
    pub(super) const fn bit(self) -> i32 {
        1 << self as i8
    }
}

impl ResourceType {
    /// The operations that exist for this type.
    pub(super) fn operations(self) -> i32 {
        use Operation::*;
        let operations: &[Operation] = match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        };
        operations
            .iter()
            .fold(0, |set, operation| set | operation.bit())
    }

    /// The error code of a denial.
    #[must_use]
    pub fn error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Self::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Self::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Self::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Self::DelegationToken | Self::User => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        }
    }
}
