//! The properties of an import, whatever the format of its definition.

use hostd_api::vm::VmCreate;
use statemachine::names;
use statemachine::state::RunStrategy;
use vmdef::Selection;
use vmtransfer::import::{self, ImportOptions};

/// Returns whether the definition is accepted. Its length chooses the options, so that every input is a plain file
/// that `quorate import --show` can read.
pub fn check(definition: &[u8]) -> bool {
    let flag = |bit: u32| (definition.len() >> bit) & 1 == 1;
    let conversion = vmdef::Options { force_virtio: flag(2), ..Default::default() };
    let options =
        ImportOptions { image_directory: Some("/vm".into()), upload: flag(0), conversion, ..Default::default() };
    let selection = Selection { vm: flag(3).then(|| "1".into()), configuration: None };
    let result = import::read(definition.to_vec(), "101", &selection, &options);
    let output_bytes = result.as_ref().map_or_else(String::len, |it| it.not_imported.iter().map(String::len).sum());
    assert!(output_bytes <= 8192 + 128 * definition.len(), "the messages have {output_bytes} bytes");
    let Ok(imported) = result else { return false };

    let vm = &imported.definition;
    assert!(names::normalize_vm(&vm.name).is_ok(), "{:?} is not a VM name", vm.name);
    assert_eq!(vm.run_strategy, RunStrategy::Manual, "an import never starts the VM");
    assert!(vm.spec.kernel.is_none() && vm.spec.initrd.is_none(), "a definition chooses no kernel of the host");
    assert!(vm.spec.cdroms.iter().flatten().all(String::is_empty), "a definition chooses no medium");
    let disks = vm.spec.disks.as_deref().unwrap_or_default();
    assert_eq!(disks.len(), imported.images.len(), "each disk has a source");
    assert!(disks.iter().all(|disk| disk.backing.is_empty()), "a copy has no backing chain");
    // An upload replaces the paths of the disks later.
    let disk_paths = disks.iter().map(|disk| &disk.path).filter(|_| !options.upload);
    for path in disk_paths.chain(&vm.spec.uefi_variables).chain(&imported.copy_targets) {
        assert!(path.strip_prefix("/vm/").is_some_and(|name| !name.contains('/')), "{path:?} is outside --images");
    }
    imported.copy_commands.iter().for_each(|command| assert_quoted(command));

    let json = serde_json::to_string(vm).expect("a request can be encoded");
    let decoded: VmCreate = serde_json::from_str(&json).expect("the API can decode the request");
    assert_eq!(serde_json::to_string(&decoded).ok(), Some(json));
    true
}

/// Users paste the commands into a root shell. None needs these characters, so they come from the definition.
fn assert_quoted(command: &str) {
    let unescaped = command.replace(r"'\''", "");
    assert!(unescaped.split('\'').step_by(2).all(|unquoted| !unquoted.contains([';', '`', '\n', '<'])), "{command}");
}
