//! Tests of the graphical console with well-behaved viewers, whose decoded image must match the guest's, and with
//! misbehaving ones.

use std::io::Read;
use std::os::unix::net::UnixStream;

use proptest::prelude::*;

use super::ConnectionOrigin;
use super::hub::{MAX_VIEWERS, SCAN_INTERVAL};
use super::input::{Buttons, Key, Leds, PointerEvent, Scancode};
use super::protocol::encoding::*;
use super::serve::serve_viewer;
use super::session::Session;
use super::testing::{Guest, Layout, RGB, TestViewer};
use crate::devices::vga::legacy_mode_tests::{Bios, TEXT};
use crate::pci::PciFunction;
use crate::sandbox::ThreadRole;
use crate::virtio::testing::TEST_TIMEOUT;

/// Memory of a flate2 compressor, rounded up: the 32 KiB window, its hash tables, and a pending block.
const COMPRESSOR_BYTES: usize = 384 << 10;

/// Deterministic, incompressible colors.
fn noise(len: usize) -> Vec<u32> {
    let next = |state: &u32| Some(state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223));
    std::iter::successors(Some(1u32), next).map(|state| state >> 8).take(len).collect()
}

#[test]
fn viewer_gets_updates_only_for_changes() {
    let guest = Guest::new(300, 200);
    for encodings in [&[ZRLE, RAW][..], &[RAW], &[], &[ZRLE, LAST_RECT]] {
        let mut viewer = guest.connect(encodings);
        assert_eq!(viewer.update(false), 20);
        assert_eq!(viewer.pixels, guest.pixels());
        viewer.request(true);
        assert_eq!(viewer.stream.read(&mut [0; 9]).unwrap(), 0, "no update");
        // Written, but not changed.
        guest.draw(0, 0, &guest.pixels()[..300]);
        assert_eq!(viewer.stream.read(&mut [0; 9]).unwrap(), 0, "no update");
        let color = guest.pixels()[150] + 0x40;
        guest.draw(150, 0, &[color]);
        assert_eq!(viewer.receive(), 1, "one tile");
        assert_eq!(viewer.pixels, guest.pixels());
        assert_eq!(viewer.update(false), 20, "a full update resends everything");
    }
}

#[test]
fn a_text_that_stays_costs_its_viewers_nothing() {
    let guest = Guest::new(64, 64);
    guest.vga.bar_write(2, 0x508, &[0, 0]);
    let bios = Bios(guest.vga.clone());
    bios.set_text_mode();
    let mut viewer = guest.connect(&[RAW]);
    assert_eq!((viewer.size, viewer.update(false)), ((720, 400), 84));
    viewer.request(true);
    bios.store(TEXT, b" \x07");
    assert_eq!(viewer.stream.read(&mut [0; 9]).unwrap(), 0, "no update");
    bios.store(TEXT, b"Q");
    assert_eq!(viewer.receive(), 1, "one tile");
    assert_eq!(viewer.pixels[..10], [[0xff_ffff; 8].as_slice(), &[0; 2]].concat());
}

#[test]
fn viewers_get_their_requested_pixel_format() {
    let guest = Guest::new(130, 70);
    guest.draw(0, 0, &noise(130 * 70));
    let layouts: [Layout; 6] = [
        RGB,
        (32, true, [(255, 16), (255, 8), (255, 0)]),
        (32, false, [(255, 8), (255, 16), (255, 24)]),
        (16, false, [(31, 11), (63, 5), (31, 0)]),
        (16, true, [(15, 8), (15, 4), (15, 0)]),
        (8, false, [(7, 0), (7, 3), (3, 6)]),
    ];
    for (layout, encoding) in layouts.into_iter().flat_map(|layout| [(layout, RAW), (layout, ZRLE)]) {
        let mut viewer = guest.connect(&[encoding]);
        viewer.set_layout(layout);
        viewer.update(false);
        let expected = guest.pixels().into_iter().map(|rgb| {
            let parts = [rgb >> 16, rgb >> 8 & 255, rgb & 255];
            let scaled = parts.into_iter().zip(layout.2).map(|(part, (max, shift))| {
                let nearest = f64::from(part) * f64::from(max) / 255.0;
                (nearest.round() as u32) << shift
            });
            scaled.sum::<u32>()
        });
        assert!(viewer.pixels.iter().copied().eq(expected), "{layout:?}, encoding {encoding}");
    }
}

