//! Compares the indexed authorizer with one that scans a list.

use trialog_wire::ids::Uuid;
use trialog_wire::{DescribeAclsRequest, Str};

use super::*;
use crate::config::{Config, authorizer};
use crate::rng::{keyed, scale};

const NAMES: [&str; 12] = [
    "*", "*a", "a", "aa", "ab", "aba", "abb", "ac", "b", "ba", "hard", "é",
];
const PRINCIPALS: [&str; 5] = [
    "User:alice",
    "User:bob",
    "User:*",
    "Group:alice",
    "User:root",
];
/// Each client address, with the hosts that match it.
const CLIENTS: [(&str, &[&str]); 5] = [
    ("10.0.0.1", &["*", "10.0.0.1", "10.0.0.0/31", "0.0.0.0/0"]),
    (
        "::ffff:10.0.0.1",
        &["*", "10.0.0.1", "10.0.0.0/31", "0.0.0.0/0"],
    ),
    ("10.0.0.2", &["*", "10.0.0.2/32", "0.0.0.0/0"]),
    ("::1", &["*", "0:0:0:0:0:0:0:1"]),
    ("2001:db8::7", &["*", "2001:db8::/32"]),
];
const HOSTS: [&str; 12] = [
    "*",
    "*",
    "*",
    "10.0.0.1",
    "10.0.0.0/31",
    "10.0.0.2/32",
    "0.0.0.0/0",
    "0:0:0:0:0:0:0:1",
    "::1",
    "2001:db8::/32",
    "localhost",
    "10.0.0.1/33",
];
const KINDS: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];

struct Draws(u64, u64);

impl Draws {
    fn below(&mut self, bound: usize) -> usize {
        self.1 += 1;
        usize::try_from(scale(keyed(self.0, 0, [self.1]), bound as u64)).expect("small")
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn acl(&mut self) -> Acl {
        let operations = self.pick(&[&Operation::ALL[..3], Operation::ALL]);
        Acl {
            id: Uuid(u128::from(self.1).to_be_bytes()),
            resource_type: self.pick(&KINDS) as i8,
            resource_name: self.pick(&NAMES).into(),
            pattern_type: self.pick(&[LITERAL, PREFIXED]),
            principal: self.pick(&PRINCIPALS).into(),
            host: self.pick(&HOSTS).into(),
            operation: self.pick(operations) as i8,
            permission_type: self.pick(&[ALLOW, ALLOW, DENY]),
            ..Default::default()
        }
    }
}

fn config(allows_unlisted: bool) -> Config {
    let properties = [
        ("authorizer.class.name", authorizer::STANDARD),
        ("super.users", "User:root; User:CN=a,O=b;"),
        (
            "allow.everyone.if.no.acl.found",
            if allows_unlisted { "true" } else { "false" },
        ),
    ];
    Config::single(1, &["/a"], &properties).expect("valid")
}

fn covers(acl: &Acl, kind: ResourceType, name: &str) -> bool {
    acl.resource_type == kind as i8
        && match acl.pattern_type {
            LITERAL => acl.resource_name == name || acl.resource_name == "*",
            _ => name.starts_with(acl.resource_name.as_str()),
        }
}

struct Naive<'a> {
    acls: &'a [Acl],
    user: &'a str,
    hosts: &'a [&'a str],
    allows_unlisted: bool,
}

impl Naive<'_> {
    fn says(&self, acl: &Acl, permission_type: i8, operations: &[Operation]) -> bool {
        let operation = Operation::from_code(acl.operation).expect("drawn");
        acl.permission_type == permission_type
            && (acl.principal == "User:*" || *acl.principal == format!("User:{}", self.user))
            && self.hosts.contains(&acl.host.as_str())
            && (operation == Operation::All || operations.contains(&operation))
    }

    fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        use Operation::*;
        let sufficient: &[Operation] = match operation {
            Describe => &[Describe, Read, Write, Delete, Alter],
            DescribeConfigs => &[DescribeConfigs, AlterConfigs],
            _ => &[operation],
        };
        let acls: Vec<&Acl> = self
            .acls
            .iter()
            .filter(|acl| covers(acl, kind, name))
            .collect();
        self.user == "root"
            || (acls.is_empty() && self.allows_unlisted)
            || (acls.iter().any(|acl| self.says(acl, ALLOW, sufficient))
                && !acls.iter().any(|acl| self.says(acl, DENY, &[operation])))
    }

    /// Tries one name for each ACL that allows writing. No drawn name contains `~`, so no narrower denial covers such a name.
    fn allows_any_write(&self, kind: ResourceType) -> bool {
        let allowing = self.acls.iter().filter(|acl| {
            acl.resource_type == kind as i8 && self.says(acl, ALLOW, &[Operation::Write])
        });
        let mut names = allowing.map(|acl| match (acl.pattern_type, acl.resource_name.as_str()) {
            (LITERAL, "*") => "~".to_owned(),
            (LITERAL, name) => name.to_owned(),
            (_, prefix) => format!("{prefix}~"),
        });
        self.allows(Operation::Write, kind, "hardcode")
            || names.any(|name| self.allows(Operation::Write, kind, &name))
    }
}

