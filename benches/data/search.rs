//! Compares a file search by a mover with `restic find` on the same S3 server.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, Result, ensure};
use reprieve::data::search::{
    Found, LoggedResult, Query, Search, SearchedCopy, SearchedRepository,
};

use crate::common::median;
use crate::files;
use crate::gateway::Gateway;
use crate::movers::timed;
use crate::tools::run_checked;

const SITE: &str = "searched";
const BACKUPS: u64 = 30;
const NAME: &str = "invoice.pdf";

/// Takes nightly copies of 100,000 files, each with another version of the file that is searched.
fn copies(gateway: &Gateway) -> Result<BTreeMap<String, SearchedCopy>> {
    let (root, mut all) = (gateway.new_directory(), BTreeMap::new());
    let (volume, mut parent) = (root.join("data"), None::<String>);
    gateway.create_repository(SITE);
    files::small(&volume, 100_000)?;

    for night in 0..BACKUPS {
        files::change_one_percent(&volume, night)?;
        fs::write(volume.join(NAME), night.to_string())?;
        let args = Vec::from_iter(["backup", "--part=1"].into_iter().chain(parent.as_deref()));
        let id = gateway.mover(SITE, &root, &[], &args).copied().id;

        parent = Some(format!("--parent={id}"));
        let backup_time = chrono::Utc::now().into();
        all.insert(
            id,
            SearchedCopy { claim: "a/data".to_owned(), backup: night.to_string(), backup_time },
        );
    }
    Ok(all)
}

pub fn compare(rounds: usize) -> Result<()> {
    let gateway = Gateway::start().context("the S3 server is unavailable")?;
    let (identity, directory) = (age::pq::Identity::generate(), gateway.new_directory());
    let search = Search {
        query: Query::Pattern(NAME.to_owned()),
        recipient: identity.to_public().to_string(),
        repositories: vec![SearchedRepository {
            environment: BTreeMap::new(),
            copies: copies(&gateway)?,
        }],
        known: Found::default(),
    };
    let file = directory.join("search.json");
    fs::write(&file, serde_json::to_vec(&search)?)?;
    let args = ["search", file.to_str().context("a path that is not text")?];

    let mut all = vec![];
    for _ in 0..rounds {
        let (alone, _) =
            timed(|| run_checked(gateway.direct(SITE).args(["find", "--json", "--no-lock", NAME])));
        let (own, (.., log)) = timed(|| gateway.mover(SITE, &directory, &[], &args).run());
        all.push((own, alone));

        let result = log.lines().find_map(|it| serde_json::from_str::<LoggedResult>(it).ok());
        let found = Found::open(&result.context(log)?.sealed, &identity)?;
        ensure!(found.is_complete() && found.files.len() as u64 == BACKUPS, "{found:?}");
    }
    println!(
        "a search of {BACKUPS} backups: {:.1} s; restic alone {:.1} s; ratio {:.2} (aim: at most 1.5)",
        median(all.iter().map(|it| it.0)),
        median(all.iter().map(|it| it.1)),
        median(all.iter().map(|(own, alone)| own / alone)),
    );
    Ok(())
}