#[test]
fn the_guest_decides_how_large_its_screen_is() {
    let guest = Guest::new(640, 480);
    for encodings in [&[ZRLE, EXTENDED_DESKTOP_SIZE, DESKTOP_SIZE][..], &[ZRLE, DESKTOP_SIZE]] {
        guest.set_mode(640, 480);
        let mut viewer = guest.connect(encodings);
        viewer.update(false);
        guest.set_mode(800, 600);
        guest.draw(700, 500, &noise(99));
        assert_eq!(viewer.update(true), 0, "first the size");
        assert_eq!(viewer.size, (800, 600));
        viewer.update(true);
        assert_eq!(viewer.pixels, guest.pixels());
    }
    let mut viewer = guest.connect(&[EXTENDED_DESKTOP_SIZE]);
    viewer.update(false);
    // One screen of 320x200.
    viewer.send(&[251, 0, 1, 64, 0, 200, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 64, 0, 200, 0, 0, 0, 0]);
    viewer.update(true);
    assert_eq!((viewer.sizes, viewer.size), (vec![(0, 0), (1, 1)], (800, 600)), "the resize is denied");

    // A viewer that cannot resize sees a cropped or black-padded image.
    let mut viewer = guest.connect(&[ZRLE]);
    viewer.update(false);
    guest.set_mode(320, 200);
    guest.draw(0, 0, &[0xff_ffff; 320]);
    viewer.update(true);
    assert_eq!((viewer.size, viewer.pixels[319], viewer.pixels[320]), ((800, 600), 0xff_ffff, 0));
}

#[test]
fn a_page_flip_is_seen_though_nothing_is_written() {
    let guest = Guest::new(256, 128);
    let mut viewer = guest.connect(&[ZRLE]);
    viewer.update(false);
    guest.draw(0, 128, &noise(256));
    viewer.request(true);
    assert_eq!(viewer.stream.read(&mut [0; 9]).unwrap(), 0, "it is not shown yet");
    guest.vga.bar_write(2, 0x500 + 2 * 9, &128u16.to_le_bytes());
    assert_eq!(viewer.receive(), 4);
    assert_eq!(viewer.pixels, guest.pixels());
}

#[test]
fn viewer_continues_after_migration() {
    for encodings in [&[ZRLE, DESKTOP_SIZE][..], &[ZRLE], &[EXTENDED_DESKTOP_SIZE]] {
        let (here, there) = (Guest::new(200, 100), Guest::new(200, 100));
        for guest in [&here, &there] {
            guest.draw(0, 5, &noise(200));
        }
        let mut viewer = here.connect(encodings);
        viewer.update(false);
        here.screen.end();
        viewer.request(true);
        assert_eq!(viewer.stream.read(&mut [0; 9]).unwrap(), 0, "the destination sends the next update");

        viewer.stream = there.direct(ConnectionOrigin::Migrated);
        viewer.set_encodings(encodings);
        while viewer.update(false) == 0 {}
        assert_eq!(viewer.pixels, there.pixels());
    }
}

#[test]
fn keys_and_leds_are_forwarded() {
    let guest = Guest::new(64, 64);
    let mut viewer = guest.connect(&[QEMU_KEY_EVENT, QEMU_LED_STATE]);
    viewer.update(false);
    assert_eq!((viewer.supports_scancodes, viewer.leds), (true, Some(0)));
    *guest.fake_machine.leds.lock().unwrap() = Leds { caps: true, scroll: true, num: false };
    assert_eq!(viewer.update(true), 0);
    assert_eq!(viewer.leds, Some(0b101));

    viewer.send(&[255, 0, 0, 1, 0, 0, 0xff, 0xe4, 0, 0, 0, 0x9d]);
    viewer.send(&[4, 1, 0, 0, 0, 0, 0, b'a', 4, 0, 0, 0, 0, 0, 0, b'a']);
    viewer.send(&[5, 4, 0, 10, 0, 20]);
    let (control, a) = (Key::Scancode(Scancode(0x9d)), Key::Keysym('a'.into()));
    drop(viewer);
    assert_eq!(*guest.fake_machine.keys.lock().unwrap(), [(control, true), (a, true), (a, false), (control, false)]);
    let event = PointerEvent { x: 10, y: 20, width: 64, height: 64, buttons: Buttons(Buttons::RIGHT) };
    let released = PointerEvent { buttons: Buttons::default(), ..event };
    assert_eq!(*guest.fake_machine.pointer.lock().unwrap(), [event, released]);
}

