//! The ledger and the daily controls: protection, notes, previews, full reads, salvage and key rotation.

use std::fs;

use serde_json::json;

use super::failures::site_with_data;
use super::{back_up, id_of, listed, restic};
use crate::site::{Host, TestDir, until};

/// Setting a schedule after its deletion makes it due at once. Returns the id of its backup.
pub(crate) fn run_schedule(host: &Host, repository: &str, keep: u32) -> String {
    let last = || host.json("backup status")["item"]["vms"][0]["last"]["id"].take();
    let before = last();
    let _ = host.try_to("backup schedule delete hourly");
    host.ok(&format!(
        "backup schedule set hourly --repository {repository} --all --interval 1h --zone UTC --keep {keep}"
    ));
    until("the schedule has made a backup", || last() != before);
    last().as_str().unwrap().to_owned()
}

/// For a command that fails while the leader's own maintenance runs.
pub(crate) fn between_maintenance(host: &Host, line: &str) -> Result<String, String> {
    let mut result = Err(String::new());
    until("no maintenance is in progress", || {
        result = host.try_to(line);
        !result.as_ref().is_err_and(|why| why.contains("maintenance is in progress"))
    });
    result
}

#[test]
fn retention_removes_what_its_preview_lists_but_no_protected_backup_and_the_ledger_names_who_removed_each() {
    let dir = TestDir::new();
    let (host, _) = site_with_data(&dir, 1);
    let ids = [(); 4].map(|()| run_schedule(&host, "vault", 9));
    host.ok(&format!("backup set {} --protected true --note audit-2027", &ids[0][..8]));
    host.rejects(&format!("backup delete {}", ids[0]), "--protected false");
    host.ok(&format!("backup delete {}", ids[2]));
    let preview = |options: &str| host.json(&format!("backup schedule preview hourly{options}"))["items"].take();
    assert_eq!(preview(""), json!([]));
    assert_eq!(preview(" --keep 1").as_array().unwrap().iter().map(id_of).collect::<Vec<_>>(), [&ids[1]]);
    assert_eq!(listed(&host).len(), 3);

    host.ok("backup schedule set hourly --all --interval 1h --zone UTC --keep 1");
    between_maintenance(&host, "repository prune vault").unwrap();
    let all = host.json("backup list --removed")["items"].take();
    let removed_by = |position: usize| all[position]["removed"]["by"].as_str().unwrap_or("");
    assert_eq!([0, 1, 3].map(removed_by), ["", "the retention of schedule hourly", ""]);
    assert!(removed_by(2).contains("root"), "{all}");
    assert_eq!((&all[0]["note"], &all[0]["provenance"]["keep"]["last"]), (&json!("audit-2027"), &json!(9)));
    assert!(host.ok("backup list").contains("protected, audit-2027"));

    restic(&dir, &format!("restic forget {}", ids[0]));
    assert!(host.ok("backup list").contains("MISSING"));
    assert!(host.ok(&format!("backup show {}", ids[0])).contains("MISSING"));
    assert!(host.ok(&format!("backup show {}", ids[1])).contains("the retention of schedule hourly"));
    host.rejects(&format!("backup verify {}", ids[0]), "is missing");
    host.rejects(&format!("backup verify {}", ids[1]), "was removed");
    assert!(between_maintenance(&host, "repository verify vault").unwrap_err().contains("is missing"));
    assert!(host.ok("status").contains("has damaged backups (1)"));
    host.ok(&format!("backup delete {}", ids[0]));
    host.ok("repository verify vault");
    assert!(!host.ok("status").contains("repository vault"));
}

#[test]
fn a_damaged_backup_is_found_by_its_own_verification_and_restored_with_listed_gaps() {
    let dir = TestDir::new();
    let (host, mut data) = site_with_data(&dir, 8);
    host.ok("repository set vault --bandwidth 100MiB/s");
    let first = back_up(&host, "db");
    assert_eq!(back_up(&host, "db")["read_bytes"], 0);
    assert_eq!(host.json("backup create db --full")["stored"]["read_bytes"], 8 << 20);
    let id = id_of(&first);
    host.ok(&format!("backup verify {id}"));
    host.rejects(&format!("backup restore db --as copy --backup {id} --salvage"), "all its data is readable");
    assert!(!host.ok("status").contains("repository vault"));

    dir.sh("pack=$(ls -S vault/data/*/* | head -1); printf damaged | dd of=$pack bs=1 seek=3000000 conv=notrunc");
    host.rejects(&format!("backup verify {id}"), "1048576 bytes are unreadable");
    assert!(host.ok("status").contains("has damaged backups (1)"));
    let warnings = host.warnings(&format!("backup restore db --as copy --backup {id} --salvage"));
    let salvaged = listed(&host).into_iter().find(|it| it["salvaged_from"] == id).unwrap();
    let gaps = host.json(&format!("backup show {}", id_of(&salvaged)))["item"]["gaps"].take();
    let offset = gaps[0]["offset_bytes"].as_u64().unwrap() as usize;
    assert_eq!(gaps, json!([{ "disk": "db-root", "offset_bytes": offset, "length_bytes": 1 << 20 }]));
    assert!(warnings.contains(&format!("1048576 unreadable bytes at offset {offset}")), "{warnings}");
    assert!(restic(&dir, &format!("restic --no-lock dump {} /README", id_of(&salvaged))).contains("with zeros"));
    data[offset..][..1 << 20].fill(0);
    assert!(host.content("copy-root") == data);
    // The salvaged backup is never taken for the newest one.
    assert!(host.try_to("backup restore db --as other").is_err());
}

#[test]
fn a_rotated_key_replaces_the_former_one_only_when_the_maintaining_site_confirms_it() {
    let dir = TestDir::new();
    let (host, data) = site_with_data(&dir, 1);
    back_up(&host, "db");
    let other = dir.site("n2");
    other.ok("repository import vault --directory ~/vault --key-file sheet");
    fs::write(dir.path("new-sheet"), host.ok("repository rotate-key vault")).unwrap();
    assert!(host.ok("status").contains("is not confirmed"));
    let former_key_works =
        || restic(&dir, "restic --no-lock snapshots >/dev/null 2>&1 && echo yes || echo no") == "yes";
    host.rejects("repository confirm vault --key-file sheet", "not the current recovery key");
    other.ok("repository confirm vault --key-file new-sheet");
    assert!(former_key_works());
    host.ok("repository confirm vault --key-file new-sheet");
    assert!(!former_key_works());
    other.rejects("repository confirm vault --key-file sheet", "does not open");
    other.ok("backup restore db");
    assert!(other.content("db-root") == data);
    back_up(&host, "db");
}
