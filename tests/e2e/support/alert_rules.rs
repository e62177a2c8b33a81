//! Scrapes the operator's metrics, and evaluates the shipped alert rules on them with promtool.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use reprieve::sandbox::WAIT_TIMEOUT;
use serde_json::json;

use super::user::http;
use crate::tools::go_program;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring/rules.yaml");
const INTERVAL: Duration = Duration::from_secs(5);
/// The last state is held for this many intervals, which is longer than any rule waits.
const HELD_INTERVALS: usize = 200;

pub struct Scraper {
    address: SocketAddr,
    stop: Sender<()>,
    scrapes: JoinHandle<Vec<String>>,
}

impl Scraper {
    pub fn start(address: SocketAddr) -> Self {
        let (stop, stopped) = channel();
        let scrape = move || http(address, "/metrics").expect("the metrics").1;
        let scrapes = std::thread::spawn(move || {
            let mut all = vec![scrape()];
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                all.push(scrape());
            }
            all.push(scrape());
            all
        });
        Self { address, stop, scrapes }
    }

    /// Waits until each failed attempt has been repeated with success. Call this after an outage, because
    /// [`Self::fired`] takes a failure whose retry is not due yet for one that lasts.
    pub fn wait_for_retries(&self) {
        let start = Instant::now();
        loop {
            let metrics = http(self.address, "/metrics").expect("the metrics").1;
            let gauges =
                metrics.lines().filter(|it| it.starts_with("reprieve_backing_off_objects"));
            let failing = Vec::from_iter(gauges.filter(|it| !it.ends_with(" 0")));
            if failing.is_empty() {
                return;
            }

            assert!(start.elapsed() < WAIT_TIMEOUT, "these keep failing: {failing:?}");
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Returns promtool's description of the alerts that have fired, or would fire if nothing changed.
    pub fn fired(self) -> Option<String> {
        drop(self.stop);
        let scrapes = self.scrapes.join().expect("the scrapes");
        let mut series = BTreeMap::new();
        for (index, scrape) in scrapes.iter().enumerate() {
            let samples = scrape.lines().filter(|line| line.starts_with("reprieve_"));
            for (name, value) in samples.filter_map(|line| line.rsplit_once(' ')) {
                series.entry(name).or_insert_with(|| vec!["stale"; scrapes.len()])[index] = value;
            }
        }

        let length = scrapes.len() + HELD_INTERVALS;
        let input = series.into_iter().map(|(name, mut values)| {
            values.resize(length, values[values.len() - 1]);
            json!({"series": name, "values": values.join(" ")})
        });
        let seconds = |intervals: usize| format!("{}s", INTERVAL.as_secs() * intervals as u64);
        let query = json!({
            "expr": r#"count_over_time(ALERTS{alertstate="firing"}[1d])"#,
            "eval_time": seconds(length - 1),
        });
        let test = json!({"interval": seconds(1), "input_series": Vec::from_iter(input), "promql_expr_test": [query]});
        let file = tempfile::NamedTempFile::new().expect("a file");
        let content =
            json!({"rule_files": [RULES], "evaluation_interval": seconds(1), "tests": [test]});
        std::fs::write(&file, content.to_string()).expect("write the test");

        let package = "github.com/prometheus/prometheus/cmd/promtool";
        let promtool = go_program("prometheus", package, "remove_all_sd").expect("promtool");
        let output = Command::new(promtool)
            .args(["test", "rules"])
            .arg(file.path())
            .output()
            .expect("promtool runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (!output.status.success()).then_some(text)
    }
}
