//! Collects the IDs for a command from its arguments, a file or a label selector.

mod file;

use std::collections::HashSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};

pub use self::file::MAX_BYTES;
use super::session::{Session, with_advice};
use crate::cluster::{During as _, Pages, list_entities};
use crate::kinds::format::counted;
use crate::kinds::{App, Site, Target, TargetKind};

/// The maximum number of IDs in one DeletionRequest.
pub const MAX_IDS: usize = 1000;
const PAGE_SIZE: u32 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    #[value(alias = "sites", alias = "Site")]
    Site,
    #[value(alias = "apps", alias = "App")]
    App,
}

impl From<Kind> for TargetKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Site => Self::Site,
            Kind::App => Self::App,
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Kind of the objects to delete.
    #[arg(value_enum, value_name = "KIND", ignore_case = true, required = true)]
    kind: Option<Kind>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    table: Table,
}

/// Where the IDs are in a file.
#[derive(Clone, Debug, clap::Args)]
pub struct Table {
    /// Column of the file that contains the IDs, by heading or number. Default: the column with the
    /// heading "ID", "Site ID" or "App ID".
    #[arg(long, value_name = "COLUMN", requires = "file")]
    column: Option<String>,
    /// Sheet of an .xlsx file that contains the IDs. Default: the only visible sheet with data.
    #[arg(long, value_name = "NAME", requires = "file")]
    sheet: Option<String>,
}

#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct Selection {
    /// IDs of the Sites or Apps, as shown in the ID column of `kubectl get`. To give a name instead, write
    /// site/NAME or app/NAMESPACE/NAME.
    #[arg(value_name = "ID")]
    pub ids: Vec<String>,
    /// File with one ID per line, or a table (CSV, TSV, .xlsx). Use - for standard input.
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Label selector. The request lists the IDs of the objects that match now.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
}

impl Args {
    pub async fn target(&self, session: &Session) -> Result<Target> {
        let kind = self.kind.context("name the kind: site or app")?.into();
        Ok(Target { kind, ids: self.selection.ids(session, kind, &self.table).await? })
    }

    /// Returns the file if no kind says that it lists IDs.
    pub fn manifests(&self) -> Option<&Path> {
        self.selection.file.as_deref().filter(|_| self.kind.is_none())
    }
}

impl Selection {
    /// Returns the IDs without duplicates. Prints remarks about a file to standard error.
    pub async fn ids(
        &self,
        session: &Session,
        kind: TargetKind,
        table: &Table,
    ) -> Result<Vec<String>> {
        let (ids, empty_error) = if let Some(selector) = &self.selector {
            let ids = match kind {
                TargetKind::Site => {
                    ids_by_selector(session, selector, |site: &Site| &site.spec.id).await?
                }
                TargetKind::App => {
                    ids_by_selector(session, selector, |app: &App| &app.spec.id).await?
                }
            };
            (ids, format!("no {kind} matches the selector {selector}"))
        } else if let Some(path) = &self.file {
            let in_file = |why: String| anyhow!("{}: {why}", path.display());
            let opened = file::File::open(&read(path)?, table.sheet.as_deref()).map_err(in_file)?;
            let known = with_advice(list_entities(&session.client, kind, |_| true).await)?;
            let known: HashSet<String> = known.into_iter().map(|row| row.id).collect();
            let found = opened.ids(kind, table.column.as_deref(), &known).map_err(in_file)?;
            for remark in found.remarks {
                eprintln!("{}: {remark}", path.display());
            }
            (found.ids, format!("{} contains no IDs", path.display()))
        } else {
            let (mut seen, mut ids) = (HashSet::new(), vec![]);
            for text in &self.ids {
                let id = super::kinds::id(session, kind, text.trim()).await?;
                ids.extend(seen.insert(id.clone()).then_some(id));
            }
            (ids, "no IDs were given".to_owned())
        };
        match ids.len() {
            0 => bail!("{empty_error}"),
            count if count > MAX_IDS => bail!(
                "found {}, but a DeletionRequest or Restore accepts at most {MAX_IDS}. Split them into \
                 several requests",
                counted(count, "ID")
            ),
            _ => Ok(ids),
        }
    }
}

async fn ids_by_selector<K>(
    session: &Session,
    selector: &str,
    id: fn(&K) -> &String,
) -> Result<Vec<String>>
where
    K: kube::Resource<DynamicType = ()> + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let live = |object: K| object.meta().deletion_timestamp.is_none().then(|| id(&object).clone());
    let ids = Pages::of(PAGE_SIZE).labels(selector).filter_map(&session.all(), live).await;
    with_advice(ids.during(format!("list the {}", K::plural(&()))))
}

/// Reads at most one byte more than the size limit, so that an endless pipe is also rejected.
pub fn read(path: &Path) -> Result<Vec<u8>> {
    let (mut bytes, limit) = (vec![], file::MAX_BYTES as u64 + 1);
    let context = || format!("cannot read {}", path.display());
    if path == Path::new("-") {
        std::io::stdin().take(limit).read_to_end(&mut bytes).with_context(context)?;
    } else {
        let file = std::fs::File::open(path).with_context(context)?;
        file.take(limit).read_to_end(&mut bytes).with_context(context)?;
    }
    Ok(bytes)
}
