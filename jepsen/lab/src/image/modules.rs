//! Resolves the kernel modules of an image and their load order. The distribution's package has no modules.dep (depmod
//! runs at installation), so the order comes from `depends` and `softdep` in each module's `.modinfo` section.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

const E_SHOFF: usize = 0x28;
const E_SHENTSIZE: usize = 0x3a;
const E_SHNUM: usize = 0x3c;
const E_SHSTRNDX: usize = 0x3e;
const SH_OFFSET: usize = 0x18;
const SH_SIZE: usize = 0x20;

/// The fields of a module's `.modinfo` section.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct ModuleInfo {
    pub depends: Vec<String>,
    /// Names or aliases that should load first (`softdep=pre:`).
    pub soft_depends: Vec<String>,
    pub aliases: Vec<String>,
}

/// A module that goes into an image: its file name there and its bytes, uncompressed.
#[derive(Debug)]
pub(crate) struct Module {
    pub name: String,
    pub bytes: Vec<u8>,
}

/// The modules below one kernel's `/lib/modules/VERSION`.
pub(crate) struct ModuleTree {
    files: BTreeMap<String, PathBuf>,
    builtin: BTreeSet<String>,
}

/// Module names treat `-` and `_` alike; the kernel itself uses `_`.
fn normalize_name(name: &str) -> String {
    name.replace('-', "_")
}

fn module_name(path: &str) -> Option<String> {
    let file = path.rsplit('/').next()?;
    let name = file.strip_suffix(".ko").or_else(|| file.strip_suffix(".ko.xz"))?;
    Some(normalize_name(name))
}

impl ModuleTree {
    pub(crate) fn open(root: &Path) -> Result<Self> {
        let builtin = std::fs::read_to_string(root.join("modules.builtin"))
            .with_context(|| format!("{} is not a kernel module tree", root.display()))?;
        let builtin = builtin.lines().filter_map(module_name).collect();
        let mut files = BTreeMap::new();
        let mut directories = vec![root.join("kernel")];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(&directory).with_context(|| format!("list {}", directory.display()))? {
                let path = entry?.path();
                if path.is_dir() {
                    directories.push(path);
                } else if let Some(name) = path.to_str().and_then(module_name) {
                    files.insert(name, path);
                }
            }
        }
        Ok(Self { files, builtin })
    }

    /// The named modules and their dependencies, in load order. Built-in modules need no file. A module that the kernel
    /// lacks is an error, because the image would not work.
    pub(crate) fn with_dependencies(&self, requested: &[&str]) -> Result<Vec<Module>> {
        for name in requested.iter().map(|name| normalize_name(name)) {
            if !self.files.contains_key(&name) && !self.builtin.contains(&name) {
                bail!("this kernel has no module {name}");
            }
        }
        let mut bytes = BTreeMap::new();
        let mut infos = BTreeMap::new();
        let mut queue: Vec<String> = requested.iter().map(|name| normalize_name(name)).collect();
        while let Some(name) = queue.pop() {
            let Some(path) = self.files.get(&name) else { continue };
            if infos.contains_key(&name) {
                continue;
            }
            let content = read_module(path)?;
            let info = parse_modinfo(&content).with_context(|| format!("{} is not a kernel module", path.display()))?;
            queue.extend(info.depends.iter().cloned());
            queue.extend(info.soft_depends.iter().flat_map(|soft_dependency| self.providers(soft_dependency)));
            bytes.insert(name.clone(), without_signature(content));
            infos.insert(name, info);
        }
        let ordered_names = load_order(&infos, requested);
        Ok(ordered_names
            .into_iter()
            .filter_map(|name| bytes.remove(&name).map(|bytes| Module { name, bytes }))
            .collect())
    }

    /// Candidates for a soft dependency: the name itself or, for `crypto-X`, all modules whose name starts with X.
    /// `load_order` checks which of them have the alias.
    fn providers(&self, soft_dependency: &str) -> Vec<String> {
        let soft_dependency = normalize_name(soft_dependency);
        let stem = soft_dependency.strip_prefix("crypto_").unwrap_or(&soft_dependency);
        self.files.keys().filter(|name| **name == soft_dependency || name.starts_with(stem)).cloned().collect()
    }
}

