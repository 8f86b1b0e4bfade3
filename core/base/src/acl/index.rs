//! All ACLs of the cluster, indexed by resource, user and host. A lookup visits only the entries that can apply, and does not allocate.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::ops::{BitOr, Bound};

use siphasher::sip128::{Hasher128, SipHasher13};
use trialog_wire::Str;
use trialog_wire::ids::Uuid;

use super::codes::MATCH;
use super::host::Host;
use super::name_map::NameMap;
use super::{
    ALLOW, Acl, DENY, Filter, LITERAL, Operation, PREFIXED, ResourceType, WILDCARD, client_address,
};

/// The ACLs in a metadata image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_id: BTreeMap<Uuid, Acl>,
    /// Exactly the ACLs of `by_id`, by resource type and pattern type. It has no empty entries.
    index: BTreeMap<(i8, i8), Patterns>,
    /// The resource type, operation and id of each ACL that allows something, by user name. It has no empty entries.
    allowing: BTreeMap<Box<[u8]>, AllowingAcls>,
    /// The XOR of the hashes of all ACLs.
    fingerprint: u128,
}

type AllowingAcls = BTreeSet<(i8, i8, Uuid)>;
/// By resource name or prefix.
type Patterns = NameMap<Pattern>;
type Rules = BTreeMap<(Host, Uuid), Grants>;

/// The ACLs of one resource pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pattern {
    /// By the name of a principal of type `User`.
    users: NameMap<Rules>,
    /// ACLs for other principal types. They match no client, but the resource counts as having an ACL.
    others: BTreeSet<Uuid>,
}

/// Sets of operations, without the implied ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Grants {
    pub allowed: i32,
    pub denied: i32,
}

const LAST_ID: Uuid = Uuid([0xff; 16]);

impl Acls {
    /// The number of ACLs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// True if there is no ACL.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All ACLs, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_id.values()
    }

    /// The ACLs with a greater id, by id; all of them for `None`.
    pub fn after(&self, id: Option<Uuid>) -> impl Iterator<Item = &Acl> {
        let from = id.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_id
            .range((from, Bound::Unbounded))
            .map(|(_, acl)| acl)
    }

    /// The ACL with this id.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<&Acl> {
        self.by_id.get(&id)
    }

    /// Adds an ACL, or replaces the one with its id.
    pub fn insert(&mut self, acl: Acl) {
        self.remove(acl.id);
        self.fingerprint ^= hash(&acl);
        let patterns = self
            .index
            .entry((acl.resource_type, acl.pattern_type))
            .or_default();
        let pattern = patterns.get_or_default(acl.resource_name.as_bytes());
        if let Some(user) = user_of(&acl) {
            let rules = pattern.users.get_or_default(user);
            rules.insert((Host::parse(&acl.host), acl.id), Grants::of(&acl));
            if acl.permission_type == ALLOW {
                self.allowing.entry(user.into()).or_default().insert((
                    acl.resource_type,
                    acl.operation,
                    acl.id,
                ));
            }
        } else {
            pattern.others.insert(acl.id);
        }
        self.by_id.insert(acl.id, acl);
    }

    /// Removes and returns the ACL with this id.
    pub fn remove(&mut self, id: Uuid) -> Option<Acl> {
        let acl = self.by_id.remove(&id)?;
        self.fingerprint ^= hash(&acl);
        if let Some(user) = user_of(&acl)
            && let Some(allowing) = self.allowing.get_mut(user)
            && allowing.remove(&(acl.resource_type, acl.operation, id))
            && allowing.is_empty()
        {
            self.allowing.remove(user);
        }
        let (types, name) = (
            (acl.resource_type, acl.pattern_type),
            acl.resource_name.as_bytes(),
        );
        let patterns = self.index.get_mut(&types)?;
        let pattern = patterns.get_mut(name)?;
        pattern.others.remove(&id);
        if let Some(user) = user_of(&acl)
            && let Some(rules) = pattern.users.get_mut(user)
        {
            rules.remove(&(Host::parse(&acl.host), id));
            if rules.is_empty() {
                pattern.users.remove(user);
            }
        }
        if pattern.users.is_empty() && pattern.others.is_empty() {
            patterns.remove(name);
        }
        if patterns.is_empty() {
            self.index.remove(&types);
        }
        Some(acl)
    }

    /// True if an ACL equals `acl` in everything but its id.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let Some(pattern) = self.pattern_of(acl) else {
            return false;
        };
        let (host, filter) = (Host::parse(&acl.host), Filter::exactly(acl));
        let is_equal = |id: &Uuid| filter.matches(&self.by_id[id]);
        let Some(user) = user_of(acl) else {
            return pattern.others.iter().any(is_equal);
        };
        let rules = pattern.users.get(user).into_iter();
        let mut rules = rules.flat_map(|rules| rules.range((host, Uuid::ZERO)..=(host, LAST_ID)));
        rules.any(|((_, id), _)| is_equal(id))
    }

    /// The ACLs that `filter` selects, and the number of ACLs that were compared with it.
    #[must_use]
    pub fn select(&self, filter: &Filter) -> (Vec<&Acl>, usize) {
        let mut compared = 0;
        let is_selected = |acl: &&Acl| {
            compared += 1;
            filter.matches(acl)
        };
        let selected = match filter
            .resource_name
            .filter(|_| filter.pattern_type != MATCH)
        {
            None => self.iter().filter(is_selected).collect(),
            Some(name) => {
                let patterns = self
                    .index
                    .values()
                    .filter_map(|all| all.get(name.as_bytes()));
                let user = filter.principal.and_then(user_name);
                patterns
                    .flat_map(|pattern| pattern.ids(user))
                    .map(|id| &self.by_id[id])
                    .filter(is_selected)
                    .collect()
            }
        };
        (selected, compared)
    }

    /// Differs between any two sets of ACLs, barring a collision of 128-bit hashes.
    pub(super) fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// The operations that a resource's ACLs allow and deny a client. `None` if the resource has no ACL.
    pub(super) fn grants(
        &self,
        user: &[u8],
        address: &Str,
        kind: ResourceType,
        name: &[u8],
    ) -> Option<Grants> {
        let literals = [name, WILDCARD.as_bytes()].into_iter();
        let literals = literals.filter_map(|name| self.literal(kind, name));
        let patterns = literals.chain(self.prefixes(kind, name));
        patterns
            .map(|pattern| pattern.grants(user, address))
            .reduce(BitOr::bitor)
    }

    /// The literal pattern `name`.
    pub(super) fn literal<'a>(&'a self, kind: ResourceType, name: &'a [u8]) -> Option<&'a Pattern> {
        self.index.get(&(kind as i8, LITERAL))?.get(name)
    }

    /// The prefixed patterns that `name` starts with, longest first.
    pub(super) fn prefixes<'a>(
        &'a self,
        kind: ResourceType,
        name: &'a [u8],
    ) -> impl Iterator<Item = &'a Pattern> {
        let patterns = self.index.get(&(kind as i8, PREFIXED)).into_iter();
        patterns.flat_map(move |patterns| patterns.prefixes(name))
    }

    /// The ACLs that name `user`, and allow `operation` or all operations on resources of this type.
    pub(super) fn allowing(
        &self,
        user: &[u8],
        operation: Operation,
        kind: ResourceType,
    ) -> impl Iterator<Item = &Acl> {
        let ranges = [operation, Operation::All].map(|operation| {
            (kind as i8, operation as i8, Uuid::ZERO)..=(kind as i8, operation as i8, LAST_ID)
        });
        let acls = self.allowing.get(user);
        let entries = ranges
            .into_iter()
            .filter_map(move |range| Some(acls?.range(range)));
        entries.flatten().map(|(.., id)| &self.by_id[id])
    }

    /// The pattern that `acl` belongs to.
    pub(super) fn pattern_of<'a>(&'a self, acl: &'a Acl) -> Option<&'a Pattern> {
        let patterns = self.index.get(&(acl.resource_type, acl.pattern_type))?;
        patterns.get(acl.resource_name.as_bytes())
    }
}

