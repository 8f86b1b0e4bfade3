//! The command lines of mirrors, backups and restores that are accepted, and those that are rejected.

use clap::Parser;
use clap::error::ErrorKind;

use crate::Cli;

fn rejection(line: &str) -> Option<ErrorKind> {
    let words = std::iter::once("trialog").chain(line.split(' '));
    Cli::try_parse_from(words).err().map(|error| error.kind())
}

#[test]
fn every_command_takes_the_common_options() {
    for line in [
        "mirror run --from a:1,b:1 --topics a --topics b{1,2} -b c:1 -X client.id=m",
        "mirror status",
        "mirror verify --from-config source.properties",
        "mirror promote a b --from a:1 --exclude-groups g --quiet-for 1s",
        "mirror promote a --force --yes",
        "backup run d --once -b c:1 -X client.id=m",
        "backup list d --at -15m",
        "backup verify s3://b --s3 region=r --point 1",
        "backup expire d --keep 0s",
        "restore d --topic a --as b --set retention.ms=1 -b c:1 -X client.id=m",
    ] {
        assert_eq!(
            rejection(&format!("{line} --json --timeout 1s")),
            None,
            "{line}"
        );
    }
}

#[test]
fn a_flag_without_effect_is_rejected() {
    for line in [
        "mirror promote a --force --from a:1",
        "mirror promote a --force --groups g",
        "mirror promote a --force --quiet-for 1s",
        "mirror promote a --from a:1 --yes",
        "backup list d --point 1 --at -1m",
        "restore d --topic a --no-access",
        "restore d --at -1m --allow-incomplete",
        "restore d --dry-run --metrics a:1",
    ] {
        assert_eq!(rejection(line), Some(ErrorKind::ArgumentConflict), "{line}");
    }
    assert_eq!(
        rejection("backup list d -b a:1"),
        Some(ErrorKind::UnknownArgument)
    );
}

#[test]
fn an_absurd_value_is_rejected() {
    for line in [
        "mirror run --from a:1 --topics a --interval 0s",
        "mirror run --from a:1 --topics *",
        "mirror promote a --from a:1 --quiet-for 0s",
        "mirror promote a.* --force",
        "backup run d --interval 2d",
        "backup run d --recopy-interval 0s",
        "backup list d --limit 0",
        "backup expire d --keep 1000y",
    ] {
        assert_eq!(rejection(line), Some(ErrorKind::ValueValidation), "{line}");
    }
}
