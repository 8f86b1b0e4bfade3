//! `trialog mirror promote`: ends the mirroring of topics, with or without their source.

use std::time::Duration;

use trialog_client::{Error, view};
use trialog_terminal::confirm::confirm;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, plain, some_of};
use trialog_transfer::Selection;
use trialog_transfer::mirror::{self, ForcedPromotion, PromoteOptions, Promotion};

use super::status::reported_lag;
use crate::transfer::cluster::{Cluster, Source};
use crate::transfer::flags::{Common, GroupFlags, topic_name};
use crate::transfer::session::Session;
use crate::transfer::text::Text;
use crate::transfer::time;

/// The flags that have no effect without a source.
const WITH_SOURCE: [&str; 5] = [
    "from",
    "from_config",
    "groups",
    "exclude_groups",
    "quiet_for",
];

const SKIPPED: &str = "The source has deleted this input, and the topics may lack its output:";

#[derive(clap::Args)]
pub struct Args {
    #[arg(required = true, value_name = "TOPIC", value_parser = topic_name)]
    topics: Vec<String>,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    groups: GroupFlags,
    /// How long the source must have no writes, both before and after the promotion.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = time::interval)]
    quiet_for: Duration,
    /// The source is lost: promote the topics without the records that are not copied yet.
    #[arg(long, conflicts_with_all = WITH_SOURCE)]
    force: bool,
    /// With --force: do not prompt for confirmation.
    #[arg(short, long, requires = "force", conflicts_with_all = WITH_SOURCE)]
    yes: bool,
}

pub fn run(args: &Args, target: &Cluster, common: &Common) -> Result<(), Failure> {
    let session = Session::command(common);
    let promotion = if args.force {
        force(args, target, &session)?
    } else if args.source.is_given() {
        let options = PromoteOptions {
            groups: args.groups.selection(),
            quiet: args.quiet_for,
        };
        let source = args.source.load()?.connect(&session)?;
        let target = target.connect(&session)?;
        mirror::promote(source, target, &args.topics, &options, &session.observer())?
    } else {
        return Err(Failure::usage(
            "name the source with --from or --from-config. If it is lost, pass --force.",
        ));
    };
    session.print(&promotion, text)?;
    match &promotion.problem {
        Some(problem) => Err(Failure::failed(format_args!(
            "the topics are promoted, but {}.",
            plain(problem)
        ))),
        None => Ok(()),
    }
}

fn force(args: &Args, target: &Cluster, session: &Session) -> Result<Promotion, Failure> {
    let target = &mut target.connect(session)?;
    // The source is lost, so a gap must not block the promotion.
    let hidden = view::hidden_groups(target, &Selection::default()).unwrap_or_default();
    if !hidden.is_empty() {
        session.observer().warn(&format!(
            "the user may not describe the groups that match '{}'. If one has an offset below the log start, it is neither raised nor listed",
            hidden.join("|")
        ));
    }
    let mut shown = Vec::new();
    if !args.yes {
        shown = ForcedPromotion::plan(target, &args.topics)?.skipped_input;
        let source = Err(Error::fatal("the source is lost"));
        let mut topics = mirror::status(source, target.duplicate(), &Selection::default())?.topics;
        topics.retain(|topic| args.topics.contains(&topic.topic));
        let rows = topics.into_iter().map(|topic| {
            [
                topic.topic,
                reported_lag(topic.reported_lag, topic.reported_ms),
            ]
        });
        let mut text = Text::default();
        text.paragraph("A forced promotion gives up the records and group offsets that are not copied yet, and aborts open transactions.");
        text.table(["topic", "last known lag"], rows);
        text.full_list(SKIPPED, &shown);
        session.announce(&text)?;
        confirm("accept this loss")?;
    }
    // A mirror may have continued during the prompt. The list precedes the writes, which can fail.
    let plan = ForcedPromotion::plan(target, &args.topics)?;
    if plan.skipped_input != shown && !plan.skipped_input.is_empty() {
        let mut text = Text::default();
        text.full_list(SKIPPED, &plan.skipped_input);
        session.announce(&text)?;
    }
    Ok(plan.run(target)?)
}

fn text(promotion: &Promotion) -> Text {
    let mut text = Text::default();
    text.paragraph(format_args!(
        "Promoted {}.",
        counted(promotion.topics.len(), "topic")
    ));
    if !promotion.groups.is_empty() {
        text.detail(format_args!(
            "Copied the offsets of {}: {}.",
            counted(promotion.groups.len(), "group"),
            some_of(&promotion.groups)
        ));
    }
    if promotion.aborted > 0 {
        text.detail(format_args!(
            "Wrote {} for transactions whose outcome was not copied.",
            counted(promotion.aborted, "abort marker")
        ));
    }
    let rows = promotion
        .topics
        .iter()
        .map(|(topic, ends)| [topic.clone(), ends.len().to_string(), some_of(ends)]);
    text.table(["topic", "partitions", "end offsets"], rows);
    // These three lists are complete, because no command can show them again.
    if !promotion.kept_groups.is_empty() {
        text.paragraph(format_args!(
            "These groups have already consumed here, and kept their own offsets: {}.",
            promotion.kept_groups.join(", ")
        ));
    }
    if !promotion.last_known_lag.is_empty() {
        text.paragraph("Records may be missing, and groups may read some again. The last known lag, in offsets:");
        for (topic, (lag, time_ms)) in &promotion.last_known_lag {
            text.detail(format_args!("{topic}: {}", reported_lag(*lag, *time_ms)));
        }
    }
    text.full_list(SKIPPED, &promotion.skipped_input);
    text.paragraph("Restart the clients with the address of this cluster: its leader epochs, topic ids and producer ids differ.");
    text.paragraph("ACLs, quotas, users and a schema registry are not copied.");
    text.detail("See `trialog acl`, `trialog quota` and `trialog user`. Move a registry with its schema ids.");
    text
}
