//! Scales a Site's workload up every second, as a GitOps tool that corrects drift does.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use super::site::Site;

/// The sync stops when this is dropped.
pub struct Syncing {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Syncing {
    pub fn start(site: &Site<'_>) -> Self {
        let admin = site.stage.admin.clone();
        let command = format!("scale deployment/files --replicas=1 -n {}", site.name);
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                admin.kubectl(&command).expect_ok();
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Syncing {
    fn drop(&mut self) {
        _ = self.stop.send(());
        let has_worked = self.thread.take().is_some_and(|thread| thread.join().is_ok());
        assert!(has_worked || std::thread::panicking(), "the sync has failed");
    }
}