#[test]
fn dirty_tracking_is_on_only_with_viewers() {
    let guest = Guest::new(64, 64);
    let viewers: Vec<_> = (0..MAX_VIEWERS).map(|_| guest.screen.attach(ConnectionOrigin::New).unwrap()).collect();
    assert!(guest.screen.attach(ConnectionOrigin::New).is_err());
    assert_eq!(*guest.fake_machine.watched.lock().unwrap(), [true]);
    guest.screen.set_display(None);
    guest.screen.set_display(Some(guest.machine()));
    drop(viewers);
    assert_eq!(*guest.fake_machine.watched.lock().unwrap(), [true, false, true, false]);
}

#[test]
fn viewers_stay_while_the_guest_starts_again() {
    let guest = Guest::new(64, 64);
    guest.draw(0, 0, &noise(64));
    let mut viewer = guest.connect(&[ZRLE, DESKTOP_SIZE]);
    viewer.update(false);
    guest.screen.set_display(None);
    viewer.update(true);
    viewer.update(true);
    assert_eq!((viewer.size, viewer.pixels.iter().max()), ((720, 400), Some(&0)));
    let next = Guest::new(64, 64);
    next.draw(0, 0, &noise(32));
    guest.screen.set_display(Some(next.machine()));
    viewer.update(true);
    viewer.update(true);
    assert_eq!(viewer.pixels, next.pixels());
}

#[test]
fn stalled_viewer_blocks_no_other_and_uses_little_memory() {
    let guest = Guest::new(1280, 800);
    guest.draw(0, 0, &noise(1280 * 800));
    for (encoding, colors) in [(ZRLE, 1..4), (RAW, 4..7)] {
        let (mut slow, mut quick) = (guest.connect(&[encoding]), guest.connect(&[encoding]));
        slow.request(false);
        for color in colors {
            slow.request(true);
            slow.stream.advance();
            let waiting = slow.stream.viewer.output().len();
            assert!((60 << 10..100 << 10).contains(&waiting), "{waiting}");
            guest.draw(0, 0, &vec![color; 1280 * 30]);
            quick.update(true);
            assert_eq!(quick.pixels, guest.pixels());
        }
        let bytes = [&slow, &quick].map(|viewer| viewer.stream.viewer.session().buffer_bytes());
        assert!(bytes[0].max(bytes[1]) + COMPRESSOR_BYTES < 1 << 20, "{bytes:?}");
        // A late reader gets the current pixels.
        slow.receive();
        slow.receive();
        assert_eq!(slow.pixels, guest.pixels());
    }
}

#[test]
fn encoding_time_delays_the_next_scan() {
    let guest = Guest::new(64, 64);
    let mut viewer = guest.connect(&[ZRLE]);
    viewer.update(false);
    viewer.stream.viewer.record_encoding_time(SCAN_INTERVAL);
    viewer.request(true);
    guest.draw(0, 0, &[1]);
    let scans = (0..).find(|_| viewer.stream.read(&mut [0; 1]).unwrap() > 0);
    assert_eq!(scans, Some(2));
}

#[test]
fn a_socket_carries_it_all() {
    let guest = Guest::new(400, 300);
    guest.draw(0, 0, &noise(400 * 300));
    let (ours, theirs) = UnixStream::pair().unwrap();
    ours.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let viewer = guest.screen.attach(ConnectionOrigin::New).unwrap();
    let thread = ThreadRole::Stream.spawn("", move || serve_viewer(viewer, theirs, &[])).unwrap();
    let mut viewer = TestViewer::connect(ours, &[ZRLE]);
    viewer.update(false);
    assert_eq!(viewer.pixels, guest.pixels());
    viewer.request(true);
    guest.draw(5, 5, &[1, 2, 3]);
    viewer.receive();
    assert_eq!(viewer.pixels, guest.pixels());
    viewer.send(&[77]);
    let error = thread.join().unwrap().unwrap_err();
    assert_eq!(std::error::Error::source(&error).unwrap().to_string(), "unsupported message type 77");
}

