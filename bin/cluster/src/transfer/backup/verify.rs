//! `trialog backup verify`: checks that a point can be restored.

use indicatif::DecimalBytes;
use trialog_objects::bucket::Access;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::plain;
use trialog_transfer::backup::{self, Verdict};

use crate::transfer::failure;
use crate::transfer::flags::Common;
use crate::transfer::location::Location;
use crate::transfer::metrics::Family;
use crate::transfer::point::{self, When};
use crate::transfer::session::{MetricsFlag, Session};
use crate::transfer::text::Text;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    metrics: MetricsFlag,
}

pub fn run(args: &Args, common: &Common) -> Result<(), Failure> {
    let session = Session::command(common);
    session.serve_metrics(&args.metrics, Family::Verify)?;
    let mut store = args.location.open(Access::Read, &session)?;
    let verdict = backup::verify(&mut store, args.when.choice()).map_err(failure)?;
    session.print(&verdict, text)?;
    match verdict.damage.first() {
        Some(damage) => Err(Failure::failed(format_args!(
            "{}. `trialog backup run` repairs what the source still has. Otherwise put intact objects back, or restore with --accept-gaps.",
            plain(&damage.to_string())
        ))),
        None => Ok(()),
    }
}

fn text(verdict: &Verdict) -> Text {
    let mut text = Text::default();
    point::describe(&mut text, &verdict.point);
    let bytes = DecimalBytes(verdict.bytes);
    if verdict.damage.is_empty() {
        text.paragraph(format_args!("Verified {bytes}. The point is intact."));
    } else {
        text.list(
            &format!("Verified {bytes}. The point is damaged:"),
            verdict.damage.iter(),
        );
    }
    text
}
