//! Runs commands, and disturbs their jobs with a hostd kill, a cancel or full domains.

use rand::RngExt;
use serde_json::Value;

use super::{DOMAIN_MIB, DOMAINS, World};
use crate::site::until;

/// The default critical threshold of a small domain.
const RESERVE_MIB: u64 = DOMAIN_MIB as u64 / 20;

fn is_busy(error: &str) -> bool {
    ["is in progress; run", "a job is writing", "the disk has changed;"].iter().any(|busy| error.contains(busy))
}

fn is_out_of_space(error: &str) -> bool {
    ["reserves", "critical", "No space left"].iter().any(|full| error.contains(full))
}

impl World {
    /// Repeats a command as long as it fails with an error that `is_transient`.
    fn retry(&self, line: &str, is_transient: impl Fn(&str) -> bool) -> Result<String, String> {
        println!("quorate {line}");
        let mut result = Err(String::new());
        until(line, || {
            let previous = std::mem::replace(&mut result, self.sites[0].try_to(line));
            if let Some(error) = result.as_ref().err().filter(|_| result != previous) {
                println!("  {error}");
            }
            !result.as_ref().is_err_and(|error| is_transient(error))
        });
        result
    }

    /// Waits for background jobs, and for the site to notice that a domain is no longer full.
    pub(super) fn try_run(&self, line: &str) -> Result<String, String> {
        self.retry(line, |error| is_busy(error) || is_out_of_space(error))
    }

    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        self.try_run(line).expect(line)
    }

    /// Runs a command that queues a job. After `false`, the job has failed with a message, and it may have taken effect
    /// either completely or not at all.
    pub(super) fn run_job(&mut self, line: &str) -> bool {
        let order = format!("-o json {line} --no-wait");
        let job_of = |response: String| serde_json::from_str::<Value>(&response).unwrap()["seq"].as_u64().unwrap();
        let disturbance = self.random.random_range(0..6);
        if disturbance == 0 && self.is_privileged() {
            return self.on_full_domains(|world| {
                let job = job_of(world.retry(&order, is_busy)?);
                world.sites[0].try_to(&format!("job wait {job}"))
            });
        }
        let job = job_of(self.run(&order));
        // Varies the step of the job that is disturbed.
        for _ in 0..self.random.random_range(0..4) {
            self.sites[0].ok("job list");
        }
        match disturbance {
            1 => {
                println!("hostd is killed");
                self.sites[0].restart();
                self.sites[0].catch_up();
            }
            2 => println!("job cancel: {:?}", self.sites[0].try_to(&format!("job cancel {job}"))),
            _ => {}
        }
        let result = self.sites[0].try_to(&format!("job wait {job}"));
        let error = result.as_ref().err();
        assert!(error.is_none_or(|error| disturbance == 2 && error.contains("cancel")), "{line}: {error:?}");
        result.is_ok()
    }

    /// Leaves up to 2 MiB above the reserve of each domain during `command`.
    fn on_full_domains(&mut self, command: impl FnOnce(&World) -> Result<String, String>) -> bool {
        for (domain, file_system) in DOMAINS.iter().zip(&self.file_systems) {
            let spare_mib = self.random.random_range(0..3);
            println!("{domain} is filled up to {spare_mib} MiB above its reserve");
            let ballast_mib = file_system.free_mib() - RESERVE_MIB - spare_mib;
            self.dir.sh(&format!("fallocate -l {ballast_mib}M {domain}/ballast"));
        }
        let result = command(self).inspect_err(|error| println!("  {error}"));
        assert!(result.as_ref().err().is_none_or(|error| is_out_of_space(error)), "{result:?}");
        for (domain, file_system) in DOMAINS.iter().zip(&self.file_systems) {
            // The margin is for image headers, the domain's metadata and rounding.
            let free_mib = file_system.free_mib();
            assert!(self.is_running || free_mib + 2 >= RESERVE_MIB, "a job left {free_mib} MiB on {domain}");
            self.dir.sh(&format!("rm {domain}/ballast"));
        }
        result.is_ok()
    }
}
