//! [`configure`] against models of the drivers of Linux 6.12: `hpwdt.c`, `iTCO_wdt.c`, `ipmi_watchdog.c`, and the core
//! in `watchdog_dev.c`.

use std::cell::Cell;

use super::*;

#[derive(Clone, Copy, PartialEq)]
enum Pretimeout {
    Settable,
    /// WDIOC_SETPRETIMEOUT fails.
    ReadOnly,
    /// WDIOC_SETPRETIMEOUT succeeds without effect.
    Stuck,
    /// The driver knows neither ioctl.
    Unknown,
}

struct Model {
    identity: &'static str,
    tick_ms: i32,
    /// How often the hardware counts down before it resets the host.
    expiries: i32,
    min_timeout: i32,
    support: Pretimeout,
    timeout: Cell<i32>,
    pretimeout: Cell<i32>,
}

impl Model {
    fn new(identity: &'static str, support: Pretimeout, pretimeout: i32) -> Self {
        let (timeout, pretimeout) = (Cell::new(30), Cell::new(pretimeout));
        Self { identity, tick_ms: 1000, expiries: 1, min_timeout: 1, support, timeout, pretimeout }
    }

    /// From a ping to the reset.
    fn reset_ms(&self) -> i32 {
        self.timeout.get() * 1000 / self.tick_ms * self.tick_ms * self.expiries
    }

    /// From a ping to the pretimeout's interrupt.
    fn interrupt_ms(&self) -> Option<i32> {
        (self.pretimeout.get() > 0).then(|| self.reset_ms() - self.pretimeout.get() * 1000)
    }

    fn configure(&self) -> Result<(), String> {
        configure(self, Path::new("/dev/watchdog0")).map_err(|error| error.to_string())
    }
}

impl Driver for Model {
    fn identity(&self) -> nix::Result<String> {
        Ok(self.identity.to_owned())
    }

    fn set_timeout(&self, seconds: i32) -> nix::Result<i32> {
        // `iTCO_wdt_set_timeout` needs four ticks.
        if self.identity == INTEL_TCO && seconds * 1000 / self.tick_ms < 4 {
            return Err(Errno::EINVAL);
        }
        self.timeout.set(seconds.max(self.min_timeout));
        // The core and `hpwdt` drop only a pretimeout that no longer fits.
        if self.pretimeout.get() >= self.timeout.get() {
            self.pretimeout.set(0);
        }
        Ok(self.timeout.get())
    }

    fn pretimeout(&self) -> nix::Result<i32> {
        if self.support == Pretimeout::Unknown { Err(Errno::ENOTTY) } else { Ok(self.pretimeout.get()) }
    }

    fn set_pretimeout(&self, seconds: i32) -> nix::Result<()> {
        match self.support {
            Pretimeout::Settable => self.pretimeout.set(seconds),
            Pretimeout::Stuck => {}
            Pretimeout::ReadOnly => return Err(Errno::EOPNOTSUPP),
            Pretimeout::Unknown => return Err(Errno::ENOTTY),
        }
        Ok(())
    }
}

#[test]
fn hpwdt_raises_no_nmi_between_pings() {
    let hpwdt = Model { tick_ms: 128, ..Model::new("HPE iLO2+ HW Watchdog Timer", Pretimeout::Settable, 9) };
    hpwdt.configure().unwrap();
    assert_eq!((hpwdt.interrupt_ms(), hpwdt.reset_ms()), (None, 9984));
}

#[test]
fn a_pretimeout_from_a_module_parameter_is_disabled() {
    let ipmi = Model { tick_ms: 100, ..Model::new("IPMI", Pretimeout::Settable, 5) };
    ipmi.configure().unwrap();
    assert_eq!((ipmi.interrupt_ms(), ipmi.reset_ms()), (None, 10_000));
}

#[test]
fn intel_tco_resets_within_the_timeout_at_its_second_expiry() {
    // Version 3 of the hardware counts seconds, the others 0.6 s.
    for (tick_ms, reset_ms) in [(600, 9600), (1000, 10_000)] {
        let tco = Model { tick_ms, expiries: 2, ..Model::new("iTCO_wdt", Pretimeout::ReadOnly, 0) };
        tco.configure().unwrap();
        assert_eq!(tco.reset_ms(), reset_ms);
    }
}

#[test]
fn a_driver_without_a_pretimeout_is_accepted() {
    for support in [Pretimeout::ReadOnly, Pretimeout::Unknown] {
        let driver = Model::new("Software Watchdog", support, 0);
        driver.configure().unwrap();
        assert_eq!(driver.reset_ms(), 10_000);
    }
}

#[test]
fn a_pretimeout_that_stays_on_rejects_the_device_before_its_timeout_is_shortened() {
    for (support, cause) in [(Pretimeout::ReadOnly, "not supported"), (Pretimeout::Stuck, "keeps it at 9 s")] {
        let driver = Model::new("Other", support, 9);
        let error = driver.configure().unwrap_err();
        assert!(error.starts_with("/dev/watchdog0: cannot disable the pretimeout of Other"), "{error}");
        assert!(error.contains(cause), "{error}");
        assert_eq!(driver.timeout.get(), 30);
    }
}

#[test]
fn a_device_that_rounds_the_timeout_up_is_rejected() {
    let driver = Model { min_timeout: 60, ..Model::new("Other", Pretimeout::Unknown, 0) };
    assert_eq!(driver.configure().unwrap_err(), "/dev/watchdog0 set a timeout of 60 s instead of 10 s");
}

#[test]
fn a_shorter_timeout_is_reported_as_the_device_enforces_it() {
    let other = |min_timeout| Model { min_timeout, ..Model::new("Other", Pretimeout::Unknown, 0) };
    let tco = |tick_ms| Model { tick_ms, expiries: 2, ..Model::new("iTCO_wdt", Pretimeout::ReadOnly, 0) };
    for (driver, seconds) in [(other(1), 5), (other(8), 8), (other(10), 10), (tco(600), 6), (tco(1000), 10)] {
        driver.configure().unwrap();
        assert_eq!(change_timeout(&driver, Duration::from_secs(5)), Ok(Duration::from_secs(seconds)));
        assert_eq!(driver.reset_ms(), seconds as i32 * 1000);
        assert_eq!(change_timeout(&driver, TIMEOUT), Ok(TIMEOUT));
        assert!((9_600..=10_000).contains(&driver.reset_ms()));
    }
}
