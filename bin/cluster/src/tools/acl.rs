//! `trialog acl`: lists, adds and removes ACLs.

use trialog_base::acl::{
    ALLOW, ANY, CLUSTER_NAME, DENY, LITERAL, MATCH, Operation, PREFIXED, ResourceType,
    client_address, is_valid_range, java_text,
};
use trialog_client::acls::{self, Acl};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, plain};
use trialog_wire::wire::Str;

use crate::acl_table::{Row, kebab_case, table_of};
use crate::options::{Options, name};

/// The arguments of `trialog acl`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List all ACLs, or those of some principals and resources. A resource also shows the wildcards and prefixes that cover it.
    List(Selection),
    /// Allow or deny operations on resources.
    #[command(
        after_help = "Example: trialog acl add --principal alice --consumer --topic orders --group billing"
    )]
    Add {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        rights: Rights,
    },
    /// Remove the ACLs that `add` creates with the same flags.
    Remove {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        rights: Rights,
        /// Remove every ACL of the given principals and resources, whatever its operation, host and permission.
        #[arg(long, conflicts_with = "Rights")]
        all: bool,
        /// Show the ACLs, and remove nothing.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(clap::Args)]
struct Selection {
    /// A principal such as User:alice, or just alice. User:* is everyone. Repeatable.
    #[arg(long, value_parser = principal)]
    principal: Vec<Str>,
    /// A topic, or * for all. Repeatable.
    #[arg(long, value_parser = name)]
    topic: Vec<Str>,
    /// A group, or * for all. Repeatable.
    #[arg(long, value_parser = name)]
    group: Vec<Str>,
    /// A transactional id, or * for all. Repeatable.
    #[arg(long, value_name = "ID", value_parser = name)]
    transactional_id: Vec<Str>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// The names of the topics, groups and transactional ids are prefixes.
    #[arg(long)]
    prefixed: bool,
}

#[derive(clap::Args)]
struct Rights {
    /// Operations such as read, write, describe-configs or all, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = operation, conflicts_with_all = ["producer", "consumer"])]
    operation: Vec<Operation>,
    /// What a producer needs: write, describe and create on its topics, and write and describe on its transactional ids.
    #[arg(long, requires = "topic")]
    producer: bool,
    /// What a consumer needs: read and describe on its topics, and read on its groups.
    #[arg(long, requires_all = ["topic", "group"])]
    consumer: bool,
    /// Deny the operations. A denial overrides every ACL that allows them.
    #[arg(long)]
    deny: bool,
    /// The client's IP address, or a range such as 10.0.0.0/8. Repeatable. Default: any.
    #[arg(long, value_name = "ADDRESS", value_parser = host)]
    host: Vec<Str>,
}

/// Runs an `acl` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    let (verb, acls) = match command {
        Command::List(selection) => {
            selection.warn_of_patterns();
            let filters = selection.filters(MATCH);
            (None, acls::list(&mut options.connect()?, &filters)?)
        }
        Command::Add { selection, rights } => {
            let acls = rights.acls(selection)?;
            selection.reject_impossible_topics()?;
            selection.warn_of_patterns();
            for other in selection
                .principal
                .iter()
                .filter(|principal| !principal.starts_with("User:"))
            {
                exit::say(format_args!(
                    "{} is not of the type User, so it matches no client of Trialog.",
                    plain(other)
                ));
            }
            acls::create(&mut options.connect()?, &acls)?;
            (Some("Added"), acls)
        }
        Command::Remove {
            selection,
            rights,
            all,
            dry_run,
        } => {
            selection.warn_of_patterns();
            let filters = match all {
                true if selection.principal.is_empty() && selection.resources().is_empty() => {
                    return Err(Failure::usage("--all needs --principal or a resource."));
                }
                true => selection.filters(LITERAL),
                false => rights.acls(selection)?,
            };
            match dry_run {
                true => (
                    Some("Would remove"),
                    acls::list(&mut options.connect()?, &filters)?,
                ),
                false => (
                    Some("Removed"),
                    acls::delete(&mut options.connect()?, &filters)?,
                ),
            }
        }
    };
    options.print(&Vec::from_iter(acls.iter().map(Row::of)), |rows| {
        let table = table_of(&acls);
        match verb {
            Some(verb) if rows.is_empty() => {
                format!("{verb} nothing: no ACL matches. See `trialog acl list`.")
            }
            Some(verb) => format!("{verb} {}:\n{table}", counted(rows.len(), "ACL")),
            None => table,
        }
    })
}

