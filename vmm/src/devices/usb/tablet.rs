//! The USB tablet. It reports absolute positions, so the guest's pointer matches the viewer's.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::control::{Setup, Stall, hid_request, receiver, request};
use super::descriptors::{MAX_COORDINATE, REPORT_BYTES, descriptor};
use crate::vnc::input::{Buttons, PointerEvent};

/// Maximum queued reports. Movements are coalesced; clicks and wheel turns are not.
const MAX_QUEUED_REPORTS: usize = 64;

/// A saved tablet state that cannot be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the saved tablet has {found} reports waiting, which exceeds its queue")]
pub struct InvalidTabletState {
    found: usize,
}

/// One input report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Report {
    x: u16,
    y: u16,
    /// Left, right, middle.
    buttons: u8,
    /// Away from the user is positive.
    wheel: i8,
}

impl Report {
    fn bytes(self) -> [u8; REPORT_BYTES] {
        let ([x0, x1], [y0, y1]) = (self.x.to_le_bytes(), self.y.to_le_bytes());
        [self.buttons, x0, x1, y0, y1, self.wheel as u8]
    }

    /// Whether only the position differs from `before`.
    fn is_motion_only(self, previous: Self) -> bool {
        self.buttons == previous.buttons && self.wheel == 0
    }
}

/// The tablet. This is also the saved state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tablet {
    is_configured: bool,
    /// The HID idle rate. It is stored but not implemented, because drivers need it only for keyboards.
    idle: u8,
    #[serde(rename = "waiting")]
    queued_reports: VecDeque<Report>,
    /// The last report sent.
    #[serde(rename = "told")]
    last_report: Report,
    /// The viewer's pressed buttons. A viewer sends a wheel turn as a button press.
    pressed: u8,
}

/// Scales the center of a pixel to a coordinate, so that the pointer lands in that pixel however the guest rounds.
fn scale(pixel: u16, screen_len: u16) -> u16 {
    let screen_len = u64::from(screen_len.max(1));
    let pixel_center = (2 * u64::from(pixel) + 1) * (u64::from(MAX_COORDINATE) + 1) / (2 * screen_len);
    pixel_center.min(MAX_COORDINATE.into()) as u16
}

impl Tablet {
    /// Handles a viewer's pointer event.
    pub fn pointer(&mut self, event: PointerEvent) {
        let Buttons(buttons_down) = event.buttons;
        let newly_pressed = Buttons(buttons_down & !std::mem::replace(&mut self.pressed, buttons_down));
        let bit = |button: u8, bit: u8| if event.buttons.has(button) { bit } else { 0 };
        self.enqueue(Report {
            x: scale(event.x, event.width),
            y: scale(event.y, event.height),
            buttons: bit(Buttons::LEFT, 1) | bit(Buttons::RIGHT, 2) | bit(Buttons::MIDDLE, 4),
            wheel: i8::from(newly_pressed.has(Buttons::WHEEL_UP)) - i8::from(newly_pressed.has(Buttons::WHEEL_DOWN)),
        });
    }

    fn enqueue(&mut self, report: Report) {
        let count = self.queued_reports.len();
        let second_last = if count < 2 { self.last_report } else { self.queued_reports[count - 2] };
        let last = self.queued_reports.back().copied().unwrap_or(self.last_report);
        if report == (Report { wheel: 0, ..last }) {
            return;
        }
        match self.queued_reports.back_mut() {
            // Coalesce only movements, so that a click keeps its position.
            Some(last) if report.is_motion_only(*last) && last.is_motion_only(second_last) => *last = report,
            // If the queue is full, intermediate clicks are lost, but the final state is kept.
            Some(last) if count >= MAX_QUEUED_REPORTS => {
                *last = Report { wheel: last.wheel.saturating_add(report.wheel), ..report }
            }
            _ => self.queued_reports.push_back(report),
        }
    }

    /// Whether the driver has configured the device.
    pub fn is_configured(&self) -> bool {
        self.is_configured
    }

    pub fn has_report(&self) -> bool {
        self.is_configured && !self.queued_reports.is_empty()
    }

    /// Returns the next report for the guest.
    pub fn take_report(&mut self) -> Option<[u8; REPORT_BYTES]> {
        let report = self.queued_reports.pop_front()?;
        self.last_report = Report { wheel: 0, ..report };
        Some(report.bytes())
    }

    /// Handles a port reset, which drops unread reports.
    pub fn reset(&mut self) {
        *self = Self { pressed: self.pressed, ..Self::default() };
    }