impl Pattern {
    /// The ids of the ACLs of one user, or of all principals.
    fn ids<'a>(&'a self, user: Option<&'a [u8]>) -> impl Iterator<Item = &'a Uuid> {
        let of_all = user.is_none().then(|| self.users.values());
        let of_user = user.and_then(|user| self.users.get(user));
        let rules = (of_all.into_iter().flatten().chain(of_user)).flat_map(|rules| rules.keys());
        let others = user.is_none().then_some(&self.others);
        rules.map(|(_, id)| id).chain(others.into_iter().flatten())
    }

    /// The operations that its ACLs allow and deny a client.
    pub fn grants(&self, user: &[u8], address: &Str) -> Grants {
        let mut grants = Grants::default();
        for rules in [user, WILDCARD.as_bytes()]
            .into_iter()
            .filter_map(|name| self.users.get(name))
        {
            // Most ACLs are for all hosts, and then the address need not be parsed.
            if rules
                .last_key_value()
                .is_some_and(|((host, _), _)| *host == Host::Any)
            {
                grants = rules.values().fold(grants, |all, rule| all | *rule);
                continue;
            }
            let address = client_address(address);
            let wide = rules
                .iter()
                .take_while(|((host, _), _)| *host < Host::Unmatched);
            let exact = address.map(Host::Address).into_iter();
            let exact = exact.flat_map(|host| rules.range((host, Uuid::ZERO)..=(host, LAST_ID)));
            let matching = wide
                .filter(|((host, _), _)| host.matches(address))
                .chain(exact);
            grants = matching.fold(grants, |all, (_, rule)| all | *rule);
        }
        grants
    }
}

impl Grants {
    fn of(acl: &Acl) -> Grants {
        let operations = match Operation::from_code(acl.operation) {
            Some(Operation::All) => !0,
            Some(operation) => operation.bit(),
            None => 0,
        };
        let if_type = |permission_type| {
            if acl.permission_type == permission_type {
                operations
            } else {
                0
            }
        };
        Grants {
            allowed: if_type(ALLOW),
            denied: if_type(DENY),
        }
    }
}

impl BitOr for Grants {
    type Output = Grants;

    fn bitor(self, other: Grants) -> Grants {
        Grants {
            allowed: self.allowed | other.allowed,
            denied: self.denied | other.denied,
        }
    }
}

/// The key is the ACL's id, which the controller has drawn at random.
fn hash(acl: &Acl) -> u128 {
    let mut hasher = SipHasher13::new_with_key(&acl.id.0);
    let codes = [
        acl.resource_type,
        acl.pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    (codes, &acl.resource_name, &acl.principal, &acl.host).hash(&mut hasher);
    hasher.finish128().as_u128()
}

fn user_of(acl: &Acl) -> Option<&[u8]> {
    user_name(&acl.principal)
}

fn user_name(principal: &Str) -> Option<&[u8]> {
    principal.as_bytes().strip_prefix(b"User:")
}
