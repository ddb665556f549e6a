//! fw_cfg, the device through which firmware reads the machine configuration (QEMU's `docs/specs/fw_cfg.rst`). The
//! guest selects a key and reads its content byte by byte or by DMA.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vm_memory::{Bytes, GuestAddress, GuestMemoryError};

use crate::bus::{PioDevice, read_registers};
use crate::memory::GuestMemory;

pub const PORTS: u64 = 12;
const SELECTOR: u16 = 0;
const DATA: u16 = 1;
const DMA_HIGH: u16 = 4;
const DMA_LOW: u16 = 8;
/// The value of the DMA address register when read.
const SIGNATURE: &[u8; 8] = b"QEMU CFG";

/// Keys of the file directory and of the first file.
const DIRECTORY: u16 = 0x19;
const FIRST_FILE: u16 = 0x20;
const NAME_BYTES: usize = 56;

const DMA_ERROR: u32 = 1;
const DMA_READ: u32 = 1 << 1;
const DMA_SKIP: u32 = 1 << 2;
const DMA_SELECT: u32 = 1 << 3;
const DMA_WRITE: u32 = 1 << 4;
/// Far larger than any content. The limit exists because the vCPU waits for the copy.
const MAX_DMA_BYTES: u32 = 16 << 20;

/// Content that is generated on selection. It is padded or truncated to its initial length.
pub type Content = Box<dyn Fn() -> Vec<u8> + Send>;

/// Saved state of [`FwCfg`]. The contents are rebuilt from the machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedFwCfg {
    key: u16,
    offset: u64,
    dma_high: u32,
}

/// Receives the complete contents of a file that the guest has written.
pub type WriteCallback = Box<dyn Fn(&[u8]) + Send>;

pub struct FwCfg {
    memory: GuestMemory,
    contents: BTreeMap<u16, Content>,
    /// Names and lengths, in the order of their keys.
    files: Vec<(String, usize)>,
    write_callbacks: BTreeMap<u16, WriteCallback>,
    state: SavedFwCfg,
    selected: Vec<u8>,
}

