//! Connects one guest's display and input devices to its VNC viewers.
//!
//! It outlives machines, so viewers stay connected across a reset. All viewers share the console, and none waits for
//! another: each has a separate thread, session and set of dirty pages.

use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use vmm_control::VmmConfig;

use super::ConnectionOrigin;
use super::input::{Buttons, Input, Key, PointerEvent};
use super::protocol::RfbError;
use super::scene::DisplaySnapshot;
use super::screenshot;
use super::session::{Event, Session};
use super::tiles::PageBitmap;
use crate::devices::vga::Display;
use crate::devices::vga::edid::MonitorSize;
use crate::sync::locked;
use crate::vdagent::{ClipboardBridge, VdagentChannel};

/// Maximum of concurrent viewers.
pub const MAX_VIEWERS: usize = 8;
/// Interval between dirty page scans: 25 frames per second. After each scan, the guest's next write to each page causes
/// a VM exit.
pub const SCAN_INTERVAL: Duration = Duration::from_millis(40);

/// Maximum of keys that one viewer may hold down.
const MAX_PRESSED_KEYS: usize = 32;

/// Tracks the framebuffer pages that the guest writes. Called under a lock that only viewers take.
pub trait DamageTracker: Send + Sync {
    /// Enables tracking while a viewer is connected. Writes made while it is disabled need not be recorded.
    fn set_tracking(&self, is_watched: bool);

    /// Adds the pages written since the last call, or all pages if that is unknown because the framebuffer was just
    /// remapped.
    fn take(&self, pages: &mut PageBitmap);
}

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the graphical console already has the maximum of {MAX_VIEWERS} viewers; close one")]
pub struct TooManyViewers;

/// A machine's display, input and dirty tracking handles.
#[derive(Clone)]
pub struct DisplayHandles {
    pub display: Display,
    pub input: Arc<dyn Input>,
    pub damage: Arc<dyn DamageTracker>,
}

/// One guest's graphical console.
pub struct Screen {
    name: Arc<str>,
    state: Mutex<ScreenState>,
    /// Signaled when a viewer has received a complete update.
    sent: Condvar,
    is_resizable: bool,
    /// Set if the guest shares its clipboard.
    vdagent: Option<Arc<VdagentChannel>>,
}

/// Per-viewer state kept by the screen.
struct ViewerState {
    number: u64,
    /// Dirty pages that the viewer has not scanned yet.
    dirty_pages: PageBitmap,
    is_sending: bool,
}

#[derive(Default)]
struct ScreenState {
    machine: Option<DisplayHandles>,
    /// Machine generation counter.
    machine_generation: u64,
    viewers: Vec<ViewerState>,
    /// Set when no further update may start.
    has_ended: bool,
    next_viewer: u64,
    last_scan: Option<Instant>,
    /// Kept across resets, because most guests read the EDID only at boot.
    monitor_size: Option<MonitorSize>,
}

impl ScreenState {
    fn set_tracking(&self, is_watched: bool) {
        if let Some(machine) = &self.machine {
            machine.damage.set_tracking(is_watched);
        }
    }
}

impl Screen {
    /// `name` is the desktop name, which viewers show as their window title.
    pub fn new(name: &str) -> Arc<Self> {
        Self::with_features(name, false, None)
    }

    pub(crate) fn for_guest(config: &VmmConfig) -> io::Result<Arc<Self>> {
        let is_version_3 = config.machine.is_version_3();
        if config.clipboard && !is_version_3 {
            return Err(io::Error::other("this machine type has no clipboard; use q-bios-3 or q-uefi-3"));
        }
        Ok(Self::with_features(&config.name, is_version_3, config.clipboard.then(VdagentChannel::new).transpose()?))
    }

    pub(super) fn with_features(name: &str, is_resizable: bool, vdagent: Option<Arc<VdagentChannel>>) -> Arc<Self> {
        Arc::new(Self { name: name.into(), state: Mutex::default(), sent: Condvar::new(), is_resizable, vdagent })
    }

    pub(crate) fn vdagent(&self) -> Option<Arc<VdagentChannel>> {
        self.vdagent.clone()
    }

    fn offer_size(&self, size: MonitorSize) {
        let mut state = locked(&self.state);
        state.monitor_size = Some(size);
        if let Some(machine) = &state.machine {
            machine.display.set_monitor_size(Some(size));
        }
        if let Some(vdagent) = &self.vdagent {
            vdagent.update(|bridge| bridge.set_monitor_size(size));
        }
    }

