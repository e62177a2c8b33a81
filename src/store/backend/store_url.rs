//! Parses the URL of a store, and refuses every part that the client would ignore.

use object_store::path::Path;
use url::Url;

use crate::store::error::StoreError;

pub const FORMS: &str =
    "file:///PATH, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
const CREDENTIALS: &str = "it must not contain a user, a password or a query; provide credentials through \
    environment variables or workload identity";

pub fn parse(text: &str) -> Result<Url, StoreError> {
    checked(text.trim()).map_err(|why| StoreError::BadUrl { url: without_secrets(text), why })
}

fn checked(text: &str) -> Result<Url, String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let authority = rest.split('/').next().unwrap_or_default();
    // Azure has the form CONTAINER@ACCOUNT. A password with a slash ends the authority early.
    let has_user = authority.contains('@') && !["az", "abfs", "abfss"].contains(&scheme);
    if has_user || authority.contains(':') && rest.contains('@') || text.contains('?') {
        return Err(CREDENTIALS.to_owned());
    }
    if text.contains('#') {
        return Err("the text from # on would be ignored; remove it, as any existing backups are stored without it".to_owned());
    }
    if text.contains(char::is_control) {
        return Err("it contains a tab or a line break; remove that".to_owned());
    }

    let url = Url::parse(text).map_err(|error| match Url::from_file_path(text) {
        Ok(directory) => format!("it is a path; use the URL {directory}"),
        Err(()) => format!("{error}; use {FORMS}"),
    })?;
    if url.scheme() == "file" {
        return Ok(url);
    }

    if url.port().is_some() {
        return Err(format!(
            "the port would be ignored; use {FORMS}, and set the server's address in AWS_ENDPOINT or AZURE_STORAGE_ENDPOINT"
        ));
    }
    if rest.split('/').any(|part| part == "..") {
        return Err(format!("its prefix contains ..; write it as {}", url.path()));
    }
    if Path::from_url_path(url.path()).is_err() {
        return Err(
            "its prefix must be names with one slash between them; remove any //".to_owned()
        );
    }
    Ok(url)
}

/// Hides whatever could be a password or a token, even in a URL that cannot be parsed.
fn without_secrets(text: &str) -> String {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + 3));
    let start = rest.rfind('@').unwrap_or(0);
    let end = rest.find('?').map_or(rest.len(), |at| at + 1);
    let mark = |is_cut: bool| if is_cut { "***" } else { "" };

    let shown = rest.get(start..end).unwrap_or_default().replace(char::is_control, " ");
    format!("{scheme}{}{shown}{}", mark(start > 0), mark(end < rest.len()))
}

/// Whether the URL names a bucket, which every Pod can reach, and not a directory.
pub fn is_bucket(text: &str) -> bool {
    parse(text).is_ok_and(|url| url.scheme() != "file")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_each_part_that_would_be_ignored() {
        for (url, cause) in [
            ("s3://b/prod#2", "# on"),
            ("file:///backups#2", "# on"),
            ("s3://minio:9000/b", "AWS_ENDPOINT"),
            ("s3://ann@b/prod", "a user"),
            ("s3://b//prod", "//"),
            ("gs://b/a//prod", "//"),
            ("az://b/prod//", "//"),
            ("s3://b/a/../prod", ".."),
            ("s3://b/a\tb", "a tab"),
        ] {
            let error = checked(url).unwrap_err();
            assert!(error.contains(cause), "{url}: {error}");
        }
        for url in
            ["s3://b", "s3://b/a@b/c:d/\r\n", "az://c@a.blob.core.windows.net/p", "file:///a/../b"]
        {
            parse(url).unwrap();
        }
    }

    proptest! {
        #[test]
        fn never_prints_a_password(start in "[1/:@?#+]{0,2}", end in "[1/:@?#+]{0,2}") {
            let secret = format!("{start}SECRET{end}");
            for url in [format!("s3://key:{secret}@b/p"), format!("az://c/p?sig={secret}")] {
                let error = parse(&url).unwrap_err().to_string();
                prop_assert!(!error.contains("SECRET"), "{error}");
            }
        }
    }
}
