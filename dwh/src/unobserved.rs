//! Finds periods in which the status in the log is `Up` but the hosts' samples do not confirm it.
//!
//! The log records nothing without a majority, and an idle site may also write nothing for days, so the log alone
//! cannot show an outage. Every host takes samples with or without a majority. Each sample confirms half an interval
//! before and after it, so a period is accurate to one sample.

use std::collections::BTreeMap;

use hostd_api::sample::{SAMPLE_PERIOD_MS, Sample, VmSample};
use statemachine::VmId;

use crate::database::Database;
use crate::report::Period;
use crate::table::{ConflictAction, rows, upsert};

const INTERVAL_MS: i64 = SAMPLE_PERIOD_MS as i64;
const HALF_INTERVAL_MS: i64 = INTERVAL_MS / 2;
/// A host's next sample normally reaches the database within one sample interval and one pull interval.
const OVERDUE_MS: i64 = 60_000;
/// A guest whose vCPUs regularly run this long between two samples does not drop below 1 ms by being idle.
const MIN_BUSY_RUN_MS: u64 = 5;

rows! {
    UnobservedRow in "unobserved" by {
        host: i64,
        /// Empty for the host itself, which includes all its guests.
        vm: String,
        from_ms: i64,
    } with {
        to_ms: Option<i64>,
        /// 1 for a [`SamplingEvent::GuestFrozen`] of a guest that was not busy.
        may_be_idle: i64,
    }
}

/// The rows that overlap `$1..$2`. In the samples, an idle guest looks like one that lost its lease. Its row therefore
/// counts only with a sign of a lost lease: a host was silent or is overdue (no sample since `$3`), or the log has a new
/// leader, a pause of the guest or the loss of its host, at most `$4` ms after the guest ran again.
const STORED_PERIODS_SQL: &str = "SELECT * FROM unobserved AS u WHERE from_ms < $2 AND COALESCE(to_ms, $2) > $1 AND (may_be_idle = 0 \
     OR EXISTS (SELECT 1 FROM unobserved AS o WHERE o.vm = '' AND o.to_ms > u.from_ms AND o.from_ms <= COALESCE(u.to_ms, o.from_ms)) \
     OR EXISTS (SELECT 1 FROM last_sample AS l WHERE l.at_ms < $3 AND l.at_ms < COALESCE(u.to_ms, $3) \
                AND NOT EXISTS (SELECT 1 FROM host AS h WHERE h.host = l.host AND h.removed = 1)) \
     OR EXISTS (SELECT 1 FROM leader AS l WHERE l.at_ms > u.from_ms AND l.at_ms <= COALESCE(u.to_ms, l.at_ms) + $4) \
     OR EXISTS (SELECT 1 FROM status AS s WHERE s.entity IN ('host/' || u.host, 'vm/' || u.vm) \
                AND s.status IN ('Paused', 'Connecting', 'NonResponsive') \
                AND s.at_ms > u.from_ms AND s.at_ms <= COALESCE(u.to_ms, s.at_ms) + $4))";

/// What two consecutive samples of a host show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SamplingEvent {
    HostSilent(Period),
    GuestStopped {
        vm: VmId,
        at_ms: i64,
    },
    /// The guest's vCPUs ran for less than a millisecond.
    GuestFrozen {
        vm: VmId,
        at_ms: i64,
        /// Before that, the vCPUs ran for at least [`MIN_BUSY_RUN_MS`] in two whole intervals.
        was_busy: bool,
    },
    GuestRunning {
        vm: VmId,
        at_ms: i64,
    },
}

/// Compares the consecutive samples of one host.
#[derive(Debug, Default)]
pub(crate) struct SampleGapDetector {
    previous: Option<Sample>,
    /// The last finding for each guest of the previous sample.
    is_running: BTreeMap<VmId, bool>,
    /// The run time of each guest's vCPUs in the last three intervals, oldest first.
    recent_run_ms: BTreeMap<VmId, [u64; 3]>,
}