    /// Handles a control request. The caller truncates the response to the requested length.
    pub fn control(&mut self, setup: Setup) -> Result<Vec<u8>, Stall> {
        use receiver as of;
        match (setup.request_type, setup.request) {
            (of::FROM_DEVICE | of::FROM_INTERFACE | of::FROM_ENDPOINT, request::GET_STATUS) => Ok(vec![0, 0]),
            (of::FROM_DEVICE | of::FROM_INTERFACE, request::GET_DESCRIPTOR) => descriptor(setup.value),
            (of::FROM_DEVICE, request::GET_CONFIGURATION) => Ok(vec![self.is_configured.into()]),
            (of::TO_DEVICE, request::SET_CONFIGURATION) if setup.value <= 1 => {
                self.is_configured = setup.value == 1;
                self.queued_reports.clear();
                Ok(Vec::new())
            }
            (of::FROM_INTERFACE, request::GET_INTERFACE) => Ok(vec![0]),
            (of::TO_INTERFACE, request::SET_INTERFACE) if setup.value == 0 => Ok(Vec::new()),
            // The endpoint is never halted.
            (of::TO_ENDPOINT, request::CLEAR_FEATURE) if setup.value == 0 => Ok(Vec::new()),
            (of::FROM_HID, hid_request::GET_REPORT) => Ok(self.last_report.bytes().to_vec()),
            (of::FROM_HID, hid_request::GET_IDLE) => Ok(vec![self.idle]),
            (of::TO_HID, hid_request::SET_IDLE) => {
                [_, self.idle] = setup.value.to_le_bytes();
                Ok(Vec::new())
            }
            _ => Err(Stall),
        }
    }

