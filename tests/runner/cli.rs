//! `cargo test-all` runs the tests of all binaries from one queue, which limits the load.
//!
//! Each long test has its own process, so that a hang fails that test alone.

mod discover;
mod execute;
mod history;
mod parts;
mod queue;
#[path = "../tools/mod.rs"]
mod tools;

use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::Parser;

use discover::Test;
use history::History;
use parts::{PARTS, RECOVERY, RECOVERY_PATHS};
use queue::{Queue, Rotation};

/// Run all tests, or some of them. docs/internals/testing.md describes the parts.
#[derive(Parser)]
#[command(bin_name = "cargo test-all")]
struct Args {
    /// Parts, `recovery`, or filters. A filter contains "::" or "_", and matches test names.
    #[arg(value_parser = parse_choice)]
    choices: Vec<Choice>,
    /// Leave out the tests whose names contain this text.
    #[arg(long)]
    skip: Vec<String>,
    /// Match whole names with the filters.
    #[arg(long)]
    exact: bool,
    /// Print the queue, and run nothing.
    #[arg(long)]
    list: bool,
    /// Print the output of the tests while they run.
    #[arg(long, aliases = ["no-capture", "show-output"])]
    nocapture: bool,
    /// Start only the tests that fit in this time, the least recently passed first. This leaves out `standard`.
    #[arg(long, value_name = "SECONDS")]
    rotate: Option<u64>,
    /// Let one longer test take its turn, if it needs at most this time.
    #[arg(long, value_name = "SECONDS", requires = "rotate", default_value_t = 0)]
    longest: u64,
    /// Run this test even if it is not its turn.
    #[arg(long, value_name = "NAME", requires = "rotate")]
    always: Vec<String>,
    /// Order the tests that have never passed on this machine by this text.
    #[arg(long, requires = "rotate", default_value = "")]
    seed: String,
    /// Fail a test that runs for longer. The default depends on its part.
    #[arg(long, value_name = "SECONDS")]
    limit: Option<u64>,
}

#[derive(Clone, PartialEq)]
enum Choice {
    Part(String),
    Recovery,
    Filter(String),
}

fn parse_choice(word: &str) -> Result<Choice> {
    if word == RECOVERY {
        Ok(Choice::Recovery)
    } else if parts::find(word).is_some() {
        Ok(Choice::Part(word.to_owned()))
    } else if word.contains("::") || word.contains('_') {
        Ok(Choice::Filter(word.to_owned()))
    } else {
        let names = PARTS.map(|part| part.name).join(", ");
        bail!("there is no such part. Use {RECOVERY}, {names}, or a filter with \"::\" or \"_\"")
    }
}

impl Args {
    /// A test must be in any of the parts, and match any of the filters.
    fn selects(&self, test: &Test) -> bool {
        let matches = |choice: &&Choice| match choice {
            Choice::Part(name) => test.part.name == name,
            Choice::Recovery => RECOVERY_PATHS.iter().any(|name| test.name == *name),
            Choice::Filter(text) if self.exact => test.name == *text,
            Choice::Filter(text) => test.name.contains(text),
        };
        let (filters, parts): (Vec<_>, Vec<_>) =
            self.choices.iter().partition(|it| matches!(it, Choice::Filter(_)));

        let is_left_out = self.skip.iter().any(|text| test.name.contains(text))
            || self.rotate.is_some() && test.part.is_standard();
        let is_chosen = [filters, parts].iter().all(|it| it.is_empty() || it.iter().any(matches));
        is_chosen && !is_left_out || self.always.contains(&test.name)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run(Args::parse()).await.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

async fn run(args: Args) -> Result<ExitCode> {
    let targets: &[&str] = match args.choices[..] {
        [Choice::Recovery] => &["--test", discover::END_TO_END],
        _ => &["--lib", "--bins", "--tests"],
    };
    let mut tests = discover::tests(targets)?;
    for name in parts::named_tests().iter().copied().chain(args.always.iter().map(String::as_str)) {
        ensure!(
            tests.iter().any(|it| it.name == name),
            "there is no test {name}; correct that name in tests/runner/parts.rs or in --always"
        );
    }
    tests.retain(|it| args.selects(it));
    ensure!(!tests.is_empty(), "no test matches; `cargo test-all --list` prints the names");

    let history = History::open()?;
    let jobs = discover::jobs(tests, &history);
    let slots = std::env::var("RUST_TEST_THREADS").ok().and_then(|it| it.parse().ok()).unwrap_or(1);
    let queue = match args.rotate {
        None => Queue::whole(jobs, slots),
        Some(seconds) => {
            let Args { longest, always, seed, .. } = args;
            Queue::rotating(jobs, slots, &Rotation { seconds, longest, always, seed })
        }
    };

    if args.list {
        queue.waiting().flat_map(|job| &job.tests).for_each(|name| println!("{name}"));
        return Ok(ExitCode::SUCCESS);
    }
    let options = execute::Options { is_live: args.nocapture, limit: args.limit };
    execute::all(queue, &history, options).await
}