fn read_module(path: &Path) -> Result<Vec<u8>> {
    if path.extension().is_some_and(|extension| extension == "xz") {
        let output = Command::new("xz").arg("-dc").arg(path).output().context("run xz")?;
        if !output.status.success() {
            bail!("xz cannot unpack {}", path.display());
        }
        return Ok(output.stdout);
    }
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

/// Strips a module's trailer: the signature, a twelve-byte descriptor that ends with its length, and a marker. An RSA
/// check costs an emulated CPU a tenth of a second per module, and the kernel also loads unsigned modules.
fn without_signature(mut module: Vec<u8>) -> Vec<u8> {
    const SIGNATURE_MARKER: &[u8] = b"~Module signature appended~\n";
    const DESCRIPTOR_BYTES: usize = 12;
    let unsigned_length = module.strip_suffix(SIGNATURE_MARKER).and_then(|signed| {
        let (_, length) = signed.split_last_chunk::<4>()?;
        let signature = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        signed.len().checked_sub(DESCRIPTOR_BYTES)?.checked_sub(signature)
    });
    if let Some(length) = unsigned_length {
        module.truncate(length);
    }
    module
}

/// Sorts the modules depth-first, each after its dependencies.
pub(crate) fn load_order(infos: &BTreeMap<String, ModuleInfo>, requested: &[&str]) -> Vec<String> {
    let mut by_alias: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for (name, info) in infos {
        by_alias.entry(name.clone()).or_default().push(name);
        for alias in &info.aliases {
            by_alias.entry(normalize_name(alias)).or_default().push(name);
        }
    }
    fn visit<'a>(
        name: &'a str,
        infos: &'a BTreeMap<String, ModuleInfo>,
        by_alias: &BTreeMap<String, Vec<&'a String>>,
        visited: &mut BTreeSet<&'a str>,
        order: &mut Vec<String>,
    ) {
        let Some((name, info)) = infos.get_key_value(name) else { return };
        if !visited.insert(name) {
            return;
        }
        let soft_dependencies =
            info.soft_depends.iter().filter_map(|want| by_alias.get(&normalize_name(want))).flatten().copied();
        for dependency in info.depends.iter().chain(soft_dependencies) {
            visit(dependency, infos, by_alias, visited, order);
        }
        order.push(name.clone());
    }
    let (mut visited, mut order) = (BTreeSet::new(), Vec::new());
    for name in requested.iter().map(|name| normalize_name(name)) {
        if let Some((name, _)) = infos.get_key_value(&name) {
            visit(name, infos, &by_alias, &mut visited, &mut order);
        }
    }
    order
}

