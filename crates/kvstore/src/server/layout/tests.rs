//! The move below `member/` and the exchange of the fence, interrupted at each step.

use std::collections::BTreeSet;
use std::os::unix::fs::{FileTypeExt, symlink};

use tempfile::TempDir;

use super::fence::{FENCE, README, STAGED};
use super::upgrade::{INCOMPLETE, LOCK, MOVING, REMOVED};
use super::*;

/// The entries of a flat directory in the order of the move, and a file in each.
const ENTRIES: [(&str, &str); 6] = [
    ("identity", "identity"),
    ("boots", "boots"),
    ("founding", "founding"),
    ("log", "log/1.wal"),
    ("recovered-1", "recovered-1/founding"),
    ("snapshots", "snapshots/1.own"),
];
const OPERATORS_FILES: [&str; 2] = ["log.txt", "tls/auto.crt"];

/// The number of changes after which the flat files depend on `member/`, and of all changes.
const MARKED: usize = 5;
const CHANGES: usize = MARKED + ENTRIES.len() + 3;

fn write(path: &Path) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "").unwrap();
}

/// A flat directory after so many changes of the move.
fn interrupted(changes: usize) -> TempDir {
    let directory = TempDir::new().unwrap();
    let (data, member) = (directory.path(), &directory.path().join(MEMBER));
    let files = ENTRIES.map(|(_, file)| file).into_iter().chain(OPERATORS_FILES).chain([LOCK]);
    files.for_each(|file| write(&data.join(file)));
    let mut steps: Vec<Box<dyn Fn() -> io::Result<()>>> = vec![
        Box::new(|| fs::create_dir(member)),
        Box::new(|| fs::write(member.join(INCOMPLETE), "")),
        Box::new(|| fs::write(member.join(FENCE), "")),
        Box::new(|| fs::create_dir(member.join(STATE))),
        Box::new(|| fs::write(data.join(MOVING), "")),
    ];
    for (name, _) in ENTRIES {
        steps.push(Box::new(move || fs::rename(data.join(name), member_state(data).join(name))));
    }
    for path in [member.join(INCOMPLETE), data.join(LOCK), data.join(MOVING)] {
        steps.push(Box::new(move || fs::remove_file(&path)));
    }
    steps.into_iter().take(changes).for_each(|step| step().unwrap());
    directory
}

fn is_complete(state: &Path) -> bool {
    ENTRIES.iter().all(|(_, file)| state.join(file).exists())
}