impl SampleGapDetector {
    pub(crate) fn add_sample(&mut self, sample: &Sample) -> Vec<SamplingEvent> {
        let mut sample = sample.clone();
        // A guest whose lease has expired counts as stopped, however idle it was before.
        sample.vms.retain(|_, guest| !guest.is_halted());
        let Some(previous) = self.previous.replace(sample.clone()) else { return Vec::new() };
        let (previous_ms, now_ms) = (previous.at.as_millisecond(), sample.at.as_millisecond());
        let period = Period { from_ms: previous_ms + HALF_INTERVAL_MS, to_ms: now_ms - HALF_INTERVAL_MS };
        // The uptime is used within one boot, because a step of the wall clock is not an outage.
        let elapsed_ms = match previous.boot == sample.boot {
            true => sample.uptime_ms.saturating_sub(previous.uptime_ms) as i64,
            false => now_ms - previous_ms,
        };
        let mut events = Vec::new();
        if elapsed_ms > INTERVAL_MS + HALF_INTERVAL_MS && period.from_ms < period.to_ms {
            events.push(SamplingEvent::HostSilent(period));
        }
        for vm in previous.vms.keys().filter(|vm| !sample.vms.contains_key(*vm)) {
            self.is_running.remove(vm);
            self.recent_run_ms.remove(vm);
            events.push(SamplingEvent::GuestStopped { vm: *vm, at_ms: period.from_ms });
        }
        for (vm, guest) in &sample.vms {
            let previous_guest = previous.vms.get(vm);
            let is_running = previous_guest.is_none_or(|previous_guest| !is_frozen(previous_guest, guest));
            let recent_run_ms = self.recent_run_ms.entry(*vm).or_default();
            // The last interval does not count, because a guest that freezes runs in only a part of it.
            let was_busy = recent_run_ms[0].min(recent_run_ms[1]) >= MIN_BUSY_RUN_MS;
            let ran_ms = previous_guest
                .map_or(0, |previous_guest| total_run_ms(guest).saturating_sub(total_run_ms(previous_guest)));
            *recent_run_ms = [recent_run_ms[1], recent_run_ms[2], ran_ms];
            if self.is_running.insert(*vm, is_running) == Some(is_running) {
                continue;
            }
            events.push(match is_running {
                true => SamplingEvent::GuestRunning { vm: *vm, at_ms: period.to_ms },
                // It froze in the interval before the previous sample.
                false => SamplingEvent::GuestFrozen { vm: *vm, at_ms: previous_ms - HALF_INTERVAL_MS, was_busy },
            });
        }
        events
    }
}

fn total_run_ms(guest: &VmSample) -> u64 {
    guest.vcpus.iter().map(|vcpu| vcpu.run_ms).sum()
}

/// A kernel without scheduler statistics reports only zeros.
fn is_frozen(earlier: &VmSample, later: &VmSample) -> bool {
    earlier.epoch == later.epoch && earlier.vcpus == later.vcpus && later.vcpus.iter().any(|vcpu| vcpu.run_ms > 0)
}

/// The unobserved periods that are relevant for one report.
#[derive(Debug, Default)]
pub(crate) struct UnobservedPeriods {
    /// Events that were trimmed before they were read. All lists are sorted by their start.
    event_gaps: Vec<Period>,
    /// By host and VM, as in [`UnobservedRow`].
    sample_gaps: BTreeMap<(i64, String), Vec<Period>>,
}

impl UnobservedPeriods {
    /// The unconfirmed parts of a status on `host`, in order and without overlap. `vm` is empty for the host's own status.
    pub(crate) fn within(&self, host: Option<i64>, vm: &str, status_period: Period) -> Vec<Period> {
        let sampled = ["", vm].into_iter().filter_map(|key| self.sample_gaps.get(&(host?, key.to_owned())));
        let mut candidates: Vec<Period> = Vec::new();
        for periods in sampled.chain([&self.event_gaps]) {
            // The log is more exact than the samples where it recorded the change in time, or has heard from the host since.
            let first = periods.partition_point(|it| it.from_ms + HALF_INTERVAL_MS <= status_period.from_ms);
            candidates.extend(periods[first..].iter().take_while(|it| it.from_ms + INTERVAL_MS < status_period.to_ms));
        }
        candidates.sort_by_key(|it| it.from_ms);
        let (mut parts, mut covered_ms) = (Vec::new(), status_period.from_ms);
        for candidate in candidates {
            let part =
                Period { from_ms: candidate.from_ms.max(covered_ms), to_ms: candidate.to_ms.min(status_period.to_ms) };
            if part.from_ms < part.to_ms {
                covered_ms = part.to_ms;
                parts.push(part);
            }
        }
        parts
    }
}