impl Selection {
    fn resources(&self) -> Vec<(ResourceType, Str)> {
        let cluster = Vec::from_iter(self.cluster.then(|| Str::from(CLUSTER_NAME)));
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::Cluster, &cluster),
        ];
        named
            .into_iter()
            .flat_map(|(resource, names)| names.iter().map(move |name| (resource, name.clone())))
            .collect()
    }

    /// An ACL for a name that no topic can have would neither allow nor deny anything.
    fn reject_impossible_topics(&self) -> Result<(), Failure> {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        let mut named = self.topic.iter().filter(|name| name.as_str() != "*");
        let Some(name) = named.find(|name| !name.chars().all(is_legal)) else {
            return Ok(());
        };
        let advice = pattern_advice("topic", name).unwrap_or_else(|| {
            "A topic's name has only a-z A-Z 0-9 . _ and -. For several topics, repeat --topic."
                .to_owned()
        });
        Err(Failure::usage(plain(&format!(
            "--topic '{name}' matches no topic. {advice}"
        ))))
    }

    /// The names of groups, transactional ids and users may contain `*`, and an ACL with such a name may exist.
    fn warn_of_patterns(&self) {
        for (resource, name) in self.resources() {
            let flag = kebab_case(resource.name());
            if let Some(advice) = pattern_advice(&flag, &name) {
                exit::say(plain(&format!(
                    "--{flag} '{name}' is taken literally. {advice}"
                )));
            }
        }
        for principal in &self.principal {
            if principal.contains('*') && principal.as_str() != "User:*" {
                exit::say(plain(&format!(
                    "--principal '{principal}' is taken literally. The only wildcard is User:*, for all users."
                )));
            }
        }
    }

    /// One filter for each principal and resource. `pattern` applies to names without `--prefixed`.
    fn filters(&self, pattern: i8) -> Vec<Acl> {
        let pattern = |resource, name: &Str| {
            if self.prefixed && resource != ResourceType::Cluster && name.as_str() != "*" {
                PREFIXED
            } else {
                pattern
            }
        };
        let resources = self.resources().into_iter();
        let mut resources = Vec::from_iter(resources.map(|(resource, name)| {
            (resource as i8, Some(name.clone()), pattern(resource, &name))
        }));
        if resources.is_empty() {
            resources.push((ANY, None, if self.prefixed { PREFIXED } else { ANY }));
        }
        let principals = self
            .principal
            .iter()
            .cloned()
            .map(Some)
            .chain(self.principal.is_empty().then_some(None));
        let filters = principals.flat_map(|principal| {
            resources
                .iter()
                .cloned()
                .map(move |(resource_type, name, pattern)| Acl {
                    principal: principal.clone(),
                    resource_type,
                    name,
                    pattern,
                    permission: ANY,
                    operation: ANY,
                    host: None,
                })
        });
        filters.collect()
    }
}

impl Rights {
    /// One ACL for each principal, resource, operation and host.
    fn acls(&self, selection: &Selection) -> Result<Vec<Acl>, Failure> {
        if selection.principal.is_empty() {
            return Err(Failure::usage("name a principal with --principal."));
        }
        let hosts = if self.host.is_empty() {
            &["*".into()][..]
        } else {
            &self.host
        };
        let mut acls = Vec::new();
        for filter in selection.filters(LITERAL) {
            let resource = ResourceType::from_code(filter.resource_type);
            let resource = resource.ok_or_else(|| {
                Failure::usage(
                    "name a resource with --topic, --group, --transactional-id or --cluster.",
                )
            })?;
            for operation in self.operations(resource)? {
                acls.extend(hosts.iter().map(|host| Acl {
                    permission: if self.deny { DENY } else { ALLOW },
                    operation: operation as i8,
                    host: Some(host.clone()),
                    ..filter.clone()
                }));
            }
        }
        Ok(acls::sorted(acls))
    }

