//! Decides which of the user's environment variables become the Secret for the store.

use anyhow::{Context as _, Result, bail};

use super::cluster::Entries;
use crate::kinds::format::text_of;
use crate::store::parse_url;

const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";

/// The environment variables of one cloud's store.
pub struct Provider {
    scheme: &'static str,
    /// The variables that are no secret, such as the region.
    settings: &'static [&'static str],
    /// The sets of variables that authenticate. The usual one comes first.
    credentials: &'static [&'static [&'static str]],
    /// The variables that show that the credentials expire.
    temporary: &'static [&'static str],
    /// The variables that name a file with a Google key. A Pod needs its content instead.
    key_files: &'static [&'static str],
}

const PROVIDERS: &[Provider] = &[
    Provider {
        scheme: "s3",
        settings: &[
            "AWS_REGION",
            "AWS_DEFAULT_REGION",
            "AWS_ENDPOINT",
            "AWS_ENDPOINT_URL",
            "AWS_ENDPOINT_URL_S3",
            "AWS_ALLOW_HTTP",
            "AWS_CONDITIONAL_PUT",
            "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
            "AWS_SERVER_SIDE_ENCRYPTION",
            "AWS_SSE_KMS_KEY_ID",
        ],
        credentials: &[&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]],
        temporary: &["AWS_SESSION_TOKEN"],
        key_files: &[],
    },
    Provider {
        scheme: "gs",
        settings: &[],
        credentials: &[
            &["GOOGLE_APPLICATION_CREDENTIALS"],
            &["GOOGLE_SERVICE_ACCOUNT"],
            &[GOOGLE_KEY],
        ],
        temporary: &[],
        key_files: &["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"],
    },
    Provider {
        scheme: "az",
        settings: &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ENDPOINT", "AZURE_ALLOW_HTTP"],
        credentials: &[
            &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"],
            &["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"],
        ],
        temporary: &[],
        key_files: &[],
    },
];

pub fn provider(url: &str) -> Result<&'static Provider> {
    let forms = "--store must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. \
                 For a trial on a PVC, leave it out";
    let scheme = url.split_once("://").context(forms)?.0;
    let provider = PROVIDERS.iter().find(|it| it.scheme == scheme).context(forms)?;
    parse_url(url)?.host().context(forms)?;
    Ok(provider)
}

impl Provider {
    /// Returns the entries of a new Secret. `variable` reads the environment.
    pub fn for_secret(
        &self,
        variable: impl Fn(&str) -> Option<String>,
        has_workload_identity: bool,
    ) -> Result<Entries> {
        let mut names = self.settings.to_vec();
        if !has_workload_identity {
            if let Some(name) = self.temporary.iter().find(|name| variable(name).is_some()) {
                bail!(
                    "{name} is set, so your credentials expire, and the backups would then fail. \
                     Export credentials that you have created for Reprieve, or add --workload-identity"
                );
            }
            names.extend(self.complete_set(&variable, "--workload-identity")?);
        }

        let mut entries = Entries::new();
        for name in names {
            let Some(value) = variable(name) else { continue };
            match self.key_files.contains(&name) {
                true => entries.insert(GOOGLE_KEY.to_owned(), google_key(name, &value)?.into()),
                false => entries.insert(name.to_owned(), value.into()),
            };
        }
        Ok(entries)
    }

    /// Returns the settings of an existing Secret, which override the environment in the check.
    /// Fails without credentials, because the client would then wait for a metadata server.
    pub fn for_check(
        &self,
        variable: impl Fn(&str) -> Option<String>,
        secret: &Entries,
    ) -> Result<Vec<(String, String)>> {
        let stored = |name: &str| {
            secret.get(name).filter(|_| !self.key_files.contains(&name)).map(|it| text_of(it))
        };
        self.complete_set(|name| stored(name).or_else(|| variable(name)), "--skip-store-check")?;

        let names = self.settings.iter().chain(self.credentials.iter().copied().flatten());
        Ok(names.filter_map(|name| Some(((*name).to_owned(), stored(name)?))).collect())
    }

    fn complete_set(
        &self,
        variable: impl Fn(&str) -> Option<String>,
        alternative: &str,
    ) -> Result<&'static [&'static str]> {
        let mut sets = self.credentials.iter().copied();
        sets.find(|set| set.iter().all(|name| variable(name).is_some())).with_context(|| {
            format!(
                "found no credentials for the store. Export {}, or add {alternative}",
                self.credentials[0].join(" and ")
            )
        })
    }
}

fn google_key(variable: &str, file: &str) -> Result<String> {
    let content =
        std::fs::read(file).with_context(|| format!("cannot read {file} ({variable})"))?;
    let text = text_of(&content);
    let key: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    if !key["private_key"].is_string() {
        bail!(
            "{file} ({variable}) is not the JSON key of a service account. Create one for \
             Reprieve, or add --workload-identity"
        );
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(url: &str, set: &[(&str, &str)], has_workload_identity: bool) -> String {
        let variable = |name: &str| set.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        match provider(url).and_then(|it| it.for_secret(variable, has_workload_identity)) {
            Ok(entries) => Vec::from_iter(entries.into_keys()).join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn copies_only_lasting_credentials_of_the_chosen_provider() {
        let names =
            "AWS_ACCESS_KEY_ID AWS_REGION AWS_SECRET_ACCESS_KEY AWS_PROFILE AZURE_CLIENT_ID";
        let mut set: Vec<_> = names.split(' ').map(|name| (name, "value")).collect();
        assert_eq!(
            copied("s3://b", &set, false),
            "AWS_ACCESS_KEY_ID AWS_REGION AWS_SECRET_ACCESS_KEY"
        );
        assert!(copied("az://b", &set, false).contains("AZURE_STORAGE_ACCOUNT_KEY, or"));

        set.push(("AWS_SESSION_TOKEN", "value"));
        assert!(copied("s3://b", &set, false).contains("expire"));
        assert_eq!(copied("s3://b", &set, true), "AWS_REGION");

        for url in ["bucket", "file:///tmp", "s3://", "https://b"] {
            assert!(copied(url, &set, true).contains("--store must be"), "{url}");
        }
    }

    #[test]
    fn copies_the_key_of_a_google_service_account_but_not_a_login() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let set = [("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().unwrap())];

        std::fs::write(&file, r#"{"private_key": "k"}"#).unwrap();
        assert_eq!(copied("gs://b", &set, false), GOOGLE_KEY);

        std::fs::write(&file, r#"{"type": "authorized_user"}"#).unwrap();
        assert!(copied("gs://b", &set, false).contains("service account"));
    }
}
