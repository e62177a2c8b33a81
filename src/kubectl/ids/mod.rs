//! Which entities a command is about: ids as people have them, of a list, a file or a selector.

mod file;

use std::collections::HashSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use kube::api::Api;

use super::session::{Session, advised};
use crate::api::words::counted;
use crate::api::{App, Site, TargetKind};
use crate::cluster::{During as _, Pages, list_entities};

/// As many ids as one request takes.
const MOST: usize = 1000;
const PAGE: u32 = 500;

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
    /// What the ids are of.
    #[arg(value_enum, value_name = "KIND")]
    kind: Kind,
    #[command(flatten)]
    which: Which,
    /// The column of the file that has the IDs, by its heading or number. Default: the column headed
    /// "ID", "Site ID" or "App ID".
    #[arg(long, value_name = "COLUMN", requires = "file")]
    column: Option<String>,
    /// The sheet of an .xlsx file that has the IDs. Default: the only visible sheet with data.
    #[arg(long, value_name = "NAME", requires = "file")]
    sheet: Option<String>,
}

#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Which {
    /// Ids, as the platform has them: `spec.id`.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// A file with one ID per line, or a table (CSV, TSV, .xlsx). Use - for standard input.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// All that have these labels now, as kubectl has it. What is asked for are their ids.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
}

impl Args {
    pub fn kind(&self) -> TargetKind {
        self.kind.into()
    }

    /// The ids, each once. What was remarkable about them goes to standard error.
    pub async fn ids(&self, session: &Session) -> Result<Vec<String>> {
        let kind = self.kind();
        let (ids, from) = if let Some(selector) = &self.which.selector {
            let ids = match self.kind {
                Kind::Site => labelled(session, selector, |site: &Site| &site.spec.id).await?,
                Kind::App => labelled(session, selector, |app: &App| &app.spec.id).await?,
            };
            (ids, format!("no {kind} has the labels {selector}"))
        } else if let Some(path) = &self.which.file {
            let in_file = |why: String| anyhow!("{}: {why}", path.display());
            let opened = file::File::open(&read(path)?, self.sheet.as_deref()).map_err(in_file)?;
            let known = advised(list_entities(&session.client, kind, |_| true).await)?;
            let known: HashSet<String> = known.into_iter().map(|row| row.id).collect();
            let found = opened.ids(kind, self.column.as_deref(), &known).map_err(in_file)?;
            for remark in found.remarks {
                eprintln!("{}: {remark}", path.display());
            }
            (found.ids, format!("{} has no ids", path.display()))
        } else {
            let mut seen = HashSet::new();
            let ids = self.which.ids.iter().map(|id| id.trim().to_owned());
            (ids.filter(|id| seen.insert(id.clone())).collect(), "no ids were given".to_owned())
        };
        match ids.len() {
            0 => bail!("{from}"),
            many if many > MOST => bail!(
                "{}, and a DeletionRequest takes at most {MOST}: ask for them in several",
                counted(many, "id")
            ),
            _ => Ok(ids),
        }
    }
}

async fn labelled<K>(
    session: &Session,
    selector: &str,
    id: fn(&K) -> &String,
) -> Result<Vec<String>>
where
    K: kube::Resource<DynamicType = ()> + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let (api, mut pages): (Api<K>, _) = (session.all(), Pages::of(PAGE).labels(selector));
    let mut ids = vec![];
    while let Some(params) = pages.next() {
        let page = api.list(params).await.during(format!("list the {}", K::plural(&())));
        let page = advised(page)?;
        pages.turn(&page.metadata);
        ids.extend(
            page.items.iter().filter(|o| o.meta().deletion_timestamp.is_none()).map(id).cloned(),
        );
    }
    Ok(ids)
}

/// Reads at most one byte more than a file may have, so that an endless pipe is refused too.
fn read(path: &Path) -> Result<Vec<u8>> {
    let (mut bytes, limit) = (vec![], file::MAX_BYTES as u64 + 1);
    let cannot = || format!("cannot read {}", path.display());
    if path == Path::new("-") {
        std::io::stdin().take(limit).read_to_end(&mut bytes).with_context(cannot)?;
    } else {
        let file = std::fs::File::open(path).with_context(cannot)?;
        file.take(limit).read_to_end(&mut bytes).with_context(cannot)?;
    }
    Ok(bytes)
}