    /// Switches to this machine, or to a blank display. Releases the previous machine and its memory.
    pub fn set_display(&self, machine: Option<DisplayHandles>) {
        let mut state = locked(&self.state);
        let is_watched = !state.viewers.is_empty();
        if is_watched {
            state.set_tracking(false);
        }
        if let Some(DisplayHandles { display, .. }) = &machine {
            // A restored machine has the size from its previous host.
            state.monitor_size = state.monitor_size.or(display.monitor_size());
            display.set_monitor_size(state.monitor_size);
        }
        state.machine = machine;
        state.machine_generation += 1;
        if is_watched {
            state.set_tracking(true);
        }
    }

    /// Prevents new updates, because the guest is stopping on this host.
    pub fn end(&self) {
        locked(&self.state).has_ended = true;
    }

    /// Waits for updates in progress to complete, so that a migration destination can continue each connection.
    pub fn wait_for_viewers(&self, timeout: Duration) {
        let state = locked(&self.state);
        let is_sending = |state: &mut ScreenState| state.viewers.iter().any(|viewer| viewer.is_sending);
        drop(self.sent.wait_timeout_while(state, timeout, is_sending).unwrap_or_else(PoisonError::into_inner));
    }

    /// A screenshot as PNG.
    pub fn screenshot(&self) -> Vec<u8> {
        screenshot::png(&self.display_snapshot())
    }

    /// Attaches a viewer. A new one starts with the RFB handshake; a continued one has done that with another VMM.
    pub fn attach(self: &Arc<Self>, origin: ConnectionOrigin) -> Result<Viewer, TooManyViewers> {
        let mut state = locked(&self.state);
        if state.viewers.len() >= MAX_VIEWERS {
            return Err(TooManyViewers);
        }
        let number = state.next_viewer;
        state.next_viewer += 1;
        state.viewers.push(ViewerState { number, dirty_pages: PageBitmap::NONE, is_sending: false });
        if state.viewers.len() == 1 {
            state.set_tracking(true);
        }
        let session = Session::with_features(origin, self.is_resizable, self.vdagent.is_some());
        let clipboard_serial =
            self.vdagent.as_ref().map_or(0, |vdagent| vdagent.update(|bridge| bridge.attach_viewer(origin)));
        Ok(Viewer {
            screen: Arc::clone(self),
            number,
            origin,
            session,
            is_sending: false,
            pressed_keys: Vec::new(),
            pressed: None,
            next_scan: None,
            clipboard_serial,
        })
    }

    fn display_snapshot(&self) -> DisplaySnapshot {
        let (machine, machine_generation) = {
            let state = locked(&self.state);
            (state.machine.clone(), state.machine_generation)
        };
        DisplaySnapshot::new(
            Arc::clone(&self.name),
            machine_generation,
            machine.map(|machine| (machine.display, machine.input.leds())),
        )
    }

    /// The pages written since this viewer's last scan. The first viewer in each interval queries KVM for all.
    fn take_dirty_pages(&self, viewer: u64, now: Instant) -> PageBitmap {
        let mut state = locked(&self.state);
        if state.last_scan.is_none_or(|last| now.saturating_duration_since(last) >= SCAN_INTERVAL) {
            state.last_scan = Some(now);
            let mut pages = PageBitmap::NONE;
            if let Some(machine) = &state.machine {
                machine.damage.take(&mut pages);
            }
            state.viewers.iter_mut().for_each(|viewer| viewer.dirty_pages.add(&pages));
        }
        let viewer_state = state.viewers.iter_mut().find(|viewer_state| viewer_state.number == viewer);
        viewer_state
            .map_or(PageBitmap::NONE, |viewer_state| std::mem::replace(&mut viewer_state.dirty_pages, PageBitmap::NONE))
    }

    /// Whether an update may start for this viewer; if so, marks it as sending. A continued viewer waits until the
    /// migrated guest runs.
    fn try_begin_sending(&self, viewer: u64, origin: ConnectionOrigin) -> bool {
        let mut state = locked(&self.state);
        if state.has_ended || origin == ConnectionOrigin::Migrated && state.machine.is_none() {
            return false;
        }
        state
            .viewers
            .iter_mut()
            .filter(|viewer_state| viewer_state.number == viewer)
            .for_each(|it| it.is_sending = true);
        true
    }

    fn set_sending(&self, viewer: u64, is_sending: bool) {
        let mut state = locked(&self.state);
        state
            .viewers
            .iter_mut()
            .filter(|viewer_state| viewer_state.number == viewer)
            .for_each(|it| it.is_sending = is_sending);
        self.sent.notify_all();
    }

    fn input(&self) -> Option<Arc<dyn Input>> {
        locked(&self.state).machine.as_ref().map(|machine| Arc::clone(&machine.input))
    }
}

