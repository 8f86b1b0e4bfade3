//! Tests of what the disk keeps across a power cut.

use super::*;

fn file(disk: &mut Disk, name: &str, bytes: &[u8]) -> u64 {
    let ino = disk.create(ROOT, name, false).expect("create").ino;
    disk.write(ino, 0, bytes).expect("write");
    ino
}

fn names(disk: &Disk) -> Vec<&str> {
    disk.entries(ROOT)
        .expect("root")
        .keys()
        .map(String::as_str)
        .collect()
}

fn bytes(disk: &Disk, name: &str) -> Vec<u8> {
    disk.read(
        disk.lookup(ROOT, name).expect("the name is there").ino,
        0,
        1 << 20,
    )
    .expect("read")
}

fn power_cut(disk: &Disk) -> Disk {
    disk.after_power_cut(Plan::lost()).0
}

#[test]
fn a_synced_file_without_a_synced_name_is_gone() {
    let mut disk = Disk::default();
    let ino = file(&mut disk, "a", b"x");
    disk.sync_file(ino).expect("sync");
    assert_eq!(names(&power_cut(&disk)), Vec::<&str>::new());
    disk.sync_directory(ROOT).expect("sync");
    assert_eq!(bytes(&power_cut(&disk), "a"), b"x");
}

#[test]
fn a_synced_name_without_synced_bytes_is_empty() {
    let mut disk = Disk::default();
    file(&mut disk, "a", b"x");
    disk.sync_directory(ROOT).expect("sync");
    assert_eq!(bytes(&power_cut(&disk), "a"), b"");
}

#[test]
fn a_rename_needs_both_syncs() {
    let mut disk = Disk::default();
    let old = file(&mut disk, "a", b"old");
    disk.sync_file(old).expect("sync");
    disk.sync_directory(ROOT).expect("sync");
    file(&mut disk, "a.tmp", b"new");
    disk.rename(ROOT, "a.tmp", ROOT, "a").expect("rename");
    assert_eq!(
        bytes(&power_cut(&disk), "a"),
        b"old",
        "the rename was not synced"
    );
    let mut early = disk.clone();
    early.sync_directory(ROOT).expect("sync");
    assert_eq!(
        bytes(&power_cut(&early), "a"),
        b"",
        "the bytes were not synced before the rename"
    );
    let new = disk.lookup(ROOT, "a").expect("there").ino;
    disk.sync_file(new).expect("sync");
    disk.sync_directory(ROOT).expect("sync");
    assert_eq!(
        (names(&power_cut(&disk)), bytes(&power_cut(&disk), "a")),
        (vec!["a"], b"new".to_vec())
    );
}

#[test]
fn an_unsynced_unlink_comes_back_with_its_durable_bytes() {
    let mut disk = Disk::default();
    let ino = file(&mut disk, "a", b"x");
    disk.sync_file(ino).expect("sync");
    disk.sync_directory(ROOT).expect("sync");
    disk.remove(ROOT, "a", false).expect("unlink");
    assert_eq!(names(&disk), Vec::<&str>::new());
    assert_eq!(bytes(&power_cut(&disk), "a"), b"x");
    disk.sync_directory(ROOT).expect("sync");
    assert_eq!(names(&power_cut(&disk)), Vec::<&str>::new());
}

#[test]
fn a_directory_needs_its_parent() {
    let mut disk = Disk::default();
    let directory = disk.create(ROOT, "d", true).expect("mkdir").ino;
    let ino = disk.create(directory, "f", false).expect("create").ino;
    disk.sync_file(ino).expect("sync");
    disk.sync_directory(directory).expect("sync");
    assert_eq!(names(&power_cut(&disk)), Vec::<&str>::new());
    disk.sync_directory(ROOT).expect("sync");
    let after = power_cut(&disk);
    assert!(
        after
            .lookup(after.lookup(ROOT, "d").expect("d").ino, "f")
            .is_ok()
    );
    assert_eq!(disk.remove(ROOT, "d", true), Err(libc::ENOTEMPTY));
    assert_eq!(disk.remove(ROOT, "d", false), Err(libc::EISDIR));
    disk.remove(directory, "f", false).expect("unlink");
    disk.remove(ROOT, "d", true).expect("rmdir");
    disk.sync_directory(ROOT).expect("sync");
    assert_eq!(names(&power_cut(&disk)), Vec::<&str>::new());
}

