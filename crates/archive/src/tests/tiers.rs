//! Files in an archive tier fail only what needs them.

use std::ops::ControlFlow::Continue;

use kvstore::{Keys, Revision};

use super::*;
use crate::changes::{ChangeQuery, Shortfall, read_changes};
use crate::error::FileError;

/// Bases at the revisions 3 and 8, a gap after 12, and a base at 16 whose range ends at 20.
fn two_chains() -> (BTreeMap<String, Vec<u8>>, Cluster) {
    let (files, mut cluster, mut process) = example();
    let round = [Step::UploadBase, Step::Append, Step::CommitBase, Step::Append, Step::Append];
    for step in [&[Step::Gap, Step::Start], &round[..]].concat() {
        cluster.write();
        process.step(step, &cluster).unwrap();
    }
    assert_eq!(restorable(&files), Vec::from_iter((3..=12).chain(16..=20)));
    (files.lock().unwrap().clone(), cluster)
}

fn with_archived(files: &BTreeMap<String, Vec<u8>>, is_archived: impl Fn(&str) -> bool) -> Files {
    let content = |path: &str| if is_archived(path) { ARCHIVED } else { &files[path] }.to_vec();
    Arc::new(Mutex::new(files.keys().map(|path| (path.clone(), content(path))).collect()))
}

fn is_of_first_chain(path: &str) -> bool {
    path.contains("000001-0") && !path.contains("000002-0")
}

#[test]
fn one_archived_file_fails_only_the_restores_that_need_it() {
    let (files, cluster) = two_chains();
    for path in files.keys().filter(|path| is_of_first_chain(path)) {
        let archive = reader(&with_archived(&files, |it| it == path));
        let findings = verify(&archive).unwrap();
        assert_eq!(findings.problems, [], "{path}");
        assert_eq!(findings.archived, [FileError::Archived(path.clone())]);
        assert_eq!(restore(&archive, Target::Latest).unwrap().1.index, 20);
        let mut failed = Vec::new();
        for index in 3..=12 {
            match restore(&archive, Target::Revision(Revision(index))) {
                Ok((_, moment)) => assert_eq!(moment, cluster.moment(index), "{path}"),
                Err(Error::File(FileError::Archived(named))) if named == *path => {
                    failed.push(index)
                }
                Err(error) => panic!("{path}, revision {index}: {error}"),
            }
        }
        // Each base has its own restores, and the older one can stand in for the newer.
        assert!(
            failed.iter().all(|it| *it < 8) || failed.iter().all(|it| *it > 8),
            "{path}: {failed:?}"
        );
        assert!(restore(&archive, Target::Revision(Revision(14))).is_err(), "{path}");
    }
}

#[test]
fn a_list_of_changes_reports_archived_files_only_if_its_period_needs_them() {
    let (files, _) = two_chains();
    for directory in ["", "parts/", "log/"] {
        let is_archived = |path: &str| is_of_first_chain(path) && path.starts_with(directory);
        let archive = reader(&with_archived(&files, is_archived));
        for (since_ms, is_complete) in [(170, true), (50, false)] {
            let (keys, first_revision) = (&Keys::Prefix(bytes::Bytes::new()), Revision(0));
            let query = ChangeQuery {
                keys,
                is_wanted: &|_| true,
                first_revision,
                since_ms,
                until_ms: u64::MAX,
            };
            let mut last = 0;
            let coverage = read_changes(&archive, &query, &mut |revision| {
                last = revision.moment.index;
                Continue(())
            });
            match coverage.unwrap().shortfall {
                None => assert!(is_complete, "{directory}"),
                Some(Shortfall::File(error)) => assert!(error.is_archived() && !is_complete),
                Some(_) => panic!("{directory}: the archived files count as a gap"),
            }
            assert_eq!(last, 20);
        }
    }
}

#[test]
fn archived_bases_expire_after_a_restart_but_not_early() {
    let (files, cluster) = two_chains();
    let files = with_archived(&files, is_of_first_chain);
    let bases = || files.lock().unwrap().keys().filter(|it| it.starts_with("bases/")).count();
    // The second base is from the time 80, but its description is only known to be from 100.
    for (keep_ms, expected) in [(130, 3), (110, 3), (100, 2), (30, 1)] {
        Process::start(&files).step(Step::Expire(keep_ms), &cluster).unwrap();
        assert_eq!(bases(), expected, "{keep_ms} ms are kept");
    }
    assert!(!files.lock().unwrap().values().any(|file| file == ARCHIVED));
    cluster.expect_restored(&reader(&files), 20);
}
