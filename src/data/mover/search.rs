//! Lists a directory of copies, or finds a pattern in them, with restic's `ls` and `find`.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::json;

use super::restic::{Restic, VOLUME, literal, permanent};
use crate::data::report::{Cause, Failure, Report};
use crate::data::search::{
    self, FileVersion, Found, LoggedResult, MAX_FILES, MAX_PATH_BYTES, Query, Search, SearchedCopy,
    SearchedRepository, backup_names, steps,
};
use crate::kinds::matches_pattern;

/// A file in restic's output. The line of a snapshot has none of these fields.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    path: String,
    #[serde(rename = "type")]
    type_: String,
    size: i64,
    mtime: String,
}

/// The distinct versions so far, by PVC, path, modification time, size and type.
#[derive(Default)]
struct Versions {
    all: BTreeMap<(String, String, String, i64, String), FileVersion>,
    path_bytes: usize,
    has_too_many: bool,
}

impl Versions {
    /// Returns whether there is room for more.
    fn add(&mut self, node: Node, copy: &SearchedCopy) -> bool {
        let Some(path) = node.path.strip_prefix(&format!("/{VOLUME}/")) else { return true };
        let key = (
            copy.claim.clone(),
            path.to_owned(),
            node.mtime.clone(),
            node.size,
            node.type_.clone(),
        );

        if let Some(known) = self.all.get_mut(&key) {
            known.copies += 1;
            if copy.backup_time > known.newest.backup_time {
                known.newest = copy.clone();
            }
            return true;
        }

        self.path_bytes += json!(path).to_string().len() + copy.claim.len() + copy.backup.len();
        self.has_too_many |= self.all.len() == MAX_FILES || self.path_bytes > MAX_PATH_BYTES;
        if !self.has_too_many {
            let version = FileVersion {
                path: path.to_owned(),
                type_: node.type_,
                bytes: node.size,
                modified_time: node.mtime,
                copies: 1,
                newest: copy.clone(),
            };
            self.all.insert(key, version);
        }
        !self.has_too_many
    }
}

pub fn run(restic: &Restic, file: &Path) -> Result<Report, Failure> {
    let unreadable = |error: io::Error| permanent(format!("cannot read the search: {error}"));
    let text = std::fs::read(file).map_err(unreadable)?;
    let Search { query, recipient, repositories, known } =
        serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?;
    let recipient = search::recipient(&recipient).map_err(permanent)?;

    let mut versions = Versions::default();
    let mut problems = known.problems.clone();
    for SearchedRepository { environment, copies } in repositories {
        let restic = Restic { environment, ..restic.clone() };
        let searched = match &query {
            _ if versions.has_too_many => break,
            Query::Directory(path) => list(&restic, &copies, path, &mut versions),
            Query::Pattern(pattern) => find(&restic, &copies, pattern, &mut versions),
        };
        match searched {
            Err(failure) if failure.cause == Cause::Transient => return Err(failure),
            Err(Failure { message, .. }) => {
                problems.push(format!("{}: {message}", backup_names(copies.values())));
            }
            Ok(()) => {}
        }
    }

    let Versions { all, has_too_many, .. } = versions;
    let found = Found { files: all.into_values().collect(), has_too_many, problems, ..known };
    let sealed = found.seal(&recipient).map_err(|error| permanent(error.to_string()))?;
    // A log can put a line of the other stream into the middle of a long one.
    eprintln!("{}", json!(LoggedResult { sealed }));
    Ok(Report::Done)
}