impl FwCfg {
    /// Numbered contents, and files by their names.
    pub fn new(memory: GuestMemory, numbered_items: Vec<(u16, Vec<u8>)>, files: Vec<(&'static str, Content)>) -> Self {
        let mut contents: BTreeMap<u16, Content> = BTreeMap::new();
        for (key, bytes) in numbered_items {
            contents.insert(key, Box::new(move || bytes.clone()));
        }
        let mut device = Self {
            memory,
            contents,
            files: Vec::new(),
            write_callbacks: BTreeMap::new(),
            state: SavedFwCfg::default(),
            selected: Vec::new(),
        };
        files.into_iter().for_each(|(name, content)| device.add_file(name, content));
        device
    }

    /// Appends a file.
    pub fn add_file(&mut self, name: &'static str, content: Content) {
        self.append(name.to_owned(), content);
    }

    fn append(&mut self, name: String, content: Content) {
        let len = content().len();
        let padded_content = move || {
            let mut bytes = content();
            bytes.resize(len, 0);
            bytes
        };
        self.files.push((name, len));
        let mut directory = (self.files.len() as u32).to_be_bytes().to_vec();
        let mut new_key = FIRST_FILE;
        for (key, (name, len)) in (FIRST_FILE..).zip(&self.files) {
            directory.extend((*len as u32).to_be_bytes());
            directory.extend(key.to_be_bytes());
            directory.extend([0; 2]);
            directory.extend(name.bytes().chain(std::iter::repeat(0)).take(NAME_BYTES));
            new_key = key;
        }
        self.contents.insert(new_key, Box::new(padded_content));
        self.contents.insert(DIRECTORY, Box::new(move || directory.clone()));
    }

    /// Adds a numbered item whose content can change.
    pub(super) fn add_item(&mut self, key: u16, content: Content) {
        self.contents.insert(key, content);
    }

    /// Makes an existing file writable by the guest.
    pub fn make_writable(&mut self, name: &str, receiver: WriteCallback) {
        let keys = (FIRST_FILE..).zip(&self.files);
        if let Some((key, _)) = keys.into_iter().find(|(_, (file_name, _))| file_name == name) {
            self.write_callbacks.insert(key, receiver);
        }
    }

    /// The names of the files in the order of their keys, with the contents of the option ROMs.
    pub(super) fn save_files(&self) -> Vec<(String, Option<Vec<u8>>)> {
        let rom = |key: u16, name: &str| self.contents.get(&key).filter(|_| name.ends_with(".rom")).map(|read| read());
        (FIRST_FILE..).zip(&self.files).map(|(key, (name, _))| (name.clone(), rom(key, name))).collect()
    }

    /// Gives each file the key that it had on the source. A generated file that this machine lacks becomes empty.
    pub(super) fn restore_files(&mut self, saved: Vec<(String, Option<Vec<u8>>)>) {
        let mut local_files = BTreeMap::new();
        for (key, (name, _)) in (FIRST_FILE..).zip(std::mem::take(&mut self.files)) {
            local_files.insert(name, (self.contents.remove(&key), self.write_callbacks.remove(&key)));
        }
        self.contents.remove(&DIRECTORY);
        for (key, (name, rom)) in (FIRST_FILE..).zip(saved) {
            let (generated, receiver) = local_files.remove(&name).unwrap_or_default();
            self.write_callbacks.extend(receiver.map(|receiver| (key, receiver)));
            let content: Content = match (rom, generated) {
                (None, Some(generated)) => generated,
                (rom, _) => Box::new(move || rom.clone().unwrap_or_default()),
            };
            self.append(name, content);
        }
    }

    pub fn save(&self) -> SavedFwCfg {
        self.state
    }

    pub fn restore(&mut self, saved: SavedFwCfg) {
        self.select(saved.key);
        self.state = saved;
    }

    /// An unknown key selects empty content.
    fn select(&mut self, key: u16) {
        self.selected = self.contents.get(&key).map(|content| content()).unwrap_or_default();
        self.state = SavedFwCfg { key, offset: 0, ..self.state };
    }

    /// Reads from the selected content; bytes past the end are zero.
    fn read_selected(&mut self, data: &mut [u8]) {
        read_registers(&self.selected, self.state.offset, data);
        self.skip(data.len() as u64);
    }

    fn skip(&mut self, bytes: u64) {
        self.state.offset = self.state.offset.saturating_add(bytes);
    }

    /// Executes the DMA request at this address and writes its status back.
    fn transfer(&mut self, request_address: u64) {
        let status = match self.execute_dma(request_address) {
            Ok(true) => 0u32,
            Ok(false) | Err(_) => DMA_ERROR,
        };
        if let Err(error) = self.memory.write_obj(status.to_be(), GuestAddress(request_address)) {
            tracing::debug!(%error, "fw_cfg DMA request is outside guest memory");
        }
    }

    fn execute_dma(&mut self, offset: u64) -> Result<bool, GuestMemoryError> {
        let mut request = [0; 16];
        self.memory.read_slice(&mut request, GuestAddress(offset))?;
        let field = |offset: usize| {
            u32::from_be_bytes([request[offset], request[offset + 1], request[offset + 2], request[offset + 3]])
        };
        let (control, len) = (field(0), field(4));
        let buffer_address = u64::from(field(8)) << 32 | u64::from(field(12));
        if control & DMA_SELECT != 0 {
            self.select((control >> 16) as u16);
        }
        if len > MAX_DMA_BYTES {
            return Ok(false);
        }
        if control & DMA_WRITE != 0 {
            return self.execute_dma_write(buffer_address, len as usize);
        }
        if control & DMA_READ != 0 {
            let mut data = vec![0; len as usize];
            self.read_selected(&mut data);
            self.memory.write_slice(&data, GuestAddress(buffer_address))?;
        } else if control & DMA_SKIP != 0 {
            self.skip(len.into());
        }
        Ok(true)
    }

    /// Only whole-file writes are supported.
    fn execute_dma_write(&mut self, source_address: u64, len: usize) -> Result<bool, GuestMemoryError> {
        let receiver = self.write_callbacks.get(&self.state.key);
        let Some(receiver) = receiver.filter(|_| self.state.offset == 0 && len == self.selected.len()) else {
            return Ok(false);
        };
        let mut data = vec![0; len];
        self.memory.read_slice(&mut data, GuestAddress(source_address))?;
        receiver(&data);
        self.skip(len as u64);
        Ok(true)
    }
}

impl PioDevice for FwCfg {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        match port_offset {
            DATA => self.read_selected(data),
            DMA_HIGH.. => read_registers(SIGNATURE, (port_offset - DMA_HIGH).into(), data),
            _ => data.fill(0),
        }
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        match (port_offset, data) {
            (SELECTOR, [low, high]) => self.select(u16::from_le_bytes([*low, *high])),
            (DMA_HIGH, [a, b, c, d]) => self.state.dma_high = u32::from_be_bytes([*a, *b, *c, *d]),
            (DMA_LOW, [a, b, c, d]) => {
                let low = u32::from_be_bytes([*a, *b, *c, *d]);
                let high = std::mem::take(&mut self.state.dma_high);
                self.transfer(u64::from(high) << 32 | u64::from(low));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::machine::layout::Layout;

    fn device() -> (FwCfg, GuestMemory) {
        let memory = crate::memory::allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
        let file: Content = Box::new(|| b"boot".to_vec());
        (FwCfg::new(memory.clone(), vec![(0, b"QEMU".to_vec())], vec![("order", file)]), memory)
    }

    fn dma(device: &mut FwCfg, memory: &GuestMemory, control: u32, len: u32) -> u32 {
        let request = [control.to_be_bytes(), len.to_be_bytes(), [0; 4], 0x2000u32.to_be_bytes()].concat();
        memory.write_slice(&request, GuestAddress(0x1000)).unwrap();
        device.write(DMA_LOW, &0x1000u32.to_be_bytes());
        u32::from_be(memory.read_obj(GuestAddress(0x1000)).unwrap())
    }

    #[test]
    fn file_is_listed_and_readable_by_port_and_dma() {
        let (mut device, memory) = device();
        device.write(SELECTOR, &DIRECTORY.to_le_bytes());
        let mut directory = [0; 68];
        directory.iter_mut().for_each(|byte| device.read(DATA, std::slice::from_mut(byte)));
        assert_eq!(directory[..10], [0, 0, 0, 1, 0, 0, 0, 4, 0, 0x20]);
        assert_eq!(&directory[12..18], b"order\0");

        let select = u32::from(FIRST_FILE) << 16 | DMA_SELECT;
        assert_eq!(dma(&mut device, &memory, select | DMA_SKIP, 1), 0);
        assert_eq!(dma(&mut device, &memory, DMA_READ, 5), 0);
        let mut read = [0xff; 6];
        memory.read_slice(&mut read, GuestAddress(0x2000)).unwrap();
        assert_eq!(&read[..5], b"oot\0\0");

        let saved = serde_json::from_str(&serde_json::to_string(&device.save()).unwrap()).unwrap();
        device.write(SELECTOR, &[0, 0]);
        device.restore(saved);
        assert_eq!((device.selected.as_slice(), device.state.offset), (&b"boot"[..], 6));
    }

    #[test]
    fn a_file_that_the_guest_may_write_is_written_as_a_whole() {
        let (mut device, memory) = device();
        let (sender, received) = std::sync::mpsc::channel();
        device.add_file("answer", Box::new(|| vec![0; 4]));
        device.make_writable("answer", Box::new(move |data| sender.send(data.to_vec()).unwrap()));
        memory.write_slice(b"four", GuestAddress(0x2000)).unwrap();
        for (key, len, status) in [(FIRST_FILE, 4, DMA_ERROR), (FIRST_FILE + 1, 3, DMA_ERROR), (FIRST_FILE + 1, 4, 0)] {
            let select = u32::from(key) << 16 | DMA_SELECT;
            assert_eq!(dma(&mut device, &memory, select | DMA_WRITE, len), status);
        }
        assert_eq!(dma(&mut device, &memory, DMA_WRITE, 4), DMA_ERROR, "the offset is at the end of the file");
        assert_eq!(received.try_iter().collect::<Vec<_>>(), [b"four"]);

        device.restore_files(vec![("answer".to_owned(), None)]);
        assert_eq!(dma(&mut device, &memory, u32::from(FIRST_FILE) << 16 | DMA_SELECT | DMA_WRITE, 4), 0);
        assert_eq!(received.try_iter().count(), 1, "the file is writable at the key that it had on the source");
    }

    #[test]
    fn invalid_dma_request_reports_an_error() {
        let (mut device, memory) = device();
        assert_eq!(dma(&mut device, &memory, DMA_WRITE, 1), DMA_ERROR);
        assert_eq!(dma(&mut device, &memory, DMA_READ, MAX_DMA_BYTES + 1), DMA_ERROR);
        assert_eq!(
            dma(&mut device, &memory, DMA_READ, MAX_DMA_BYTES),
            DMA_ERROR,
            "the buffer extends beyond guest memory"
        );
        device.write(DMA_LOW, &u32::MAX.to_be_bytes());
    }

    proptest! {
        /// Writes of any width to any port never cause a panic.
        #[test]
        fn hostile_accesses_do_not_panic(writes in prop::collection::vec((0u16..12, prop::collection::vec(any::<u8>(), 1..5)), 0..50)) {
            let (mut device, _) = device();
            for (port, mut data) in writes {
                device.write(port, &data);
                device.read(port, &mut data);
            }
        }
    }
}