    /// Rejects an operation that no request checks on this type of resource, since its ACL would do nothing.
    fn operations(&self, resource: ResourceType) -> Result<Vec<Operation>, Failure> {
        use Operation::*;
        let (valid, of_producer, of_consumer): (&[_], &[_], &[_]) = match resource {
            ResourceType::Topic => (
                &[
                    All,
                    Read,
                    Write,
                    Create,
                    Delete,
                    Alter,
                    Describe,
                    DescribeConfigs,
                    AlterConfigs,
                ],
                &[Write, Describe, Create],
                &[Read, Describe],
            ),
            ResourceType::Group => (
                &[All, Read, Delete, Describe, DescribeConfigs, AlterConfigs],
                &[],
                &[Read],
            ),
            ResourceType::TransactionalId => (
                &[All, Write, Describe, TwoPhaseCommit],
                &[Write, Describe],
                &[],
            ),
            ResourceType::Cluster => (
                &[
                    All,
                    Create,
                    Delete,
                    Alter,
                    Describe,
                    ClusterAction,
                    DescribeConfigs,
                    AlterConfigs,
                    IdempotentWrite,
                ],
                &[],
                &[],
            ),
            ResourceType::DelegationToken | ResourceType::User => (&[], &[], &[]),
        };
        let mut operations = self.operation.clone();
        operations.extend(of_producer.iter().filter(|_| self.producer));
        operations.extend(of_consumer.iter().filter(|_| self.consumer));
        if operations.is_empty() || !operations.iter().all(|operation| valid.contains(operation)) {
            let valid = operation_names(valid);
            return Err(Failure::usage(format_args!(
                "--{} needs --operation with some of: {valid}.",
                kebab_case(resource.name())
            )));
        }
        Ok(operations)
    }
}

/// Advice for a name that uses `*` as in a shell or a regular expression.
fn pattern_advice(flag: &str, name: &str) -> Option<String> {
    let (prefix, _) = name.split_once('*').filter(|_| name != "*")?;
    Some(match prefix {
        "" | "." => format!(
            "A * is a wildcard only on its own: use --{flag} '*' for all names, or --prefixed with the beginning of a name."
        ),
        _ => format!(
            "A * is a wildcard only on its own: for all names that begin with '{prefix}', use --{flag} '{prefix}' --prefixed."
        ),
    })
}

fn operation_names(operations: &[Operation]) -> String {
    Vec::from_iter(
        operations
            .iter()
            .map(|operation| kebab_case(operation.name())),
    )
    .join(", ")
}

/// Also accepts Kafka's spellings, `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn operation(text: &str) -> Result<Operation, String> {
    let letters = text.replace(['-', '_'], "");
    let found = Operation::ALL
        .iter()
        .find(|known| known.name().eq_ignore_ascii_case(&letters));
    found
        .copied()
        .ok_or_else(|| format!("expected one of: {}", operation_names(Operation::ALL)))
}

/// Brokers compare a host with a client's address as Java writes it, so any other text would match no client.
fn host(text: &str) -> Result<Str, &'static str> {
    match client_address(text) {
        Some(address) => Ok(java_text(address).into()),
        None if text == "*" || is_valid_range(text) => Ok(text.to_owned().into()),
        None => Err("expected an IP address, a range such as 10.0.0.0/8, or *"),
    }
}

fn principal(text: &str) -> Result<Str, String> {
    match text.split_once(':') {
        Some((kind, _)) if kind != "User" && kind.eq_ignore_ascii_case("user") => {
            Err("the type must be written as User".to_owned())
        }
        Some((kind, user)) if kind.chars().all(char::is_alphabetic) => {
            name(kind).and(name(user)).and(name(text))
        }
        _ => name(text).and(name(&format!("User:{text}"))),
    }
}
