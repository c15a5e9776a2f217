//! Tests of how the simulated disk tracks injected damage, and of its capacity.

use super::*;

const NAME: &str = "file";
const ALL: Range<u64> = 0..1024;

/// Returns a file of sevens in which the bytes 500..530, across two sectors, are zeroed.
fn damaged_file() -> (SimDisk, Box<dyn File>) {
    let disk = SimDisk::new();
    let file = disk.disk().create(NAME).unwrap();
    file.write_at(&[7; 1024], 0).unwrap();
    file.sync_data().unwrap();
    disk.disk().sync().unwrap();
    assert!(!disk.is_damaged(NAME, ALL));
    assert!(disk.damage(NAME, 500, &[0; 30]));
    (disk, file)
}

#[test]
fn a_write_repairs_only_the_bytes_that_it_covers() {
    let (disk, file) = damaged_file();
    file.write_at(&[7; 512], 512).unwrap();
    file.sync_data().unwrap();
    assert!(disk.is_damaged(NAME, 500..530));
    assert!(!disk.is_damaged(NAME, 0..500) && !disk.is_damaged(NAME, 512..1024));
    // New contents are sound even where they equal the damaged bytes.
    file.write_at(&[0; 12], 500).unwrap();
    assert!(!disk.is_damaged(NAME, ALL));
}

#[test]
fn overlapping_damage_is_compared_with_the_original_bytes() {
    let (disk, _file) = damaged_file();
    assert!(disk.damage(NAME, 500, &[1; 30]));
    assert!(disk.damage(NAME, 500, &[7; 29]));
    assert!(disk.is_damaged(NAME, 529..530) && !disk.is_damaged(NAME, 0..529));
    assert!(disk.damage(NAME, 529, &[7]));
    assert!(!disk.is_damaged(NAME, ALL));
}

#[test]
fn a_repair_whose_sync_failed_does_not_count() {
    let (disk, file) = damaged_file();
    file.write_at(&[7; 30], 500).unwrap();
    disk.inject(0, None, Fault::EIO);
    file.sync_data().unwrap_err();
    assert!(disk.is_damaged(NAME, ALL));
    file.drop_cache().unwrap();
    assert!(disk.is_damaged(NAME, ALL));
    file.write_at(&[7; 30], 500).unwrap();
    file.sync_data().unwrap();
    assert!(!disk.is_damaged(NAME, ALL));
}

#[test]
fn a_repair_during_a_power_failure_counts_only_if_it_reaches_the_medium() {
    for fate in [Fate::Keep, Fate::Lose] {
        let (disk, file) = damaged_file();
        disk.inject(0, None, Fault::PowerOff);
        file.write_at(&[7; 30], 500).unwrap_err();
        assert!(disk.is_damaged(NAME, ALL));
        disk.crash_with(|_| fate);
        assert_eq!(disk.is_damaged(NAME, ALL), fate == Fate::Lose);
    }
}

#[test]
fn truncation_and_removal_end_the_damage() {
    let (disk, file) = damaged_file();
    file.set_len(501).unwrap();
    assert!(disk.is_damaged(NAME, ALL) && !disk.is_damaged(NAME, 501..1024));
    disk.disk().remove(NAME).unwrap();
    assert!(!disk.is_damaged(NAME, ALL));
    disk.disk().create(NAME).unwrap().write_at(&[0; 1024], 0).unwrap();
    assert!(!disk.is_damaged(NAME, ALL));
}

#[test]
#[should_panic(expected = "exceeds its capacity")]
fn a_write_beyond_the_capacity_panics() {
    let file = SimDisk::new().disk().create(NAME).unwrap();
    let _ = file.write_at(&[7], medium::CAPACITY_BYTES.unwrap());
}

#[test]
#[should_panic(expected = "exceeds its capacity")]
fn a_removed_file_counts_toward_the_capacity() {
    let (disk, _file) = damaged_file();
    disk.disk().remove(NAME).unwrap();
    let _ = disk.disk().create(NAME).unwrap().set_len(medium::CAPACITY_BYTES.unwrap());
}

#[test]
fn a_crash_frees_the_capacity_of_lost_files() {
    let (disk, bytes) = (SimDisk::new(), medium::CAPACITY_BYTES.unwrap() / 8);
    for _ in 0..9 {
        disk.disk().create(NAME).unwrap().set_len(bytes).unwrap();
        assert_eq!(disk.used(), bytes);
        disk.crash_with(|_| Fate::Lose);
    }
}
