//! `open_or_create` creates a log only in a directory that has nothing to lose.

use std::fs;
use std::io::ErrorKind;

use wal::sim_disk::{Fault, SimDisk};
use wal::{Committer, LogId, OpenError, Options, Wal};

use crate::harness::options;

fn contents(medium: &SimDisk) -> Vec<(Option<Vec<u8>>, String)> {
    medium.files().into_iter().map(|name| (medium.contents(&name), name)).collect()
}

#[test]
fn a_power_cut_at_any_step_of_creation_leaves_a_directory_that_opens() {
    let whole = SimDisk::new();
    assert_eq!(Wal::open_or_create(whole.disk(), options(4096)).unwrap().1, None);
    let steps = whole.count(None);
    assert!(Wal::open_or_create(whole.disk(), options(4096)).unwrap().1.is_some());
    for (step, seed) in (0..steps).flat_map(|step| (0..8).map(move |seed| (step, seed))) {
        let medium = SimDisk::new();
        medium.inject(step, None, Fault::PowerOff);
        assert!(Wal::open_or_create(medium.disk(), options(4096)).is_err());
        medium.crash(seed);
        let (wal, _) = Wal::open_or_create(medium.disk(), options(4096)).unwrap();
        assert_eq!(Committer::new(wal).unwrap().append_durable("first").unwrap(), 1);
    }
}

#[test]
fn a_damaged_log_and_another_log_are_not_modified() {
    let medium = SimDisk::new();
    let log = Committer::new(Wal::create(medium.disk(), options(4096)).unwrap()).unwrap();
    log.append_durable("kept").unwrap();
    log.stop().unwrap().close().unwrap();
    let before = contents(&medium);
    let other = Options { log_id: Some(LogId(1)), ..options(4096) };
    assert!(matches!(Wal::open_or_create(medium.disk(), other), Err(OpenError::OtherLog { .. })));
    assert_eq!(contents(&medium), before);

    assert!(medium.corrupt("0000000000000001.wal", |bytes| bytes.fill(0)));
    let before = contents(&medium);
    assert!(Wal::open_or_create(medium.disk(), options(4096)).unwrap_err().is_damage());
    assert_eq!(contents(&medium), before);
}

#[test]
fn a_directory_with_other_files_is_refused_and_not_modified() {
    // The second name is what remains of a log whose segments were deleted.
    for name in ["000001.log", "0000000000000007-3.wal.tmp", "snapshots/"] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        if name.ends_with('/') { fs::create_dir(&path) } else { fs::write(&path, "data") }.unwrap();
        let error = Committer::open(directory.path(), options(4096)).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(directory.path().to_str().unwrap()), "{text}");
        assert!(text.contains(name.trim_end_matches('/')), "{text}");
        let OpenError::Io(failure) = error else { panic!("{text}") };
        assert_eq!(failure.source.kind(), ErrorKind::DirectoryNotEmpty);
        assert!(path.exists() && fs::read_dir(directory.path()).unwrap().count() == 1);
    }
}

#[test]
fn a_directory_of_symbolic_links_is_not_taken_for_empty() {
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("elsewhere", directory.path().join("0000000000000007.wal")).unwrap();
    let text = Committer::open(&directory, options(4096)).unwrap_err().to_string();
    assert!(text.contains("0000000000000007.wal"), "{text}");
}

#[test]
fn a_committer_reports_the_corrupt_payloads_of_the_log_that_it_opened() {
    let directory = tempfile::tempdir().unwrap();
    let log = Committer::open(&directory, options(4096)).unwrap();
    assert_eq!((log.recovery(), log.append_durable("payload").unwrap()), (None, 1));
    log.stop().unwrap().close().unwrap();
    let path = directory.path().join("0000000000000001.wal");
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(7).position(|it| it == b"payload").unwrap();
    bytes[at] ^= 1;
    fs::write(&path, bytes).unwrap();
    let log = Committer::open(&directory, options(4096)).unwrap();
    assert_eq!(log.recovery().unwrap().lost, [wal::Position::new(1, 0)]);
}

#[test]
fn errors_name_the_path_and_the_option() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let names = |text: String, part: &str| {
        assert!(text.contains(path.to_str().unwrap()) && text.contains(part), "{text}");
    };
    let log = Committer::open(&path, options(4096)).unwrap();
    assert_eq!(log.append_durable(vec![0; 1024]).unwrap(), 1);
    names(log.append_durable(vec![0; 1025]).unwrap_err().to_string(), "record_bytes_max");
    names(log.drop_prefix_durable(2).unwrap_err().to_string(), "the last entry is 1");
    names(Committer::open(&path, options(4096)).unwrap_err().to_string(), "locked");
    names(Committer::open(path.join("LOCK/x"), options(4096)).unwrap_err().to_string(), "LOCK/x");

    let medium = SimDisk::new();
    medium.set_room(Some(100));
    let text = Wal::open_or_create(medium.disk(), options(4096)).unwrap_err().to_string();
    assert!(text.contains("segment_bytes") && text.contains(&medium.disk().path("")), "{text}");
}
