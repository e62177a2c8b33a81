//! `reprieve history`: lists deletions, restores, drills and legal holds from the backup store alone. The plugin
//! prints the part that the cluster still has.

pub(crate) mod rows;

use std::io::{Write as _, stdout};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use comfy_table::Table;
use comfy_table::presets::NOTHING;

use self::rows::{Records, Row};
use super::text::{cell, printable};
use super::times;
use crate::kinds::Time;
use crate::store::{Documents, StoreArgs, StoreError};

/// Arguments of `reprieve history`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    query: Query,
    #[command(flatten)]
    store: StoreArgs,
}

/// Selects the rows and their format.
#[derive(Debug, clap::Args)]
pub struct Query {
    /// List only the events of the Site or App with this ID or name.
    #[arg(value_name = "ID")]
    pub(crate) id: Option<String>,
    /// List only events since this time: `2026-10-01`, `2026-10-01T06:00:00Z`, or `90d` ago.
    #[arg(long, value_name = "TIME", value_parser = times::since)]
    since: Option<Time>,
    /// Output format. The table omits the times of request, approvals and hold.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    Table,
    Csv,
    Json,
}

/// # Errors
/// The store cannot be read.
pub fn main(args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let (store, mut refused) = (super::store::open(&args.store).await?, vec![]);
        let records = Records {
            requests: readable(store.request_records().await?, &mut refused),
            restores: readable(store.restore_records().await?, &mut refused),
            drills: readable(store.drill_runs().await?, &mut refused),
            holds: readable(store.legal_holds().await?, &mut refused),
            purges: readable(store.purges().await?, &mut refused),
            erasures: readable(store.erasures().await?, &mut refused),
            scheduled: readable(store.scheduled_records().await?, &mut refused),
            names: match args.query.id {
                Some(_) => store
                    .newest_backups()
                    .await?
                    .entries
                    .into_iter()
                    .map(|it| (it.site.id, it.site.name))
                    .collect(),
                None => Default::default(),
            },
            rows: vec![],
        };
        args.query.print(records)?;
        refused.iter().for_each(|error| eprintln!("skipped: {error}"));
        Ok(if refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}

fn readable<T>(found: Documents<T>, refused: &mut Vec<StoreError>) -> Vec<T> {
    refused.extend(found.refused);
    found.good
}

impl Query {
    pub(crate) fn print(&self, records: Records) -> Result<()> {
        let subject = self.id.as_deref().map(|id| {
            id.strip_prefix("site/")
                .or(id.strip_prefix(crate::kinds::format::ID_PREFIX))
                .unwrap_or(id)
        });
        let rows = records.rows(subject, self.since);
        let text = match self.output {
            Format::Json => serde_json::to_string_pretty(&rows)? + "\n",
            Format::Csv => csv(&rows)?,
            Format::Table if rows.is_empty() => "No events found.\n".to_owned(),
            Format::Table => table(&rows),
        };
        stdout().write_all(text.as_bytes()).context("cannot write the list")
    }
}

/// Returns the columns of a row, each with its CSV heading and whether the table shows it.
fn columns(row: &Row) -> [(&'static str, bool, String); 16] {
    let time = |time: Option<Time>| time.map(|it| it.to_string()).unwrap_or_default();
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let approvers: Vec<&str> = row.approvers.iter().map(|it| it.user.as_str()).collect();
    let approval_times: Vec<String> = row.approvers.iter().map(|it| time(it.time)).collect();
    [
        ("time", true, time(row.time)),
        ("event", true, row.event.clone()),
        ("id", true, row.id.clone()),
        ("name", false, text(&row.name)),
        ("tenant", true, text(&row.tenant)),
        ("outcome", true, row.outcome.clone()),
        ("object", true, text(&row.object)),
        ("requester", true, text(&row.requester)),
        ("approvers", true, approvers.join(", ")),
        ("requestTime", false, time(row.request_time)),
        ("approvalTimes", false, approval_times.join(", ").trim_matches([',', ' ']).to_owned()),
        ("holdTime", false, time(row.hold_time)),
        ("ticket", true, text(&row.ticket)),
        ("reason", true, text(&row.reason)),
        ("stoppedBy", true, text(&row.stopped_by)),
        ("stopReason", true, text(&row.stop_reason)),
    ]
}

fn csv(rows: &[Row]) -> Result<String> {
    let mut writer = csv::Writer::from_writer(vec![]);
    writer.write_record(columns(&Row::default()).map(|(heading, ..)| heading))?;
    for row in rows {
        writer.write_record(columns(row).map(|(.., value)| cell(&value)))?;
    }
    Ok(String::from_utf8(writer.into_inner()?)?)
}

/// Leaves out the columns that are empty in every row.
pub(crate) fn table(rows: &[Row]) -> String {
    let all: Vec<_> = rows.iter().map(columns).collect();
    let shown: Vec<usize> =
        (0..16).filter(|at| all.iter().any(|row| row[*at].1 && !row[*at].2.is_empty())).collect();
    let headings = columns(&Row::default())
        .map(|(heading, ..)| heading.replace("By", " by").replace("Reason", " reason"));
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(shown.iter().map(|at| headings[*at].to_uppercase()));
    table.add_rows(
        all.iter().map(|row| shown.iter().map(|at| printable(&row[*at].2)).collect::<Vec<_>>()),
    );
    table.column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
    table.trim_fmt() + "\n"
}