fn list(
    restic: &Restic,
    copies: &BTreeMap<String, SearchedCopy>,
    path: &str,
    versions: &mut Versions,
) -> Result<(), Failure> {
    let directory = format!("/{}", [vec![VOLUME], steps(path)].concat().join("/"));

    for (id, copy) in copies {
        restic.read(&["ls", "--no-lock", id, &directory], |output| {
            for node in serde_json::Deserializer::from_reader(output).into_iter::<Node>() {
                if !versions.add(node?, copy) {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
    }
    Ok(())
}

/// `find` skips a directory that it cannot read, and still succeeds. `check` reads each directory only once, so it
/// adds little time.
fn find(
    restic: &Restic,
    copies: &BTreeMap<String, SearchedCopy>,
    pattern: &str,
    versions: &mut Versions,
) -> Result<(), Failure> {
    let mut check = vec!["check", "--no-lock"];
    check.extend(copies.keys().map(String::as_str));

    let name = steps(pattern).pop().unwrap_or_default();
    let mut find = vec!["find".to_owned(), "--no-lock".to_owned(), restic_pattern(pattern)];
    find.extend(copies.keys().map(|id| format!("--snapshot={id}")));

    std::thread::scope(|threads| {
        let drain = |output: &mut dyn Read| io::copy(output, &mut io::sink()).map(|_| true);
        let checked = threads.spawn(move || restic.read(&check, drain));

        let found = restic.read(&find, |output| {
            let hits = Hits { name, copies, versions };
            match serde_json::Deserializer::from_reader(output).deserialize_seq(hits) {
                Err(_) if versions.has_too_many => Ok(false),
                read => Ok(read.map(|()| true)?),
            }
        });
        checked.join().expect("reading does not panic").and(found)
    })
}

fn restic_pattern(pattern: &str) -> String {
    let own = steps(pattern).join("/");
    let own = Vec::from_iter(own.split('*').map(literal)).join("*");

    match pattern.trim_end_matches('/').contains('/') {
        true => format!("/{VOLUME}/{own}"),
        // A relative pattern is faster, but restic takes a leading `!` for a negation, and `-` for a flag.
        false if own.starts_with(['!', '-']) => format!("\\{own}"),
        false => own,
    }
}

/// Reads the output of `find` as a stream, because it can have millions of files. It is a list with the `matches` and
/// then the ID of each snapshot.
struct Hits<'a> {
    /// restic also reports everything below a directory that matches.
    name: &'a str,
    copies: &'a BTreeMap<String, SearchedCopy>,
    versions: &'a mut Versions,
}

impl<'de> Visitor<'de> for Hits<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the matches of each snapshot")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut snapshots: A) -> Result<(), A::Error> {
        while snapshots.next_element_seed(&mut self)?.is_some() {}
        Ok(())
    }
}

impl<'de> de::DeserializeSeed<'de> for &mut Hits<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, snapshot: D) -> Result<(), D::Error> {
        snapshot.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for &mut Hits<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the matches of a snapshot")
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let mut nodes = vec![];
        let mut id = String::new();
        while let Some(field) = fields.next_key::<String>()? {
            match field.as_str() {
                "matches" => fields.next_value_seed(Each(|node: Node| {
                    let name = node.path.rsplit('/').next().unwrap_or_default();
                    if matches_pattern(self.name, name) {
                        nodes.push(node);
                    }
                    // The root of the volume can match too, and is no result.
                    self.versions.has_too_many |= nodes.len() > MAX_FILES + 1;
                    !self.versions.has_too_many
                }))?,
                "snapshot" => id = fields.next_value()?,
                _ => drop(fields.next_value::<de::IgnoredAny>()?),
            }
        }

        let copy = self.copies.get(&id).ok_or_else(|| de::Error::custom("an unknown snapshot"))?;
        match nodes.into_iter().all(|node| self.versions.add(node, copy)) {
            true => Ok(()),
            false => Err(de::Error::custom("too many versions")),
        }
    }
}

/// Passes the files of a list to a function, and fails when that returns false.
struct Each<F>(F);

impl<'de, F: FnMut(Node) -> bool> de::DeserializeSeed<'de> for Each<F> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, list: D) -> Result<(), D::Error> {
        list.deserialize_seq(self)
    }
}

impl<'de, F: FnMut(Node) -> bool> Visitor<'de> for Each<F> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of files")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        while let Some(node) = list.next_element()? {
            if !self.0(node) {
                return Err(de::Error::custom("too many files"));
            }
        }
        Ok(())
    }
}