#[test]
fn old_protocol_versions_get_their_handshake() {
    for (version, response) in [(b"RFB 003.003\n", vec![0, 0, 0, 1]), (b"RFB 003.007\n", vec![1, 1])] {
        let mut session = Session::new(ConnectionOrigin::New);
        session.consume_output(12);
        assert_eq!(session.receive(&mut &version[..]), Ok(None));
        assert_eq!(session.output(), response);
    }
    assert!(Session::new(ConnectionOrigin::New).receive(&mut &b"GET / HTTP/1.1\r\n"[..]).is_err());
}

/// Generates valid messages with arbitrary field values.
fn messages() -> impl Strategy<Value = Vec<u8>> {
    let request = (any::<bool>(), any::<[u8; 8]>())
        .prop_map(|(incremental, region)| [&[3, u8::from(incremental)], &region[..]].concat());
    let encodings = prop::collection::vec(prop::sample::select(vec![0, 16, -223, -224, -258, -261, -308, 7]), 0..9)
        .prop_map(|encodings: Vec<i32>| {
            let list = encodings.iter().flat_map(|encoding| encoding.to_be_bytes());
            [2, 0, 0, encodings.len() as u8].into_iter().chain(list).collect()
        });
    let cut_text = (0u8..40).prop_map(|len| [&[6, 0, 0, 0, 0, 0, 0, len][..], &vec![b'x'; len.into()]].concat());
    prop_oneof![
        4 => request,
        2 => encodings,
        1 => cut_text,
        1 => any::<[u8; 5]>().prop_map(|remaining| [&[5][..], &remaining].concat()),
        1 => any::<[u8; 7]>().prop_map(|remaining| [&[4][..], &remaining].concat()),
        1 => Just(vec![251, 0, 1, 64, 0, 200, 0, 0]),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// After each update, the viewer's image matches whatever the guest drew.
    #[test]
    fn no_change_is_missed(
        encodings in prop::sample::subsequence(vec![ZRLE, RAW, LAST_RECT], 0..=3),
        rounds in prop::collection::vec(
            prop::collection::vec((0usize..200, 0usize..150, 1usize..2000, 0u32..40), 0..6), 1..8),
    ) {
        let guest = Guest::new(200, 150);
        let mut viewer = guest.connect(&encodings);
        viewer.update(false);
        for drawings in rounds {
            for (x, y, len, colors) in drawings {
                let len = len.min(200 * 150 - y * 200 - x);
                let pixels = noise(len).into_iter().map(|color| if colors == 0 { color } else { color % colors });
                guest.draw(x, y, &pixels.collect::<Vec<u32>>());
            }
            let is_new = viewer.pixels != guest.pixels();
            viewer.request(true);
            if is_new {
                viewer.receive();
            }
            prop_assert!(viewer.pixels == guest.pixels());
            prop_assert_eq!(viewer.stream.read(&mut [0; 1]).unwrap(), 0);
        }
    }

    /// Parsing does not depend on how the stream is split, and buffering stays small for any input.
    #[test]
    fn messages_may_come_in_pieces(
        messages in prop::collection::vec(messages(), 0..40),
        garbage in prop::collection::vec(any::<u8>(), 0..50),
        pieces in prop::collection::vec(1usize..30, 1..50),
    ) {
        let guest = Guest::new(100, 100);
        let stream = [messages.concat(), garbage].concat();
        let (mut whole, mut parts) = (guest.connect(&[ZRLE]), guest.connect(&[ZRLE]));
        let of_whole = whole.stream.viewer.receive(&stream);
        let keys = std::mem::take(&mut *guest.fake_machine.keys.lock().unwrap());
        let mut remaining = &stream[..];
        let mut of_parts = Ok(());
        for len in pieces.iter().cycle() {
            let (piece, later) = remaining.split_at(*len.min(&remaining.len()));
            of_parts = parts.stream.viewer.receive(piece);
            remaining = later;
            if remaining.is_empty() || of_parts.is_err() {
                break;
            }
        }
        prop_assert_eq!(of_whole, of_parts);
        prop_assert_eq!(&keys, &*guest.fake_machine.keys.lock().unwrap());
        let mut sent = Vec::new();
        whole.stream.read_to_end(&mut sent).unwrap();
        prop_assert!(parts.stream.viewer.session().buffer_bytes() < 300 << 10);
    }
}
