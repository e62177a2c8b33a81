//! The `timeline` command.

use anyhow::{Context as _, Result};
use serde_json::json;

use super::output::{is_html, is_wide, print_value, show};
use super::session::Session;
use super::view::timeline::{page, text};
use super::{Exit, dry_run, kinds};
use crate::cli::times;
use crate::kinds::{RestoreStatus, Time, Timeline, TimelineScope, UndoSource};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID or name of a Site, whose backups are then listed too. Default: all Sites.
    #[arg(value_name = "SITE")]
    site: Option<String>,
    /// Start at this time: `24h` ago, `07:00` or `2026-11-20 07:00`. Default: the whole window of the recycle bin.
    #[arg(long, value_name = "TIME", value_parser = times::since)]
    since: Option<Time>,
    /// End at this time.
    #[arg(long, value_name = "TIME", value_parser = times::until)]
    until: Option<Time>,
}

pub async fn timeline(session: &Session, args: &Args) -> Result<Exit> {
    let mut source = UndoSource {
        since_time: args.since,
        until_time: args.until,
        timeline: Some(TimelineScope::All),
        ..UndoSource::default()
    };
    if let Some(site) = &args.site {
        source.ids = Some(vec![kinds::site_id(session, site).await?]);
    }
    let status = dry_run::run(session, json!({ "source": { "recycleBin": source } })).await?;
    let timeline = timeline_in(&status)?;

    let mut value = json!(timeline);
    value["failures"] = json!(status.failures);
    value["notices"] = json!(status.notices);
    if is_html() {
        print!("{}", page::render(timeline, &status, session.reader.now));
    } else if !print_value(&value)? {
        show!("{}", render(session, timeline, &status));
    }
    Ok(if status.failures.is_empty() { Exit::Success } else { Exit::Unsuccessful })
}

pub fn timeline_in(status: &RestoreStatus) -> Result<&Timeline> {
    let cause = || match status.failures.first() {
        Some(failure) => failure.in_words(),
        None => "the operator has reported no timeline".to_owned(),
    };
    status.undo.as_ref().and_then(|it| it.timeline.as_ref()).with_context(cause)
}

pub fn render(session: &Session, timeline: &Timeline, status: &RestoreStatus) -> String {
    let render = if is_wide() { text::render_wide } else { text::render };
    render(timeline, status, &session.reader.refreshed())
}