/// One viewer. Dropping it detaches it and releases its pressed keys and buttons.
pub struct Viewer {
    screen: Arc<Screen>,
    number: u64,
    origin: ConnectionOrigin,
    session: Session,
    /// The sending state last reported to the screen.
    is_sending: bool,
    pressed_keys: Vec<Key>,
    /// The last pointer event, while a button is pressed.
    pressed: Option<PointerEvent>,
    next_scan: Option<Instant>,
    /// Identifies the last guest text that this viewer has seen.
    clipboard_serial: u64,
}

impl Viewer {
    /// Processes bytes received from the viewer.
    pub fn receive(&mut self, mut bytes: &[u8]) -> Result<(), RfbError> {
        while let Some(event) = self.session.receive(&mut bytes)? {
            match event {
                Event::Key(key, down) => self.key(key, down),
                Event::Pointer(event) => self.pointer(event),
            }
        }
        if let Some(size) = self.session.requested_size.take() {
            self.screen.offer_size(size);
        }
        self.synchronize_clipboard();
        Ok(())
    }

    fn synchronize_clipboard(&mut self) {
        if let Some(vdagent) = &self.screen.vdagent
            && vdagent.with(|bridge| self.session.clipboard.synchronize(bridge, &mut self.clipboard_serial))
        {
            vdagent.wake_device();
        }
    }

    fn key(&mut self, key: Key, down: bool) {
        let pressed = self.pressed_keys.iter().position(|pressed| *pressed == key);
        match (pressed, down) {
            (Some(index), false) => _ = self.pressed_keys.swap_remove(index),
            (None, true) if self.pressed_keys.len() < MAX_PRESSED_KEYS => self.pressed_keys.push(key),
            (None, true) => return,
            _ => {}
        }
        if let Some(input) = self.screen.input() {
            input.key(key, down);
        }
    }

    fn pointer(&mut self, event: PointerEvent) {
        self.pressed = (event.buttons != Buttons::default()).then_some(event);
        if let Some(input) = self.screen.input() {
            input.pointer(event);
        }
    }

    /// Produces the next output. Returns how long the caller may sleep without viewer input, or `None` if no update
    /// request is pending and there is no clipboard to poll.
    pub fn advance(&mut self, now: Instant) -> Option<Duration> {
        self.synchronize_clipboard();
        if self.session.can_send_clipboard() && self.screen.try_begin_sending(self.number, self.origin) {
            self.is_sending = true;
            self.session.send_clipboard();
        }
        let wants_update = self.session.wants_update();
        if wants_update
            && self.next_scan.is_none_or(|next| now >= next)
            && self.screen.try_begin_sending(self.number, self.origin)
        {
            self.is_sending = true;
            self.next_scan = Some(now + SCAN_INTERVAL);
            // Collect the dirty pages before reading pixels, so that a later write appears in the next scan.
            let dirty_pages = self.screen.take_dirty_pages(self.number, now);
            self.session.start_update(&self.screen.display_snapshot(), &dirty_pages);
        }
        self.session.advance(&self.screen.display_snapshot());
        self.report_sending();
        // If no update may start now, poll again after the interval.
        (self.session.wants_update() || self.screen.vdagent.is_some()).then(|| match self.next_scan {
            Some(next) if next > now => next - now,
            _ => SCAN_INTERVAL,
        })
    }

    /// Delays the next scan by twice the encoding time, because the guest's vCPUs may be waiting for this CPU.
    pub fn record_encoding_time(&mut self, time: Duration) {
        self.next_scan = self.next_scan.map(|next| next + 2 * time);
    }

    /// The bytes to send to the viewer.
    pub fn output(&self) -> &[u8] {
        self.session.output()
    }

    /// Consumes `bytes` of the output.
    pub fn consume_output(&mut self, bytes: usize) {
        self.session.consume_output(bytes);
        self.report_sending();
    }

    fn report_sending(&mut self) {
        if std::mem::replace(&mut self.is_sending, self.session.is_sending()) != self.is_sending {
            self.screen.set_sending(self.number, self.is_sending);
        }
    }

    #[cfg(test)]
    pub fn session(&self) -> &Session {
        &self.session
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        if let Some(input) = self.screen.input() {
            self.pressed_keys.iter().for_each(|key| input.key(*key, false));
            if let Some(last) = self.pressed {
                input.pointer(PointerEvent { buttons: Buttons::default(), ..last });
            }
        }
        let mut state = locked(&self.screen.state);
        state.viewers.retain(|viewer_state| viewer_state.number != self.number);
        self.screen.sent.notify_all();
        if state.viewers.is_empty() {
            state.set_tracking(false);
            if let Some(vdagent) = &self.screen.vdagent {
                vdagent.update(ClipboardBridge::detach_last_viewer);
            }
        }
    }
}
