//! `trialog backup expire`: deletes the points that are older than a restore needs.

use std::time::Duration;

use trialog_objects::bucket::Access;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::counted;
use trialog_transfer::backup::{self, Choice, Expiry, Removal};

use crate::transfer::failure;
use crate::transfer::flags::Common;
use crate::transfer::location::{Location, NO_BACKUP};
use crate::transfer::session::Session;
use crate::transfer::text::Text;
use crate::transfer::time;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    location: Location,
    /// How far back a restore must be able to go, such as 7d. It counts back from the newest
    /// point, without unusual pauses of the backup. The newest intact point always stays, and so
    /// does one that a restore reads.
    #[arg(long, value_name = "DURATION", value_parser = time::retention)]
    keep: Duration,
    /// Count the points and objects, and delete nothing.
    #[arg(long)]
    dry_run: bool,
}

pub fn run(args: &Args, common: &Common) -> Result<(), Failure> {
    let session = Session::command(common);
    // Write access would create a mistyped directory, or remove temporary files from another one.
    let mut read_only = args.location.open(Access::Read, &session)?;
    let (numbers, _) = backup::list(&mut read_only, Choice::Newest, 0).map_err(failure)?;
    if numbers.is_empty() {
        return Err(Failure::failed(NO_BACKUP));
    }
    let (mut store, removal) = if args.dry_run {
        (read_only, Removal::DryRun)
    } else {
        (
            args.location.open(Access::Write, &session)?,
            Removal::Delete,
        )
    };
    let keep_ms = i64::try_from(args.keep.as_millis()).unwrap_or(i64::MAX);
    let expiry = backup::expire(&mut store, keep_ms, removal).map_err(failure)?;
    session.print(&expiry, |expiry| text(expiry, removal))
}

fn text(expiry: &Expiry, removal: Removal) -> Text {
    let verb = match removal {
        Removal::Delete => "Deleted",
        Removal::DryRun => "Would delete",
    };
    let mut text = Text::default();
    text.paragraph(format_args!(
        "{verb} {}, {} and {}. The oldest point that remains is {}.",
        counted(expiry.points, "point"),
        counted(expiry.objects, "data object"),
        counted(expiry.indexes, "index object"),
        expiry.oldest_point
    ));
    if expiry.shrunk > 0 {
        text.detail(format_args!(
            "Of {}, only the needed part stays.",
            counted(expiry.shrunk, "more data object")
        ));
    }
    text
}