#[test]
fn a_rename_between_directories_is_one_change() {
    let mut disk = Disk::default();
    let directory = disk.create(ROOT, "d", true).expect("mkdir").ino;
    disk.sync_directory(ROOT).expect("sync");
    let ino = disk.create(directory, "f", false).expect("create").ino;
    disk.rename(directory, "f", ROOT, "g").expect("rename");
    disk.sync_directory(ROOT).expect("sync");
    let after = power_cut(&disk);
    assert_eq!(after.lookup(ROOT, "g").map(|s| s.ino), Ok(ino));
    assert_eq!(after.lookup(directory, "f"), Err(libc::ENOENT));
}

#[test]
fn syncing_everything_keeps_everything() {
    let mut disk = Disk::default();
    file(&mut disk, "a", b"x");
    disk.create(ROOT, "d", true).expect("mkdir");
    disk.sync_all();
    let (after, report) = disk.after_power_cut(Plan::lost());
    assert_eq!(
        (names(&after), bytes(&after, "a")),
        (vec!["a", "d"], b"x".to_vec())
    );
    assert_eq!(report, PowerCutReport::default());
}

#[test]
fn ignored_syncs_are_counted_and_do_nothing() {
    let mut disk = Disk::default();
    disk.add_rule(Rule::new(SyncKind::File, ".log", Missing::Every));
    let (log, other) = (
        file(&mut disk, "0.log", b"x"),
        file(&mut disk, "0.index", b"y"),
    );
    for ino in [log, other] {
        disk.sync_file(ino).expect("sync");
    }
    disk.sync_directory(ROOT).expect("sync");
    let after = power_cut(&disk);
    assert_eq!(
        (bytes(&after, "0.log"), bytes(&after, "0.index")),
        (b"".to_vec(), b"y".to_vec())
    );
    assert_eq!(disk.ignored(), 1);
    assert_eq!(disk.syncs()[&(SyncKind::File, "0.log".to_owned())], 1);
    let mut deaf = Disk::default();
    deaf.add_rule(Rule::new(SyncKind::Directory, "", Missing::Every));
    file(&mut deaf, "a", b"x");
    deaf.sync_directory(ROOT).expect("sync");
    assert_eq!(names(&power_cut(&deaf)), Vec::<&str>::new());
}

#[test]
fn one_missing_sync_is_not_made_up_for() {
    let mut disk = Disk::default();
    let ino = disk.create(ROOT, "a", false).expect("create").ino;
    disk.sync_directory(ROOT).expect("sync");
    let second = Missing::These { nth: 1, count: 1 };
    disk.add_rule(Rule::new(SyncKind::File, "/a", second));
    for bytes in [b"1", b"2"] {
        assert!(!disk.is_frozen());
        disk.write(ino, 0, bytes).expect("write");
        disk.sync_file(ino).expect("sync");
    }
    disk.sync_file(ino).expect("answered by nobody");
    assert!(disk.is_frozen(), "what would do its work comes too late");
    let (mut after, report) = disk.after_power_cut(Plan::lost());
    assert_eq!(
        (bytes(&after, "a"), report.syncs_ignored),
        (b"1".to_vec(), 1)
    );
    for _ in 0..3 {
        after.sync_file(ino).expect("sync");
    }
    assert!(!after.is_frozen(), "the rule ended with the power");
    after.add_rule(Rule::new(SyncKind::Directory, "/", Missing::Freeze(0)));
    after.sync_file(ino).expect("sync");
    assert!(!after.is_frozen());
    after.sync_directory(ROOT).expect("sync");
    assert!(after.is_frozen());
}

#[test]
fn a_plan_selects_the_damage() {
    let mut disk = Disk::default();
    let ino = file(&mut disk, "a", &[1; 5000]);
    file(&mut disk, "b", b"x");
    let outcome = |disk: &Disk, outcome, entries| {
        let plan = Plan {
            seed: 0,
            data: Some(outcome),
            entries: Some(entries),
        };
        disk.after_power_cut(plan).0
    };
    let hollow = outcome(&disk, WriteOutcome::Hollow, Entries::Only("a"));
    assert_eq!(
        (names(&hollow), bytes(&hollow, "a")),
        (vec!["a"], vec![0; 5000])
    );
    let begun = outcome(&disk, WriteOutcome::FirstPages(1), Entries::Kept);
    assert_eq!(
        (bytes(&begun, "a"), bytes(&begun, "b")),
        (vec![1; 4096], b"x".to_vec())
    );
    disk.resize(ino, 10).expect("truncate");
    disk.write(ino, 10, &[2; 5]).expect("write");
    let back = outcome(&disk, WriteOutcome::Untruncated, Entries::Kept);
    assert_eq!(
        bytes(&back, "a"),
        [1; 5000],
        "the truncate and what followed is lost"
    );
}