fn names(directory: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn an_interrupted_move_is_completed_and_never_shows_part_of_the_state() {
    for changes in 0..=CHANGES {
        let directory = interrupted(changes);
        let data = directory.path();
        if let Ok(state) = Layout::Flat.locate(data) {
            assert!(is_complete(&state), "{changes}");
        }
        let Prepared { state, warning } = Layout::Flat.prepare(data).unwrap();
        assert!(is_complete(&state) && warning.is_none(), "{changes}");
        if changes >= 2 {
            assert_eq!(names(data), ["log.txt", "member", "tls"].map(String::from).into());
            assert_eq!(names(&data.join(MEMBER)), [FENCE, STATE].map(String::from).into());
        }
    }
}

#[test]
fn deleting_member_empties_a_marked_directory_and_keeps_the_flat_files() {
    for changes in MARKED..=CHANGES {
        let directory = interrupted(changes);
        let data = directory.path();
        fs::remove_dir_all(data.join(MEMBER)).unwrap();
        let state = Layout::Member.prepare(data).unwrap().state;
        assert!(names(&state).is_empty() && !has_state(data).unwrap(), "{changes}");
        assert_eq!(is_complete(&data.join(REMOVED)), changes == MARKED);
    }
}

#[test]
fn a_copy_of_member_is_complete_or_refused() {
    for changes in 2..=CHANGES {
        let (original, copy) = (interrupted(changes), TempDir::new().unwrap());
        fs::rename(original.path().join(MEMBER), copy.path().join(MEMBER)).unwrap();
        match Layout::Member.prepare(copy.path()) {
            Ok(prepared) => assert!(is_complete(&prepared.state), "{changes}"),
            Err(error) => assert!(error.to_string().contains("is incomplete"), "{error}"),
        }
    }
}

#[test]
fn another_member_directory_replaces_a_marked_state_but_not_an_unmarked_one() {
    for changes in [0, MARKED] {
        let (directory, other) = (interrupted(changes), interrupted(CHANGES));
        let data = directory.path();
        let _ = fs::remove_dir_all(data.join(MEMBER));
        fs::rename(other.path().join(MEMBER), data.join(MEMBER)).unwrap();
        let state = Layout::Member.prepare(data).ok().map(|prepared| prepared.state);
        assert_eq!(state, (changes == MARKED).then(|| member_state(data)));
    }
}

#[test]
fn a_state_that_cannot_move_stays_complete_in_place() {
    let directory = interrupted(MARKED);
    let data = directory.path();
    fs::rename(data.join("log"), data.join("disk")).unwrap();
    symlink("disk", data.join("log")).unwrap();
    let Prepared { state, warning } = Layout::Member.prepare(data).unwrap();
    assert!(state == data && is_complete(data));
    assert!(warning.unwrap().contains("relative link"));
}

#[test]
fn the_state_is_found_from_each_directory_above_it() {
    let directory = interrupted(CHANGES);
    let state = member_state(directory.path());
    for given in state.ancestors().take(3) {
        assert_eq!(Layout::Member.prepare(given).unwrap().state, state);
    }
}

#[test]
fn nothing_moves_while_a_server_runs() {
    let directory = interrupted(MARKED);
    let _lock = RealDisk::open(directory.path()).unwrap().lock(LOCK).unwrap();
    let error = Layout::Member.prepare(directory.path()).unwrap_err();
    assert!(matches!(error, ServeError::DataDir(DataDirError::InUse { .. })), "{error}");
    assert!(is_complete(directory.path()));
}

#[test]
fn remains_of_a_flat_directory_keep_a_server_from_starting_empty() {
    for (_, file) in ENTRIES {
        let directory = TempDir::new().unwrap();
        write(&directory.path().join(file));
        assert_eq!(Layout::Member.locate(directory.path()).unwrap(), directory.path(), "{file}");
    }
}

#[test]
fn an_interrupted_exchange_of_the_fence_is_completed() {
    let log = "wal/kvctl.wal";
    let (staged_readme, readme) = (&format!("{STAGED}/{README}"), &format!("{FENCE}/{README}"));
    // The last three are without RENAME_EXCHANGE, after the exchange, and after tar.
    let crashes: [&[&str]; 6] = [
        &[FENCE],
        &[FENCE, log],
        &[FENCE, log, staged_readme, "snap.new/db.new"],
        &[log, staged_readme],
        &[log, readme, STAGED],
        &[log, readme],
    ];
    for files in crashes {
        let directory = TempDir::new().unwrap();
        // `bind` would reject this path.
        let data = &directory.path().join("d".repeat(200));
        let (member, state) = (&data.join(MEMBER), member_state(data));
        files.iter().chain(&["kvctl/identity"]).for_each(|file| write(&member.join(file)));
        assert_eq!(Layout::Member.prepare(data).unwrap().state, state, "{files:?}");
        assert_eq!(member.join("snap/db").exists(), files.contains(&readme.as_str()));
        fence::install(member, None).unwrap();
        assert_eq!(names(member), [STATE, FENCE, "wal"].map(String::from).into());
        let kind = member.join("snap/db").metadata().unwrap().file_type();
        assert!(kind.is_socket() || cfg!(not(target_os = "linux")));
        for given in state.ancestors().take(3) {
            assert_eq!(Layout::Member.prepare(given).unwrap().state, state);
        }
    }
}

#[test]
fn etcds_files_in_the_directory_fence_are_refused_and_kept() {
    for (file, text, starts) in [
        ("snap/db", FENCE_TEXT, true),
        ("snap/db", "a database", false),
        ("wal/0000000000000000-0000000000000000.wal", "a log", false),
    ] {
        let directory = interrupted(CHANGES);
        let member = &directory.path().join(MEMBER);
        fence::install(member, None).unwrap();
        fs::remove_file(member.join("snap/db")).unwrap();
        fs::write(member.join(file), text).unwrap();
        assert_eq!(Layout::Member.prepare(directory.path()).is_ok(), starts, "{text}");
        assert_eq!(fs::read_to_string(member.join(file)).unwrap(), text);
    }
}