impl Database {
    /// Stores the findings in a page of samples that ends at `last_ms`. Writing a page again changes nothing.
    pub(crate) async fn write_sampling_events(
        &self,
        host: i64,
        events: &[SamplingEvent],
        last_ms: i64,
    ) -> anyhow::Result<()> {
        let mut transaction = self.pool().begin().await?;
        // First, so that this row's lock orders two writers of the same host.
        sqlx::query(
            "INSERT INTO last_sample (host, at_ms) VALUES ($1, $2) \
             ON CONFLICT (host) DO UPDATE SET at_ms = excluded.at_ms WHERE last_sample.at_ms < excluded.at_ms",
        )
        .bind(host)
        .bind(last_ms)
        .execute(&mut *transaction)
        .await?;
        for event in events {
            let (vm, from_ms, to_ms) = match *event {
                SamplingEvent::HostSilent(period) => (String::new(), period.from_ms, Some(period.to_ms)),
                SamplingEvent::GuestStopped { vm, at_ms } => (vm.to_string(), at_ms, None),
                SamplingEvent::GuestFrozen { vm, at_ms, .. } => {
                    // An idle guest can look the same, and only a guest with a lease is frozen when the majority is lost.
                    let ha_query =
                        "SELECT highly_available FROM vm WHERE vm = $1 AND at_ms <= $2 ORDER BY seq DESC LIMIT 1";
                    let ha_query = sqlx::query_as(ha_query).bind(vm.to_string()).bind(at_ms + INTERVAL_MS);
                    let highly_available: Option<(i64,)> = ha_query.fetch_optional(&mut *transaction).await?;
                    if highly_available == Some((0,)) {
                        continue;
                    }
                    (vm.to_string(), at_ms, None)
                }
                SamplingEvent::GuestRunning { vm, at_ms } => {
                    let close_sql = "UPDATE unobserved SET to_ms = $3 WHERE host = $1 AND vm = $2 AND to_ms IS NULL AND from_ms < $3";
                    sqlx::query(close_sql)
                        .bind(host)
                        .bind(vm.to_string())
                        .bind(at_ms)
                        .execute(&mut *transaction)
                        .await?;
                    continue;
                }
            };
            let may_be_idle = i64::from(matches!(event, SamplingEvent::GuestFrozen { was_busy: false, .. }));
            upsert(
                &mut transaction,
                &[UnobservedRow { host, vm, from_ms, to_ms, may_be_idle }],
                ConflictAction::DoNothing,
            )
            .await?;
        }
        Ok(transaction.commit().await?)
    }

    pub(crate) async fn unobserved_periods(&self, period: Period, now_ms: i64) -> anyhow::Result<UnobservedPeriods> {
        let stored =
            sqlx::query_as(STORED_PERIODS_SQL).bind(period.from_ms).bind(period.to_ms).bind(now_ms - OVERDUE_MS);
        let mut rows: Vec<UnobservedRow> = stored.bind(2 * INTERVAL_MS).fetch_all(self.pool()).await?;
        // An outage that still lasts has no later sample to end it.
        let overdue = "SELECT host, at_ms FROM last_sample WHERE at_ms < $1";
        let overdue: Vec<(i64, i64)> = sqlx::query_as(overdue).bind(now_ms - OVERDUE_MS).fetch_all(self.pool()).await?;
        for (host, at_ms) in overdue {
            rows.push(UnobservedRow { host, from_ms: at_ms + HALF_INTERVAL_MS, ..UnobservedRow::default() });
        }
        rows.sort_by_key(|row| row.from_ms);
        let event_gaps = "SELECT after_ms, upto_ms FROM gap ORDER BY after_ms";
        let event_gaps: Vec<(i64, i64)> = sqlx::query_as(event_gaps).fetch_all(self.pool()).await?;
        let event_gaps = event_gaps.into_iter().map(|(from_ms, to_ms)| Period { from_ms, to_ms }).collect();
        let mut sample_gaps: BTreeMap<(i64, String), Vec<Period>> = BTreeMap::new();
        for UnobservedRow { host, vm, from_ms, to_ms, .. } in rows {
            sample_gaps.entry((host, vm)).or_default().push(Period { from_ms, to_ms: to_ms.unwrap_or(i64::MAX) });
        }
        Ok(UnobservedPeriods { event_gaps, sample_gaps })
    }
}

#[cfg(test)]
#[path = "unobserved_tests.rs"]
mod tests;
