//! Sorts a cloud's environment variables into settings, lasting credentials and a user's login.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail};

use crate::kinds::format::text_of;
use crate::store::{parse_url, setting_key};

const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
/// These name a file with a Google key. A Pod needs its content instead.
const KEY_FILES: [&str; 2] = ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"];

/// Environment variables by name.
pub type Variables = BTreeMap<String, String>;

type Names = &'static [&'static str];

/// The environment variables of one cloud's store. Each name also stands for its aliases. Any other variable
/// that the store's client knows is a setting, such as the region.
pub struct Provider {
    scheme: &'static str,
    prefix: &'static str,
    /// The sets of variables that authenticate. The usual one comes first.
    credentials: &'static [Names],
    /// The sets that authenticate until they expire.
    logins: &'static [Names],
    /// The variables that select an identity of the machine on which they are set.
    of_machine: Names,
    /// The commands that export lasting credentials.
    export_credentials: &'static str,
    /// The command that exports the login of the cloud's own tool.
    export_login: &'static str,
}

const PROVIDERS: &[Provider] = &[
    Provider {
        scheme: "s3",
        prefix: "AWS_",
        credentials: &[&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]],
        logins: &[&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]],
        of_machine: &[
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_METADATA_ENDPOINT",
            "AWS_ROLE_ARN",
            "AWS_ROLE_SESSION_NAME",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
        ],
        export_credentials: EXPORT_AWS_PROFILE,
        export_login: EXPORT_AWS_PROFILE,
    },
    Provider {
        scheme: "gs",
        prefix: "GOOGLE_",
        credentials: &[&[KEY_FILES[0]], &[KEY_FILES[1]], &[GOOGLE_KEY]],
        logins: &[&["GOOGLE_BEARER_TOKEN"]],
        of_machine: &[],
        export_credentials: "gcloud iam service-accounts keys create ~/reprieve-key.json --iam-account=ACCOUNT_EMAIL && \
            export GOOGLE_APPLICATION_CREDENTIALS=~/reprieve-key.json",
        export_login: r#"export GOOGLE_BEARER_TOKEN="$(gcloud auth print-access-token)""#,
    },
    Provider {
        scheme: "az",
        prefix: "AZURE_",
        credentials: &[
            &["AZURE_STORAGE_ACCOUNT_KEY"],
            &["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"],
        ],
        logins: &[&["AZURE_STORAGE_TOKEN"], &["AZURE_STORAGE_SAS_TOKEN"]],
        of_machine: &[
            "AZURE_CREDENTIAL_TYPE",
            "AZURE_FABRIC_CLUSTER_IDENTIFIER",
            "AZURE_FABRIC_SESSION_TOKEN",
            "AZURE_FABRIC_TOKEN_SERVICE_URL",
            "AZURE_FABRIC_WORKLOAD_HOST",
            "AZURE_FEDERATED_TOKEN_FILE",
            "AZURE_MSI_ENDPOINT",
            "AZURE_MSI_RESOURCE_ID",
            "AZURE_OBJECT_ID",
            "AZURE_USE_AZURE_CLI",
        ],
        export_credentials: r#"export AZURE_STORAGE_ACCOUNT_NAME=ACCOUNT AZURE_STORAGE_ACCOUNT_KEY="$(az storage account keys list --account-name ACCOUNT --query '[0].value' -o tsv)""#,
        export_login: r#"export AZURE_STORAGE_ACCOUNT_NAME=ACCOUNT AZURE_STORAGE_TOKEN="$(az account get-access-token --resource https://storage.azure.com/ --query accessToken -o tsv)""#,
    },
];

const EXPORT_AWS_PROFILE: &str = r#"eval "$(aws configure export-credentials --format env)"; export AWS_REGION="${AWS_REGION:-$(aws configure get region)}""#;

pub fn provider(url: &str) -> Result<&'static Provider> {
    let forms = "--store must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. \
                 For a trial on a PVC, leave it out";
    let scheme = url.split_once("://").context(forms)?.0;
    let provider = PROVIDERS.iter().find(|it| it.scheme == scheme).context(forms)?;
    parse_url(url)?.host().context(forms)?;
    Ok(provider)
}

/// Whether a variable is one of these, or an alias of one.
fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|it| setting_key(it) == setting_key(name))
}

/// Returns the first set of which every variable has a value.
fn complete_set(sets: &[Names], all: &Variables) -> Option<Variables> {
    let find = |name: &&str| {
        let (name, value) = all.iter().find(|(it, _)| is_among(it, &[name]))?;
        Some((name.clone(), value.clone()))
    };
    sets.iter().find_map(|set| set.iter().map(find).collect())
}

