//! Follows the Secret with the store's credentials, so that a new key needs no restart.
//!
//! A Pod gets that Secret twice: as its environment, which is fixed, and as files, which the kubelet updates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

use object_store::CredentialProvider;
use parking_lot::Mutex;

use crate::kinds::names::CREDENTIALS_VARIABLE;

/// The files are read at most this often.
const INTERVAL: Duration = Duration::from_secs(1);

pub type Variables = BTreeMap<String, String>;
pub type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;
type Build<T> = Box<dyn Fn(&Variables) -> object_store::Result<Provider<T>> + Send + Sync>;

pub fn directory() -> Option<PathBuf> {
    std::env::var_os(CREDENTIALS_VARIABLE).map(PathBuf::from)
}

pub struct Rereading<T> {
    directory: PathBuf,
    environment: Variables,
    /// The files as they were when the environment was set.
    first: Variables,
    build: Build<T>,
    current: Mutex<Current<T>>,
}

struct Current<T> {
    read: Instant,
    files: Variables,
    provider: Provider<T>,
}

impl<T> Rereading<T> {
    /// `provider` is the result of `build` for the environment.
    pub fn new(directory: &Path, provider: Provider<T>, build: Build<T>) -> Self {
        let first = read(directory).unwrap_or_default();
        let variables = std::env::vars_os();
        let environment = variables
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();
        let current = Mutex::new(Current { read: Instant::now(), files: first.clone(), provider });
        Self { directory: directory.to_owned(), environment, first, build, current }
    }

    /// Keeps the last credentials while the files are unreadable or incomplete.
    fn provider(&self) -> Provider<T> {
        let mut current = self.current.lock();
        if current.read.elapsed() >= INTERVAL {
            current.read = Instant::now();
            if let Some(files) = read(&self.directory).ok().filter(|it| *it != current.files) {
                match (self.build)(&updated(&self.environment, &self.first, &files)) {
                    Ok(provider) => {
                        tracing::info!("the store's credentials have changed");
                        current.provider = provider;
                    }
                    Err(error) => tracing::warn!("ignored the store's new credentials: {error}"),
                }
                current.files = files;
            }
        }
        current.provider.clone()
    }
}

#[async_trait::async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Rereading<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        self.provider().get_credential().await
    }
}

/// Shows no credentials.
impl<T> fmt::Debug for Rereading<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Rereading({})", self.directory.display())
    }
}

fn read(directory: &Path) -> io::Result<Variables> {
    let mut files = Variables::new();
    for entry in fs::read_dir(directory)? {
        let (name, path) = entry.map(|it| (it.file_name(), it.path()))?;
        if path.is_file() {
            let text = String::from_utf8_lossy(&fs::read(path)?).into_owned();
            files.insert(name.to_string_lossy().into_owned(), text);
        }
    }
    Ok(files)
}

/// Applies what has changed in the files to the environment. A variable that overrides an unchanged file stays.
fn updated(environment: &Variables, first: &Variables, files: &Variables) -> Variables {
    let mut all = environment.clone();
    all.retain(|name, _| files.contains_key(name) || !first.contains_key(name));

    let changed = files.iter().filter(|(name, value)| first.get(*name) != Some(value));
    all.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(text: &str) -> Variables {
        let pairs = text.split(' ').filter_map(|it| it.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn only_what_has_changed_in_the_secret_changes_the_environment() {
        let environment = variables("KEY=old TOKEN=old REGION=own PROXY=own");
        let first = variables("KEY=old TOKEN=old REGION=stored");
        let files = variables("KEY=new REGION=stored ROLE=new");

        assert_eq!(updated(&environment, &first, &first), environment);
        assert_eq!(
            updated(&environment, &first, &files),
            variables("KEY=new REGION=own PROXY=own ROLE=new")
        );
    }
}