    /// Validates an untrusted saved state.
    pub fn validated(self) -> Result<Self, InvalidTabletState> {
        match self.queued_reports.len() {
            0..=MAX_QUEUED_REPORTS => Ok(self),
            report_count => Err(InvalidTabletState { found: report_count }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn configured() -> Tablet {
        let mut tablet = Tablet::default();
        tablet.control(Setup::from([0, 9, 1, 0, 0, 0, 0, 0])).unwrap();
        tablet
    }

    fn at(x: u16, y: u16, buttons: u8) -> PointerEvent {
        PointerEvent { x, y, width: 1024, height: 768, buttons: Buttons(buttons) }
    }

    /// Decodes a report into buttons, the pixel on a 1024x768 display, and the wheel.
    fn read([buttons, x0, x1, y0, y1, wheel]: [u8; REPORT_BYTES]) -> (u8, u16, u16, i8) {
        let pixel = |bytes, len: u32| (u32::from(u16::from_le_bytes(bytes)) * len / 0x8000) as u16;
        (buttons, pixel([x0, x1], 1024), pixel([y0, y1], 768), wheel as i8)
    }

    fn reports(tablet: &mut Tablet) -> Vec<(u8, u16, u16, i8)> {
        std::iter::from_fn(|| tablet.take_report()).map(read).collect()
    }

    #[test]
    fn movements_are_coalesced_and_clicks_keep_their_position() {
        let mut tablet = configured();
        for event in [at(1, 1, 0), at(50, 60, 0), at(100, 200, 0), at(100, 200, 1), at(110, 210, 1), at(300, 310, 1)] {
            tablet.pointer(event);
        }
        tablet.pointer(at(300, 310, 0));
        tablet.pointer(at(300, 310, 0));
        let seen = [(0, 100, 200, 0), (1, 100, 200, 0), (1, 300, 310, 0), (0, 300, 310, 0)];
        assert_eq!(reports(&mut tablet), seen);
        // RFB has the middle button second, HID third.
        tablet.pointer(at(5, 5, Buttons::MIDDLE));
        tablet.pointer(at(5, 5, Buttons::RIGHT));
        assert_eq!(reports(&mut tablet), [(4, 5, 5, 0), (2, 5, 5, 0)]);
    }

    #[test]
    fn each_press_of_the_wheel_is_one_turn() {
        let mut tablet = configured();
        tablet.pointer(at(9, 9, 0));
        for buttons in [Buttons::WHEEL_UP, 0, Buttons::WHEEL_UP, 0, Buttons::WHEEL_DOWN, 0] {
            tablet.pointer(at(9, 9, buttons));
        }
        assert_eq!(reports(&mut tablet), [(0, 9, 9, 0), (0, 9, 9, 1), (0, 9, 9, 1), (0, 9, 9, -1)]);
        // A press is one turn, however long it lasts and wherever the pointer moves.
        tablet.pointer(at(9, 9, Buttons::WHEEL_UP));
        tablet.pointer(at(30, 30, Buttons::WHEEL_UP));
        assert_eq!(reports(&mut tablet), [(0, 9, 9, 1), (0, 30, 30, 0)]);
    }

    #[test]
    fn a_full_queue_keeps_the_final_state() {
        let mut tablet = configured();
        for n in 0..999 {
            tablet.pointer(at(n, 7, (n % 2) as u8));
        }
        tablet.pointer(at(1023, 767, 0));
        let reports = reports(&mut tablet);
        assert_eq!((reports.len(), reports.last()), (MAX_QUEUED_REPORTS, Some(&(0, 1023, 767, 0))));
    }

    #[test]
    fn descriptors_match_their_length_fields() {
        let mut tablet = Tablet::default();
        let mut get = |request_type: u8, kind: u8, index: u8| {
            tablet.control(Setup::from([request_type, 6, index, kind, 0, 0, 0xff, 0xff]))
        };
        let configuration = get(0x80, 2, 0).unwrap();
        assert_eq!(configuration.len(), usize::from(configuration[2]));
        let mut rest = &configuration[..];
        let mut kinds = Vec::new();
        while let [len, kind, ..] = rest {
            kinds.push(*kind);
            if *kind == 0x21 {
                assert_eq!(get(0x81, 0x22, 0).unwrap().len(), usize::from(rest[7]));
                assert_eq!(get(0x81, 0x21, 0).unwrap(), rest[..9]);
            }
            rest = &rest[usize::from(*len)..];
        }
        assert_eq!(kinds, [2, 4, 0x21, 5]);
        for (kind, index) in [(1, 0), (3, 0), (3, 1), (3, 2)] {
            let found = get(0x80, kind, index).unwrap();
            assert_eq!((found.len(), found[1]), (usize::from(found[0]), kind));
        }
        // Unsupported descriptors: the device qualifier and the Microsoft OS string.
        assert_eq!((get(0x80, 6, 0), get(0x80, 3, 0xee)), (Err(Stall), Err(Stall)));
    }

    /// The fields of the input report: bits, count, flags.
    fn fields(descriptor: &[u8]) -> Vec<(u32, u32, u8)> {
        let (mut rest, mut size, mut count, mut fields) = (descriptor, 0, 0, Vec::new());
        while let [item, ..] = rest {
            let len = [0, 1, 2, 4][usize::from(item & 3)];
            let value = rest[1..=len].iter().rev().fold(0, |value, byte| value << 8 | u32::from(*byte));
            match item & !3 {
                0x74 => size = value,
                0x94 => count = value,
                0x80 => fields.push((size, count, value as u8)),
                _ => {}
            }
            rest = &rest[1 + len..];
        }
        fields
    }

    #[test]
    fn the_report_matches_its_descriptor() {
        let descriptor = descriptor(0x2200).unwrap();
        let fields = fields(&descriptor);
        assert_eq!(fields, [(1, 3, 2), (5, 1, 1), (16, 2, 2), (8, 1, 6)]);
        assert_eq!(fields.iter().map(|(size, count, _)| size * count).sum::<u32>(), 8 * REPORT_BYTES as u32);
        assert_eq!(descriptor.iter().filter(|byte| **byte == 0xa1).count(), 2, "and both collections end");
        assert_eq!(descriptor[descriptor.len() - 2..], [0xc0, 0xc0]);
    }

    proptest! {
        /// For any display size, the guest computes the pixel that is under the viewer's pointer.
        #[test]
        fn scaling_preserves_the_pixel(len in 1u16..=16384, pixel in any::<u16>()) {
            let pixel = pixel % len;
            let coordinate = u32::from(scale(pixel, len));
            prop_assert!(coordinate <= u32::from(MAX_COORDINATE));
            prop_assert_eq!(coordinate * u32::from(len) / 0x8000, u32::from(pixel));
        }

        /// For any read pattern, the guest sees every press and release at its position, and the final pointer
        /// position.
        #[test]
        fn nothing_is_lost_but_movements(steps in prop::collection::vec((0u16..1024, 0u16..768, 0u8..3, 0usize..3), 1..60)) {
            let mut tablet = configured();
            let (mut seen, mut clicks, mut last) = (Vec::new(), Vec::new(), 0);
            for (x, y, buttons, reads) in &steps {
                tablet.pointer(at(*x, *y, buttons & 1));
                if buttons & 1 != std::mem::replace(&mut last, buttons & 1) {
                    clicks.push((buttons & 1, *x, *y, 0));
                }
                seen.extend((0..*reads).map_while(|_| tablet.take_report()).map(read));
            }
            seen.extend(reports(&mut tablet));
            let mut before = 0;
            let changes: Vec<_> = seen.iter().filter(|seen| seen.0 != std::mem::replace(&mut before, seen.0)).copied().collect();
            prop_assert_eq!(changes, clicks);
            let (x, y, buttons, _) = steps[steps.len() - 1];
            prop_assert_eq!(seen.last(), Some(&(buttons & 1, x, y, 0)));
        }
    }
}