/// A list of ACLs and its index, after random insertions and removals.
fn drawn_acls(draws: &mut Draws) -> (Vec<Acl>, Acls) {
    let (mut list, mut acls) = (Vec::new(), Acls::default());
    let changes_max = draws.pick(&[4, 20, 120]);
    for _ in 0..draws.below(changes_max) {
        if !list.is_empty() && draws.below(4) == 0 {
            let removed: Acl = list.swap_remove(draws.below(list.len()));
            assert_eq!(acls.remove(removed.id), Some(removed));
        } else {
            let acl = draws.acl();
            list.push(acl.clone());
            acls.insert(acl);
        }
    }
    (list, acls)
}

#[test]
fn decisions_match_a_naive_authorizer() {
    let configs = [config(false), config(true)];
    let mut outcomes = [0; 2];
    // One cache sees all sets of ACLs.
    let mut cache = AclCache::default();
    for seed in 0..400 {
        let mut draws = Draws(seed, 0);
        let (list, acls) = drawn_acls(&mut draws);
        for _ in 0..50 {
            let (allows_unlisted, user) = (
                draws.below(2) == 1,
                draws.pick(&["alice", "alice", "bob", "bob", "carol", "*", "root"]),
            );
            let ((address, hosts), kind) = (draws.pick(&CLIENTS), draws.pick(&KINDS));
            let name = Str::from(format!(
                "{}{}",
                draws.pick(&NAMES),
                draws.pick(&["", "", "a", "z"])
            ));
            let naive = Naive {
                acls: &list,
                user,
                hosts,
                allows_unlisted,
            };
            let (principal, client) = (Str::from(user), Str::from(address));
            let access = Access::new(
                &configs[usize::from(allows_unlisted)],
                Some(&acls),
                &principal,
                &client,
            );
            let case = format!("seed {seed}: {user} at {address} on {kind:?} {name}");
            for &operation in &Operation::ALL[1..] {
                let expected = naive.allows(operation, kind, &name);
                assert_eq!(
                    access.allows(operation, kind, &name),
                    expected,
                    "{case}: {operation:?}"
                );
                let cached = access.allows_cached(&mut cache, operation, kind, &name);
                assert_eq!(cached, expected, "{case}: {operation:?} from the cache");
                outcomes[usize::from(expected)] += 1;
            }
            assert_eq!(
                access.allows_on_any(Operation::Write, kind),
                naive.allows_any_write(kind),
                "{case}"
            );
        }
    }
    assert!(outcomes.iter().all(|count| *count > 50_000), "{outcomes:?}");
}

#[test]
fn the_index_depends_only_on_the_current_acls() {
    for seed in 0..200 {
        let mut draws = Draws(seed, 0);
        let (list, acls) = drawn_acls(&mut draws);
        let mut rebuilt = Acls::default();
        list.iter()
            .rev()
            .for_each(|acl| rebuilt.insert(acl.clone()));
        assert_eq!(rebuilt, acls, "seed {seed}");
        for candidate in list.iter().cloned().chain((0..20).map(|_| draws.acl())) {
            let is_listed = list.iter().any(|acl| {
                Acl {
                    id: acl.id,
                    ..candidate.clone()
                } == *acl
            });
            assert_eq!(acls.contains(&candidate), is_listed, "seed {seed}");
        }
    }
}

#[test]
fn filters_select_by_name_or_by_what_applies() {
    for seed in 0..200 {
        let mut draws = Draws(seed, 0);
        let (list, acls) = drawn_acls(&mut draws);
        let (name, pattern_type) = (
            draws.pick(&NAMES),
            draws.pick(&[codes::ANY, codes::MATCH, LITERAL, PREFIXED]),
        );
        let principal = draws.pick(&[None, None, Some("User:alice"), Some("Group:alice")]);
        let request = DescribeAclsRequest {
            resource_type_filter: ResourceType::Topic as i8,
            resource_name_filter: Some(name.into()),
            pattern_type_filter: pattern_type,
            principal_filter: principal.map(Str::from),
            host_filter: None,
            operation: codes::ANY,
            permission_type: ALLOW,
            ..Default::default()
        };
        let expected = list.iter().filter(|acl| {
            let has_pattern =
                acl.resource_name == name && [codes::ANY, acl.pattern_type].contains(&pattern_type);
            acl.permission_type == ALLOW
                && principal.is_none_or(|principal| acl.principal == principal)
                && covers(acl, ResourceType::Topic, name)
                && (has_pattern || pattern_type == codes::MATCH)
        });
        let sorted = |mut acls: Vec<&Acl>| {
            acls.sort_by_key(|acl| acl.id);
            acls.iter().map(|acl| acl.id).collect::<Vec<_>>()
        };
        assert_eq!(
            sorted(acls.select(&Filter::from(&request)).0),
            sorted(expected.collect()),
            "seed {seed}"
        );
    }
}

#[test]
fn only_super_users_pass_before_the_metadata_is_loaded() {
    let (config, address) = (config(true), Str::from("10.0.0.1"));
    for (user, expected) in [("root", true), ("CN=a,O=b", true), ("alice", false)] {
        let user = Str::from(user);
        let access = Access::new(&config, None, &user, &address);
        assert_eq!(access.allows_on_cluster(Operation::ClusterAction), expected);
        assert_eq!(
            access.allows_on_any(Operation::Write, ResourceType::Topic),
            expected
        );
    }
}