/// Every state that a name may be found in after a power cut, over many seeds.
fn outcomes(
    disk: &Disk,
    entries: Option<Entries>,
    see: impl Fn(&Disk) -> String,
) -> BTreeSet<String> {
    (0..200)
        .map(|seed| {
            see(&disk
                .after_power_cut(Plan {
                    seed,
                    data: Some(WriteOutcome::Kept),
                    entries,
                })
                .0)
        })
        .collect()
}

#[test]
fn names_are_lost_apart_but_each_in_its_order() {
    let mut disk = Disk::default();
    file(&mut disk, "a", b"1");
    file(&mut disk, "b", b"2");
    disk.rename(ROOT, "a", ROOT, "c").expect("rename");
    let see = |d: &Disk| names(d).join("");
    let subset = outcomes(&disk, Some(Entries::Subset), see);
    assert_eq!(
        subset,
        ["", "a", "ab", "b", "bc", "c"].map(String::from).into(),
        "never a and c together, never c without a's create"
    );
    let prefix = outcomes(&disk, Some(Entries::Prefix), see);
    assert_eq!(prefix, ["", "a", "ab", "bc"].map(String::from).into());
    assert_eq!(
        outcomes(&disk, Some(Entries::Lost), see),
        [String::new()].into()
    );
    assert_eq!(
        outcomes(&disk, Some(Entries::Kept), see),
        ["bc".to_owned()].into()
    );
    assert_eq!(outcomes(&disk, None, see), subset);
}

#[test]
fn files_are_lost_kept_and_torn_by_the_seed_alone() {
    let mut disk = Disk::default();
    let ino = file(&mut disk, "a", &[1; 8192]);
    disk.sync_all();
    disk.write(ino, 0, &[2; 8192]).expect("write");
    let mut seen: BTreeSet<usize> = BTreeSet::new();
    for seed in 0..100 {
        let (after, report) = disk.after_power_cut(Plan::drawn(seed));
        assert_eq!(
            after.read(ino, 0, 8192),
            disk.after_power_cut(Plan::drawn(seed)).0.read(ino, 0, 8192),
            "the same seed, the same ruin"
        );
        let found = after.read(ino, 0, 8192).expect("read");
        assert!(
            found
                .chunks(512)
                .all(|sector| sector.iter().all(|b| *b == sector[0])),
            "a sector is old or new"
        );
        let new = found.iter().filter(|b| **b == 2).count();
        assert_eq!(report.files_changed, usize::from(new != 8192));
        seen.insert(new);
    }
    assert!(
        seen.contains(&0) && seen.contains(&8192) && seen.contains(&4096),
        "lost, kept, torn by page: {seen:?}"
    );
    assert!(
        seen.iter().any(|n| n % 4096 != 0),
        "torn by sector: {seen:?}"
    );
}

#[test]
fn a_second_power_cut_changes_nothing() {
    let mut disk = Disk::default();
    let ino = file(&mut disk, "a", &[1; 700]);
    disk.sync_directory(ROOT).expect("sync");
    disk.resize(ino, 600).expect("resize");
    let (after, _) = disk.after_power_cut(Plan::drawn(5));
    let (again, report) = after.after_power_cut(Plan::lost());
    assert_eq!(bytes(&after, "a"), bytes(&again, "a"));
    assert_eq!(report, PowerCutReport::default());
}

#[test]
fn paths_follow_renames() {
    let mut disk = Disk::default();
    let directory = disk.create(ROOT, "t-0", true).expect("mkdir").ino;
    let ino = disk.create(directory, "x.tmp", false).expect("create").ino;
    disk.rename(directory, "x.tmp", directory, "x")
        .expect("rename");
    assert_eq!(disk.path(ino), "t-0/x");
    assert_eq!(disk.path(ROOT), "");
}