impl Provider {
    /// Keeps the variables that the store's client knows.
    pub fn known(&self, all: impl IntoIterator<Item = (String, String)>) -> Variables {
        let is_known = |name: &str| name.starts_with(self.prefix) && setting_key(name).is_some();
        all.into_iter().filter(|(name, value)| is_known(name) && !value.is_empty()).collect()
    }

    /// Keeps the variables that do not depend on who sends a request.
    pub fn settings(&self, all: &Variables) -> Variables {
        let identity = [self.credentials, self.logins, &[self.of_machine]].concat().concat();
        all.clone().into_iter().filter(|(name, _)| !is_among(name, &identity)).collect()
    }

    /// Returns the entries of a new Secret.
    pub fn for_secret(&self, own: &Variables, has_workload_identity: bool) -> Result<Variables> {
        let mut entries = self.settings(own);
        if has_workload_identity {
            return Ok(entries);
        }

        let login = complete_set(self.logins, own).unwrap_or_default();
        let lasts = |set: &Variables| set.keys().all(|name| !login.contains_key(name));
        let Some(credentials) = complete_set(self.credentials, own).filter(lasts) else {
            let usual = self.credentials[0].join(" and ");
            match login.keys().last() {
                Some(name) => bail!(
                    "{name} is set, so your credentials expire, and the backups would then fail. Unset it and \
                     export the {usual} that you have created for Reprieve, or add --workload-identity"
                ),
                None => bail!(
                    "found no credentials for the operator. Export {usual}, or add --workload-identity. \
                     With your cloud's own tool, run: {}",
                    self.export_credentials
                ),
            }
        };

        for (name, value) in credentials {
            match is_among(&name, &KEY_FILES) {
                true => entries.insert(GOOGLE_KEY.to_owned(), google_key(&name, &value)?),
                false => entries.insert(name, value),
            };
        }
        Ok(entries)
    }

    /// Returns the variables that authenticate, whether or not they expire.
    pub fn identity(&self, all: &Variables) -> Option<Variables> {
        complete_set(self.logins, all).or_else(|| complete_set(self.credentials, all))
    }

    /// Returns those of a Pod, unless they name one of its files.
    pub fn portable_identity(&self, of_pod: &Variables) -> Option<Variables> {
        self.identity(of_pod).filter(|it| !it.keys().any(|name| is_among(name, &KEY_FILES)))
    }

    /// Fails without a login, because the client would then wait for a metadata server.
    pub fn login(&self, own: &Variables) -> Result<Variables> {
        self.identity(own).with_context(|| {
            format!(
                "found no login with which to check the store and its existing backups. Yours is not \
                 copied to the cluster. To export it, run: {}",
                self.export_login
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
        let all = set.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        match provider(url).and_then(|it| it.for_secret(&it.known(all), has_workload_identity)) {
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
    fn copies_every_setting_and_alias_but_no_identity_of_this_machine() {
        let names = "AWS_SSE_CUSTOMER_KEY_BASE64 AWS_ROLE_ARN AZURE_STORAGE_ACCESS_KEY AZURE_STORAGE_TOKEN AZURE_TIMEOUT";
        let set: Vec<_> = names.split(' ').map(|name| (name, "value")).collect();
        assert_eq!(copied("s3://b", &set, true), "AWS_SSE_CUSTOMER_KEY_BASE64");
        assert_eq!(copied("az://b", &set, false), "AZURE_STORAGE_ACCESS_KEY AZURE_TIMEOUT");

        for it in PROVIDERS {
            for name in [it.credentials, it.logins, &[it.of_machine]].concat().concat() {
                assert!(setting_key(name).is_some(), "the client does not know {name}");
            }
        }
    }

    /// Shell functions stand in for the clouds' tools.
    #[test]
    fn the_printed_command_exports_a_login() {
        let tools = "aws() { echo export AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b AWS_SESSION_TOKEN=c; }; \
                 gcloud() { echo token; }; az() { echo token; }";
        for it in PROVIDERS {
            let error = it.login(&Variables::new()).unwrap_err().to_string();
            let command = error.split_once("run: ").unwrap().1;
            let script = format!("{tools}; {command}; {command}; /usr/bin/env");
            let output =
                std::process::Command::new("/bin/sh").args(["-c", &script]).env_clear().output();

            let printed = text_of(&output.unwrap().stdout);
            let pairs = printed.lines().filter_map(|line| line.split_once('='));
            let own = it.known(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
            assert_eq!(Vec::from_iter(it.login(&own).unwrap().into_keys()), it.logins[0]);
            assert!(it.for_secret(&own, false).unwrap_err().to_string().contains("expire"));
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