/// Reads `.modinfo` of a 64-bit little-endian ELF object. `None` when the bytes are not one.
pub(crate) fn parse_modinfo(object: &[u8]) -> Option<ModuleInfo> {
    let u16_at = |at: usize| Some(u16::from_le_bytes(object.get(at..at + 2)?.try_into().ok()?));
    let u32_at = |at: usize| Some(u32::from_le_bytes(object.get(at..at.checked_add(4)?)?.try_into().ok()?));
    let u64_at = |at: usize| {
        let bytes = object.get(at..at.checked_add(8)?)?;
        usize::try_from(u64::from_le_bytes(bytes.try_into().ok()?)).ok()
    };
    if object.get(..5)? != b"\x7fELF\x02" {
        return None;
    }
    let (headers, size, count) = (u64_at(E_SHOFF)?, usize::from(u16_at(E_SHENTSIZE)?), usize::from(u16_at(E_SHNUM)?));
    let header = |n: usize| headers.checked_add(n.checked_mul(size)?);
    let section = |n: usize| {
        let at = header(n)?;
        let (offset, length) = (u64_at(at.checked_add(SH_OFFSET)?)?, u64_at(at.checked_add(SH_SIZE)?)?);
        object.get(offset..offset.checked_add(length)?)
    };
    let names = section(usize::from(u16_at(E_SHSTRNDX)?))?;
    let modinfo = (0..count).find_map(|n| {
        let name = names.get(usize::try_from(u32_at(header(n)?)?).ok()?..)?;
        if name.starts_with(b".modinfo\0") { section(n) } else { None }
    })?;
    let mut info = ModuleInfo::default();
    for field in modinfo.split(|byte| *byte == 0).filter_map(|field| std::str::from_utf8(field).ok()) {
        match field.split_once('=') {
            Some(("depends", list)) => {
                info.depends.extend(list.split(',').filter(|name| !name.is_empty()).map(normalize_name));
            }
            Some(("softdep", rule)) => {
                let pre_dependencies = rule.strip_prefix("pre:").unwrap_or_default();
                let pre_dependencies = pre_dependencies.split("post:").next().unwrap_or_default();
                info.soft_depends.extend(pre_dependencies.split_whitespace().map(str::to_owned));
            }
            Some(("alias", alias)) => info.aliases.push(alias.to_owned()),
            _ => {}
        }
    }
    Some(info)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn module(depends: &[&str], wants: &[&str], aliases: &[&str]) -> ModuleInfo {
        let own = |list: &[&str]| list.iter().map(|word| (*word).to_owned()).collect();
        ModuleInfo { depends: own(depends), soft_depends: own(wants), aliases: own(aliases) }
    }

    #[test]
    fn modules_load_after_all_that_they_need() {
        let infos = BTreeMap::from([
            ("virtio_net".to_owned(), module(&["virtio", "net_failover"], &[], &[])),
            ("net_failover".to_owned(), module(&["failover"], &[], &[])),
            ("failover".to_owned(), module(&[], &[], &[])),
            ("virtio".to_owned(), module(&[], &[], &[])),
            ("ext4".to_owned(), module(&["jbd2"], &["crypto-crc32c"], &[])),
            ("jbd2".to_owned(), module(&[], &[], &[])),
            ("crc32c_generic".to_owned(), module(&[], &[], &["crypto-crc32c"])),
            ("crc32c_other".to_owned(), module(&[], &[], &["crypto-else"])),
        ]);
        let order = load_order(&infos, &["ext4", "virtio-net"]);
        assert_eq!(order, ["jbd2", "crc32c_generic", "ext4", "virtio", "failover", "net_failover", "virtio_net"]);
    }

    #[test]
    fn a_circle_of_modules_ends() {
        let infos =
            BTreeMap::from([("a".to_owned(), module(&["b"], &[], &[])), ("b".to_owned(), module(&["a"], &[], &[]))]);
        assert_eq!(load_order(&infos, &["a"]), ["b", "a"]);
    }

    /// A minimal object: ELF header, section names, .modinfo, two section headers.
    fn object(modinfo: &[u8]) -> Vec<u8> {
        let mut bytes = b"\x7fELF\x02\x01\x01".to_vec();
        bytes.resize(64, 0);
        let names = b"\0.modinfo\0";
        let (names_at, info_at) = (64, 64 + names.len());
        bytes.extend_from_slice(names);
        bytes.extend_from_slice(modinfo);
        let headers_at = bytes.len();
        for (name, offset, length) in [(0u32, names_at, names.len()), (1, info_at, modinfo.len())] {
            let mut header = [0u8; 64];
            header[..4].copy_from_slice(&name.to_le_bytes());
            header[0x18..0x20].copy_from_slice(&(offset as u64).to_le_bytes());
            header[0x20..0x28].copy_from_slice(&(length as u64).to_le_bytes());
            bytes.extend_from_slice(&header);
        }
        bytes[0x28..0x30].copy_from_slice(&(headers_at as u64).to_le_bytes());
        bytes[0x3a..0x3c].copy_from_slice(&64u16.to_le_bytes());
        bytes[0x3c..0x3e].copy_from_slice(&2u16.to_le_bytes());
        bytes
    }

    #[test]
    fn modinfo_names_dependencies() {
        let object = object(b"license=GPL\0alias=fs-ext4\0softdep=pre: crypto-crc32c post: x\0depends=jbd2,crc-16\0");
        let info = parse_modinfo(&object).expect("an object");
        assert_eq!(info, module(&["jbd2", "crc_16"], &["crypto-crc32c"], &["fs-ext4"]));
    }

    #[test]
    fn signatures_are_taken_off_and_other_ends_stay() {
        let mark = b"~Module signature appended~\n";
        let signed = [&b"module"[..], b"sig", &[0; 8], &3u32.to_be_bytes(), mark].concat();
        assert_eq!(without_signature(signed), b"module");
        assert_eq!(without_signature(b"module".to_vec()), b"module");
        let lying = [&b"module"[..], &[0; 8], &u32::MAX.to_be_bytes(), mark].concat();
        assert_eq!(without_signature(lying.clone()), lying);
    }

    #[test]
    fn corrupt_object_is_rejected_without_overread() {
        let whole = object(b"depends=a\0");
        for length in 0..whole.len() {
            let _ = parse_modinfo(&whole[..length]);
        }
        for at in 0..64 {
            let mut damaged = whole.clone();
            damaged[at] = 0xff;
            let _ = parse_modinfo(&damaged);
        }
        assert_eq!(parse_modinfo(b"not an object"), None);
    }
}
