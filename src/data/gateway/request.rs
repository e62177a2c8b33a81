//! Parses the parts of a request in restic's REST protocol. A path is matched against a fixed grammar
//! and is never decoded, so it cannot name anything outside its repository. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use object_store::GetRange;

use crate::store::Repository;

/// Longer than any segment of `layout::segment`.
const MAX_SEGMENT_BYTES: usize = 200;

/// A directory of a restic repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Data,
    Index,
    Keys,
    Locks,
    Snapshots,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Data, Self::Index, Self::Keys, Self::Locks, Self::Snapshots];

    pub fn directory(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Index => "index",
            Self::Keys => "keys",
            Self::Locks => "locks",
            Self::Snapshots => "snapshots",
        }
    }

    /// Returns the path of a file in the repository, as restic's other backends store it.
    pub fn path(self, id: &str) -> String {
        match self {
            Self::Data => format!("data/{}/{id}", &id[..2]),
            _ => format!("{}/{id}", self.directory()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    Config,
    List(Kind),
    /// A file and its name, which is the SHA-256 of its content.
    File(Kind, &'a str),
}

pub fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn segment(text: &str) -> Option<String> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = (1..=MAX_SEGMENT_BYTES).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.to_owned())
}

/// Parses `/SITE/GENERATION/config`, `/SITE/GENERATION/KIND/` and `/SITE/GENERATION/KIND/ID`.
pub fn target(path: &str) -> Option<(Repository, Target<'_>)> {
    let mut parts = path.strip_prefix('/')?.splitn(4, '/');
    let repository =
        Repository { site: segment(parts.next()?)?, generation: segment(parts.next()?)? };
    let target = match (parts.next()?, parts.next()) {
        ("config", None) => Target::Config,
        (directory, name) => {
            let kind = Kind::ALL.into_iter().find(|kind| kind.directory() == directory)?;
            match name? {
                "" => Target::List(kind),
                id => is_id(id).then_some(Target::File(kind, id))?,
            }
        }
    };
    Some((repository, target))
}

/// Returns the password of an `Authorization` header for basic authentication.
pub fn ticket(authorization: &str) -> Option<String> {
    let decoded = STANDARD.decode(authorization.strip_prefix("Basic ")?).ok()?;
    Some(str::from_utf8(&decoded).ok()?.split_once(':')?.1.to_owned())
}

/// Parses a `Range` header of the form `bytes=FIRST-` or `bytes=FIRST-LAST`.
pub fn range(header: &str) -> Option<GetRange> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let first = first.parse().ok()?;
    if last.is_empty() {
        return Some(GetRange::Offset(first));
    }
    let end = last.parse::<u64>().ok()?.checked_add(1)?;
    (first < end).then_some(GetRange::Bounded(first..end))
}

#[cfg(test)]
mod tests {
    use object_store::path::Path;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn accepts_only_the_paths_of_the_protocol() {
        let id = "ab".repeat(32);
        let parsed = |rest: &str| target(&format!("/s/g/{rest}")).map(|(_, it)| format!("{it:?}"));
        assert_eq!(parsed("config").as_deref(), Some("Config"));
        assert_eq!(parsed("index/").as_deref(), Some("List(Index)"));
        assert_eq!(parsed(&format!("data/{id}")), Some(format!("File(Data, {id:?})")));
        let upper = format!("data/{}", id.to_uppercase());
        let nested = format!("data/ab/{id}");
        for rest in ["", "data", "config/", "data/ab", "data//", "../g2/config", &upper, &nested] {
            assert_eq!(parsed(rest), None, "{rest}");
        }
        for path in ["/../g/config", "/s/%2e%2e/config", "//g/config", "s/g/config", "/s/./config"]
        {
            assert_eq!(target(path), None, "{path}");
        }
    }

    /// Joins pieces of valid paths with pieces of the usual tricks.
    fn paths() -> impl Strategy<Value = String> {
        let usual = "[a-z0-9_-]{1,4}";
        let trick = "\\.{1,2}|%2[eEfF]|%00|\\\\|/|;|\\PC{0,3}|config|data|keys|[0-9a-f]{63,65}";
        let piece = |valid: &'static str| prop_oneof![4 => valid, 1 => trick];
        let kind = piece("config|data|index|keys|locks|snapshots");
        (piece(usual), piece(usual), kind, piece("|/|/[0-9a-f]{64}"), piece("")).prop_map(
            |(site, generation, kind, name, end)| format!("/{site}/{generation}/{kind}{name}{end}"),
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(39), cases: 4000, ..ProptestConfig::default() })]

        #[test]
        fn an_accepted_path_stays_inside_the_repository_that_it_names(path in paths()) {
            let Some((repository, target)) = target(&path) else { return Ok(()) };
            let (canonical, file) = match target {
                Target::Config => ("config".to_owned(), "config".to_owned()),
                Target::List(kind) => (format!("{}/", kind.directory()), kind.directory().to_owned()),
                Target::File(kind, id) => (format!("{}/{id}", kind.directory()), kind.path(id)),
            };
            prop_assert_eq!(&path, &format!("/{repository}/{canonical}"));
            let stored = format!("{}/{file}", repository.directory());
            // The store's own parser rejects `.`, `..` and empty segments.
            let parsed = Path::parse(&stored).unwrap();
            prop_assert_eq!(&parsed, &Path::from(stored));
            let parts: Vec<String> = parsed.parts().map(|it| it.as_ref().to_owned()).collect();
            prop_assert_eq!(&parts[..3], ["data", &repository.site, &repository.generation]);
        }

        #[test]
        fn any_header_is_parsed_or_rejected(text in "(bytes=|Basic )?([0-9]{0,21}-[0-9]{0,21}|[A-Za-z0-9+/=]{0,12}|\\PC{0,12})") {
            if let Some(GetRange::Bounded(range)) = range(&text) {
                prop_assert!(range.start < range.end);
            }
            if let Some(ticket) = ticket(&text) {
                prop_assert!(ticket.len() < text.len());
            }
        }
    }
}
