//! Measures the cost of an operation and compares it across fleet sizes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::time::{Duration, Instant};

use anyhow::Result;
use reprieve::api::names::OPERATOR_USER;
use reprieve::sandbox::{AuditRecord, Operator, Process, Sandbox};
use serde::Serialize;

use crate::common::api_server_cpu;
use crate::common::unrelated_client::UnrelatedClient;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    pub job: &'static str,
    pub sites: usize,
    seconds: f64,
    api_server_cpu_seconds: f64,
    operator_cpu_seconds: f64,
    requests: usize,
    writes: usize,
    peak_mebibytes: u64,
    bystander_p99_milliseconds: Option<u128>,
    /// Growth relative to the previous fleet size: 0 is constant, 1 is linear and 2 is quadratic.
    exponents: Option<Exponents>,
    requests_by_kind: BTreeMap<String, usize>,
}

#[derive(Serialize)]
struct Exponents {
    time: f64,
    requests: f64,
    memory: f64,
}

impl Cost {
    pub const HEADER: &str = "job        sites     time  API server  operator  requests   memory     p99  exponents: time, requests, memory";

    pub fn compare(&mut self, before: &Self) {
        let exponent =
            |now: f64, then: f64| (now / then).log(self.sites as f64 / before.sites as f64);
        self.exponents = Some(Exponents {
            time: exponent(self.seconds, before.seconds),
            requests: exponent(self.requests.max(1) as f64, before.requests.max(1) as f64),
            memory: exponent(self.peak_mebibytes as f64, before.peak_mebibytes as f64),
        });
    }

    /// Describes this cost as a share of another one.
    pub fn share_of(&self, other: &Self) -> String {
        let cpu = |it: &Self| it.api_server_cpu_seconds + it.operator_cpu_seconds;
        let writes = self.writes as f64 / other.writes as f64;
        format!("{:.3} of the CPU, {writes:.3} of the writes", cpu(self) / cpu(other))
    }

    pub fn requests(&self, kind: &str) -> usize {
        self.requests_by_kind.get(kind).copied().unwrap_or(0)
    }

    pub fn row(&self) -> String {
        let Self { job, sites, seconds, requests, peak_mebibytes: peak, .. } = self;
        let (server, operator_cpu) = (self.api_server_cpu_seconds, self.operator_cpu_seconds);
        let p99 = self.bystander_p99_milliseconds.map_or(String::new(), |p99| format!("{p99} ms"));
        let exponents = self.exponents.as_ref().map_or(String::new(), |by| {
            format!("{:5.2} {:5.2} {:5.2}", by.time, by.requests, by.memory)
        });
        format!(
            "{job:9} {sites:6} {seconds:6.1} s {server:9.1} s {operator_cpu:7.1} s {requests:9} {peak:4} MiB {p99:>7}  {exponents}"
        )
    }
}

pub struct Meter<'a> {
    sandbox: &'a Sandbox,
    start_time: Instant,
    api_server: Duration,
    operator: Duration,
    log: File,
}

impl<'a> Meter<'a> {
    /// Starts measuring. Pass `None` if the operator is about to start.
    pub fn start(sandbox: &'a Sandbox, operator: Option<&Operator>) -> Result<Self> {
        let process = operator.map(Operator::process);
        process.map(Process::forget_peak).transpose()?;
        let mut log = File::open(sandbox.audit_log())?;
        log.seek(SeekFrom::End(0))?;
        let operator = process.map(Process::cpu).unwrap_or_default();
        Ok(Self {
            sandbox,
            start_time: Instant::now(),
            api_server: api_server_cpu(sandbox),
            operator,
            log,
        })
    }

    pub async fn stop_with_latency(
        self,
        unrelated: UnrelatedClient,
        job: &'static str,
        sites: usize,
        operator: &Operator,
    ) -> Result<Cost> {
        let bystander_p99_milliseconds = Some(unrelated.p99().await?.as_millis());
        Ok(Cost { bystander_p99_milliseconds, ..self.stop(job, sites, operator)? })
    }

    pub fn stop(self, job: &'static str, sites: usize, operator: &Operator) -> Result<Cost> {
        let mut cost = Cost {
            job,
            sites,
            seconds: self.start_time.elapsed().as_secs_f64(),
            api_server_cpu_seconds: (api_server_cpu(self.sandbox) - self.api_server).as_secs_f64(),
            operator_cpu_seconds: (operator.process().cpu() - self.operator).as_secs_f64(),
            requests: 0,
            writes: 0,
            peak_mebibytes: operator.process().peak_memory() >> 20,
            bystander_p99_milliseconds: None,
            exponents: None,
            requests_by_kind: BTreeMap::new(),
        };
        // Stream the audit log, which reaches gigabytes for a large fleet.
        for line in BufReader::new(self.log).lines() {
            // The first and last lines may be incomplete.
            let Ok(record) = AuditRecord::parse(&line?) else { continue };
            let is_write = record.is_write();
            let AuditRecord { verb, resource, subresource, user, user_agent, .. } = record;
            // Check the user agent, because the benchmark also uses the operator's ServiceAccount.
            if user.name == OPERATOR_USER
                && user_agent.starts_with("reprieve")
                && verb != "watch"
                && resource != "leases"
            {
                cost.requests += 1;
                cost.writes += usize::from(is_write);
                let kind = format!("{verb} {resource} {subresource}");
                *cost.requests_by_kind.entry(kind.trim_end().to_owned()).or_default() += 1;
            }
        }
        Ok(cost)
    }
}
